//! [`SnapshotDirectory`]: a snapshot that is stored next to the journal instead of in it.
//!
//! # Design
//!
//! To Raft, a follower and a backup, a snapshot is one stream of bytes with a digest. If that
//! stream contains files of the state machine, and the journal's storage has a
//! [directory](crate::journal::Storage::directory), the replica stores hard links to them instead
//! of their bytes. The stream is then the concatenation of the numbered files in one directory, and
//! its digest is combined from theirs. Taking and loading such a snapshot does not read those
//! files.
//!
//! The directory gets its name, which is the index and the checksum, once it is durable. Only then
//! does the journal refer to it, and it is deleted once the journal durably refers to a later one.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::mem::take;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crc32c::{crc32c, crc32c_combine};
use greenroom_protocols_core::raft::{SnapshotDigest, SnapshotMeta};
use tempfile::TempDir;

use super::file::{Checksums, SnapshotFile, at, corrupt};
use crate::descriptors::with_descriptor;
use crate::journal::private_files;
use crate::replicated_log::raft::journal::{TOO_LARGE, chunk_index};

/// The file with the checksums of the others: a postcard list of [`Part`]s, and its CRC-32C.
const MANIFEST: &str = "manifest";

/// The checksums of a file, and whether it is one of the state machine. The others hold records.
type Part = (Arc<Checksums>, bool);

/// Identifies the data of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SnapshotId {
    pub(super) index: u64,
    pub(super) digest: SnapshotDigest,
}

impl SnapshotId {
    pub(crate) const fn of(snapshot: &SnapshotMeta) -> Self {
        let index = snapshot.last_included.index;
        let digest = snapshot.digest;
        Self { index, digest }
    }

    /// Returns the directory of this snapshot, in the directory `root` of a journal.
    pub(crate) fn path(self, root: &Path) -> PathBuf {
        root.join(format!("{}-{:08x}", self.index, self.digest.checksum))
    }

    /// Returns the index of the snapshot at `path`, or `None` if it is not finished.
    pub(super) fn index_of(path: &Path) -> Option<u64> {
        let (index, _) = path.file_name()?.to_str()?.split_once('-')?;
        index.parse().ok()
    }
}

/// The files of a stored snapshot, in the order of its stream.
pub(crate) struct SnapshotDirectory {
    files: Vec<StoredFile>,
}

struct StoredFile {
    file: SnapshotFile,
    /// Whether it is a file of the state machine. The others hold records.
    is_linked: bool,
}

/// Decodes a [`MANIFEST`], or returns `None` if it is damaged.
fn decode_manifest(manifest: &[u8]) -> Option<Vec<Part>> {
    let (parts, checksum) = manifest.split_last_chunk()?;
    if crc32c(parts) != u32::from_le_bytes(*checksum) {
        return None;
    }

    postcard::from_bytes(parts).ok()
}

impl SnapshotDirectory {
    /// Opens the snapshot `id` in the directory `root` of a journal. Returns `None` if it is not
    /// there.
    pub(crate) fn open(root: Option<&Path>, id: SnapshotId) -> io::Result<Option<Self>> {
        let Some(directory) = root.map(|root| id.path(root)) else {
            return Ok(None);
        };

        let path = directory.join(MANIFEST);
        let manifest = match with_descriptor(|| fs::read(&path)) {
            Err(_) if !directory.try_exists().map_err(at(&directory))? => return Ok(None),
            manifest => manifest.map_err(at(&path))?,
        };
        let parts = decode_manifest(&manifest)
            .ok_or_else(|| corrupt(&path, 0, "the checksum does not match"))?;

        let mut files = Vec::with_capacity(parts.len());
        for (number, (checksums, is_linked)) in parts.into_iter().enumerate() {
            let path = directory.join(number.to_string());
            let file = SnapshotFile { path, checksums };
            files.push(StoredFile { file, is_linked });
        }

        let length: u64 = files.iter().map(|stored| stored.file.length()).sum();
        if length != id.digest.length {
            return Err(corrupt(&path, 0, "it belongs to another snapshot"));
        }

        Ok(Some(Self { files }))
    }

    fn digest(&self) -> SnapshotDigest {
        let mut digest = SnapshotDigest::default();
        for StoredFile { file, .. } in &self.files {
            let SnapshotDigest { length, checksum } = file.checksums.digest;
            digest.checksum = crc32c_combine(digest.checksum, checksum, length as usize);
            digest.length += length;
        }

        digest
    }

