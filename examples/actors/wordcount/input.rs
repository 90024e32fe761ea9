//! From folders to chunks of text, in bounded memory whatever the size of a file.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::mpsc;

use crate::words::{MAX_TOKEN_LEN, is_separator};

/// How much of a file decides whether it is text: what `git` looks at.
const SNIFF_LEN: usize = 8 * 1024;

/// Some text that begins and ends between two words (or, within a run that is too long, where it is
/// cut). Small files share one.
#[derive(Clone)]
pub struct Chunk {
    pub id: u64,
    pub text: Arc<Vec<u8>>,
}

/// What was read, and what was not.
#[derive(Default)]
pub struct InputStats {
    pub files: u64,
    pub bytes: u64,
    pub binary: u64,
    pub unreadable: u64,
    /// The first few of the binary and unreadable ones, with the reason.
    pub skipped: Vec<String>,
}

impl InputStats {
    fn record_skipped(&mut self, path: &Path, reason: &str) {
        if self.skipped.len() < 10 {
            self.skipped.push(format!("{}: {reason}", path.display()));
        }
    }

    fn record_unreadable(&mut self, path: &Path, error: &io::Error) {
        self.unreadable += 1;
        self.record_skipped(path, &error.to_string());
    }
}

/// All regular files below some folders, in the order of their names. It holds the entries of the
/// folders on the way to the current file, no more. Links are not followed, and what is named
/// `.git` or `target` is left out.
pub struct FileWalker {
    pending: VecDeque<PathBuf>,
}

const IGNORED_NAMES: [&str; 2] = [".git", "target"];

impl FileWalker {
    pub fn new(roots: &[PathBuf]) -> Self {
        let pending = roots.iter().cloned().collect();
        Self { pending }
    }
}

impl Iterator for FileWalker {
    type Item = Result<PathBuf, (PathBuf, io::Error)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let path = self.pending.pop_front()?;
            let listed = fs::symlink_metadata(&path).and_then(|metadata| {
                if metadata.is_dir() {
                    fs::read_dir(&path)?.collect::<io::Result<Vec<_>>>()
                } else if metadata.is_file() {
                    Err(io::ErrorKind::NotADirectory.into())
                } else {
                    Ok(Vec::new())
                }
            });
            match listed {
                Ok(mut entries) => {
                    entries.retain(|entry| {
                        !IGNORED_NAMES.iter().any(|name| entry.file_name() == *name)
                    });
                    entries.sort_by_key(|entry| std::cmp::Reverse(entry.file_name()));
                    for entry in entries {
                        self.pending.push_front(entry.path());
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                    return Some(Ok(path));
                }
                Err(error) => return Some(Err((path, error))),
            }
        }
    }
}

/// How a file begins.
pub enum OpenedFile {
    Text {
        head: Vec<u8>,
        rest: File,
    },
    /// A NUL byte, or something that is not UTF-8, in the first 8 KiB.
    Binary,
}

/// Opens a file and looks at its first bytes. Later on, bytes that are not UTF-8 separate words.
pub fn open(path: &Path) -> io::Result<OpenedFile> {
    let mut rest = File::open(path)?;
    let mut head = Vec::new();
    (&mut rest).take(SNIFF_LEN as u64).read_to_end(&mut head)?;
    let is_text = match std::str::from_utf8(&head) {
        Ok(_) => true,
        // A character that goes on beyond what was read is fine; one that ends with the file isn't.
        Err(error) => error.error_len().is_none() && head.len() == SNIFF_LEN,
    };
    Ok(if is_text && !head.contains(&0) {
        OpenedFile::Text { head, rest }
    } else {
        OpenedFile::Binary
    })
}

/// Reads files, cuts their text into chunks and hands those on, waiting while there is no room.
pub struct Reader {
    chunk_size: usize,
    chunks: mpsc::Sender<Chunk>,
    buffer: Vec<u8>,
    next_id: u64,
    stats: InputStats,
}

/// Nobody wants more chunks: the count was given up.
pub struct Cancelled;

impl Reader {
    pub fn new(chunk_size: usize, chunks: mpsc::Sender<Chunk>) -> Self {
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

    /// Reads all files. Runs on a thread of its own: reading files blocks.
    pub fn read(mut self, files: FileWalker) -> Result<InputStats, Cancelled> {
        for file in files {
            match file {
                Ok(path) => self.read_file(&path)?,
                Err((path, error)) => self.stats.record_unreadable(&path, &error),
            }
        }
        self.send_chunk(self.buffer.len())?;
        Ok(self.stats)
    }

    fn read_file(&mut self, path: &Path) -> Result<(), Cancelled> {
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
            match (&mut rest)
                .take(remaining as u64)
                .read_to_end(&mut self.buffer)
            {
                Ok(read) => {
                    self.stats.bytes += read as u64;
                    if read < remaining {
                        break;
                    }
                }
                Err(error) => {
                    self.stats
                        .record_skipped(path, &format!("from some point on: {error}"));
                    self.stats.unreadable += 1;
                    break;
                }
            }
            self.send_chunk(self.split_point())?;
        }
        self.buffer.push(b'\n');
        if self.buffer.len() >= self.chunk_size {
            self.send_chunk(self.buffer.len())?;
        }
        Ok(())
    }

    /// Where the full buffer can be cut: behind its last separator, or, when it is all one run, at
    /// its end, a multiple of the length at which runs are cut.
    fn split_point(&self) -> usize {
        let last = self.buffer.iter().rposition(|byte| is_separator(*byte));
        last.map_or(self.buffer.len(), |separator| separator + 1)
    }

    fn send_chunk(&mut self, length: usize) -> Result<(), Cancelled> {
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
        sent.map_err(|_| Cancelled)
    }
}
