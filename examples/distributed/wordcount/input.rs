//! Walks directories and splits files into chunks, in bounded memory regardless of file size.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::words::{MAX_TOKEN_LEN, is_separator};

/// The number of leading bytes that determine whether a file is text, as in `git`.
const SNIFF_LEN: usize = 8 * 1024;

/// A block of text that starts and ends at a word boundary, or at a split point of an overlong
/// token. Several small files can share a chunk.
#[derive(Clone)]
pub struct Chunk {
    pub id: u64,
    pub text: Arc<Vec<u8>>,
}

/// Statistics about the files that were read or skipped.
#[derive(Default, Serialize, Deserialize)]
pub struct InputStats {
    pub files: u64,
    pub bytes: u64,
    pub binary: u64,
    pub unreadable: u64,
    /// The first ten binary or unreadable files, each with the reason for skipping it.
    pub skipped: Vec<String>,
}

const MAX_SKIPPED: usize = 10;

impl InputStats {
    pub fn merge(&mut self, other: Self) {
        self.files += other.files;
        self.bytes += other.bytes;
        self.binary += other.binary;
        self.unreadable += other.unreadable;
        self.skipped.extend(other.skipped);
        self.skipped.truncate(MAX_SKIPPED);
    }

    fn record_skipped(&mut self, path: &Path, reason: &str) {
        if self.skipped.len() < MAX_SKIPPED {
            self.skipped.push(format!("{}: {reason}", path.display()));
        }
    }

    fn record_unreadable(&mut self, path: &Path, error: &io::Error) {
        self.unreadable += 1;
        self.record_skipped(path, &error.to_string());
    }
}

/// An iterator over all regular files under the given roots, in name order. It holds only the
/// entries of the current file's ancestor directories. It does not follow symlinks, and it skips
/// entries named `.git` or `target`.
pub struct FileWalker {
    pending: VecDeque<PathBuf>,
}

/// A file or directory that the walker could not inspect.
pub struct Unreadable {
    path: PathBuf,
    error: io::Error,
}

const IGNORED_NAMES: [&str; 2] = [".git", "target"];

impl FileWalker {
    pub fn new(roots: &[PathBuf]) -> Self {
        let pending = roots.iter().cloned().collect();
        Self { pending }
    }

    /// Puts the entries of `dir` at the front of the queue, in name order.
    fn descend(&mut self, dir: &Path) -> io::Result<()> {
        let mut entries = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
        entries.retain(|entry| !IGNORED_NAMES.iter().any(|name| entry.file_name() == *name));
        entries.sort_by_key(fs::DirEntry::file_name);

        for entry in entries.iter().rev() {
            self.pending.push_front(entry.path());
        }

        Ok(())
    }
}

impl Iterator for FileWalker {
    type Item = Result<PathBuf, Unreadable>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let path = self.pending.pop_front()?;
            let visited = match fs::symlink_metadata(&path) {
                Ok(metadata) if metadata.is_file() => return Some(Ok(path)),
                Ok(metadata) if metadata.is_dir() => self.descend(&path),
                // A symlink or a special file.
                Ok(_) => Ok(()),
                Err(error) => Err(error),
            };

            if let Err(error) = visited {
                return Some(Err(Unreadable { path, error }));
            }
        }
    }
}

/// A file, classified by its first bytes.
pub enum OpenedFile {
    Text {
        head: Vec<u8>,
        rest: File,
    },
    /// The first 8 KiB contain a NUL byte or invalid UTF-8.
    Binary,
}

/// Opens `path` and classifies it by its first 8 KiB. Invalid UTF-8 after that separates words.
pub fn open(path: &Path) -> io::Result<OpenedFile> {
    let mut rest = File::open(path)?;
    let mut head = Vec::new();
    (&mut rest).take(SNIFF_LEN as u64).read_to_end(&mut head)?;

    let is_text = match std::str::from_utf8(&head) {
        Ok(_) => true,
        // A character may be truncated by the `SNIFF_LEN` limit, but not by the end of the file.
        Err(error) => error.error_len().is_none() && head.len() == SNIFF_LEN,
    };

    Ok(if is_text && !head.contains(&0) {
        OpenedFile::Text { head, rest }
    } else {
        OpenedFile::Binary
    })
}