    /// Verifies the bytes of the stream in `range`, and passes them to `visit`.
    pub(crate) fn visit(&self, range: Range<u64>, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
        let mut offset = 0;
        for StoredFile { file, .. } in &self.files {
            let start = range.start.saturating_sub(offset);
            let end = range.end.saturating_sub(offset);
            file.visit(start..end, |bytes| {
                visit(bytes);
                Ok(())
            })?;
            offset += file.length();
        }

        Ok(())
    }

    pub(super) fn read(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.visit(range, |part| bytes.extend_from_slice(part))?;
        Ok(bytes)
    }

    pub(crate) fn into_files(self) -> impl Iterator<Item = SnapshotFile> {
        self.files.into_iter().map(|stored| stored.file)
    }

    /// Returns the stream without the files of the state machine, and those files.
    pub(crate) fn split(self) -> io::Result<(Vec<u8>, VecDeque<SnapshotFile>)> {
        let mut records = Vec::new();
        let mut files = VecDeque::new();
        for StoredFile { file, is_linked } in self.files {
            if is_linked {
                files.push_back(file);
            } else {
                file.visit(0..u64::MAX, |bytes| records.write_all(bytes))?;
            }
        }

        Ok((records, files))
    }
}

/// A [`SnapshotDirectory`] that is being written. It is deleted if it is dropped.
pub(crate) struct DirectoryWriter {
    root: PathBuf,
    directory: TempDir,
    snapshot: SnapshotDirectory,
    /// The records after the last file. They are about as large as the state machine's buffers.
    records: Vec<u8>,
}

impl DirectoryWriter {
    /// Starts a snapshot in the directory `root` of a journal.
    pub(super) fn create(root: &Path) -> io::Result<Self> {
        let create = || {
            // The first snapshot also creates the directory that all journals share.
            if let Some(shared) = root.parent() {
                private_files::create_directory(shared)?;
            }

            private_files::create_directory(root)?;
            private_files::temporary_directory()
                .prefix("partial")
                .tempdir_in(root)
        };

        Ok(Self {
            root: root.to_owned(),
            directory: create().map_err(at(root))?,
            snapshot: SnapshotDirectory { files: Vec::new() },
            records: Vec::new(),
        })
    }

    fn next_path(&self) -> PathBuf {
        let number = self.snapshot.files.len();
        self.directory.path().join(number.to_string())
    }

    pub(super) fn write(&mut self, records: &[u8]) {
        self.records.extend_from_slice(records);
    }

    fn end_records(&mut self) -> io::Result<()> {
        if !self.records.is_empty() {
            let file = SnapshotFile::create(&self.next_path(), &take(&mut self.records)[..])?;
            self.snapshot.files.push(StoredFile {
                file,
                is_linked: false,
            });
        }
        Ok(())
    }

    pub(super) fn link(&mut self, file: &SnapshotFile) -> io::Result<()> {
        self.end_records()?;

        let file = file.link(&self.next_path())?;
        self.snapshot.files.push(StoredFile {
            file,
            is_linked: true,
        });
        Ok(())
    }

    /// Makes the snapshot at `index` durable. Returns its digest, and the size of its records.
    pub(crate) fn finish(mut self, index: u64) -> io::Result<(SnapshotDigest, u64)> {
        self.end_records()?;

        let files = &self.snapshot.files;
        let parts: Vec<Part> = files
            .iter()
            .map(|stored| (Arc::clone(&stored.file.checksums), stored.is_linked))
            .collect();
        let mut manifest = postcard::to_vec(&parts).map_err(io::Error::other)?;
        manifest.extend(crc32c(&manifest).to_le_bytes());
        SnapshotFile::create(&self.directory.path().join(MANIFEST), &manifest[..])?;
        sync_directory(self.directory.path())?;

        let digest = self.snapshot.digest();
        if chunk_index(0, digest.length) >= chunk_index(1, 0) {
            // No follower and no backup could store it.
            return Err(io::Error::other(TOO_LARGE));
        }

        let path = SnapshotId { index, digest }.path(&self.root);
        fs::rename(self.directory.path(), &path).map_err(at(&path))?;

        // The first snapshot has also created the two directories above it.
        self.root.ancestors().take(3).try_for_each(sync_directory)?;

        let records = files.iter().filter(|stored| !stored.is_linked);
        Ok((digest, records.map(|stored| stored.file.length()).sum()))
    }
}

fn sync_directory(path: &Path) -> io::Result<()> {
    if cfg!(unix) {
        with_descriptor(|| File::open(path))
            .and_then(|directory| directory.sync_all())
            .map_err(at(path))?;
    }
    Ok(())
}