/// A reader that splits files into chunks and sends them on a bounded channel.
pub struct Reader {
    chunk_size: usize,
    chunks: mpsc::Sender<Chunk>,
    buffer: Vec<u8>,
    next_id: u64,
    stats: InputStats,
}

/// The error returned when the job was aborted and the chunk receiver has been dropped.
pub struct Canceled;

impl Reader {
    pub fn new(chunk_size: usize, chunks: mpsc::Sender<Chunk>) -> Self {
        // A file's head must fit into one chunk, and a full chunk without a separator must end
        // where the tokenizer would split the token.
        let chunk_size = chunk_size
            .max(2 * SNIFF_LEN)
            .next_multiple_of(MAX_TOKEN_LEN);

        Self {
            chunk_size,
            chunks,
            buffer: Vec::with_capacity(chunk_size),
            next_id: 0,
            stats: InputStats::default(),
        }
    }

    /// Reads all `files`. This blocks, so it must run on a dedicated thread.
    pub fn read(
        mut self,
        files: impl Iterator<Item = Result<PathBuf, Unreadable>>,
    ) -> Result<InputStats, Canceled> {
        for file in files {
            match file {
                Ok(path) => self.read_file(&path)?,
                Err(Unreadable { path, error }) => self.stats.record_unreadable(&path, &error),
            }
        }

        self.send_chunk(self.buffer.len())?;
        Ok(self.stats)
    }

    fn read_file(&mut self, path: &Path) -> Result<(), Canceled> {
        let (head, mut rest) = match open(path) {
            Ok(OpenedFile::Text { head, rest }) => (head, rest),
            Ok(OpenedFile::Binary) => {
                self.stats.binary += 1;
                self.stats.record_skipped(path, "binary");
                return Ok(());
            }
            Err(error) => {
                self.stats.record_unreadable(path, &error);
                return Ok(());
            }
        };

        if self.buffer.len() + head.len() > self.chunk_size {
            self.send_chunk(self.buffer.len())?;
        }

        self.buffer.extend_from_slice(&head);
        self.stats.files += 1;
        self.stats.bytes += head.len() as u64;

        loop {
            let remaining = self.chunk_size - self.buffer.len();
            let mut limited = (&mut rest).take(remaining as u64);
            match limited.read_to_end(&mut self.buffer) {
                Ok(read) => {
                    self.stats.bytes += read as u64;
                    let is_at_end = read < remaining;
                    if is_at_end {
                        break;
                    }
                }
                Err(error) => {
                    self.stats
                        .record_skipped(path, &format!("only partially read: {error}"));
                    self.stats.unreadable += 1;
                    break;
                }
            }

            self.send_chunk(self.split_point())?;
        }

        // The newline separates the last word from the first word of the next file.
        self.buffer.push(b'\n');
        if self.buffer.len() >= self.chunk_size {
            self.send_chunk(self.buffer.len())?;
        }

        Ok(())
    }

    /// Returns the offset at which to split the full buffer: after its last separator. A buffer
    /// without a separator is split at its end, which is a multiple of `MAX_TOKEN_LEN`.
    fn split_point(&self) -> usize {
        let last = self.buffer.iter().rposition(|byte| is_separator(*byte));
        last.map_or(self.buffer.len(), |separator| separator + 1)
    }

    /// Sends the first `length` bytes of the buffer, and keeps the rest for the next chunk.
    fn send_chunk(&mut self, length: usize) -> Result<(), Canceled> {
        if length == 0 {
            return Ok(());
        }

        let mut next = Vec::with_capacity(self.chunk_size + 1);
        next.extend_from_slice(&self.buffer[length..]);
        self.buffer.truncate(length);

        let text = Arc::new(std::mem::replace(&mut self.buffer, next));
        let id = self.next_id;
        self.next_id += 1;

        let sent = self.chunks.blocking_send(Chunk { id, text });
        sent.map_err(|_| Canceled)
    }
}
