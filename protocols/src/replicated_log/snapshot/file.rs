//! [`SnapshotFile`]: a file that is part of a snapshot, and never changes.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crc32c::{crc32c, crc32c_append};
use greenroom_protocols_core::raft::SnapshotDigest;
use serde::{Deserialize, Serialize};

use crate::descriptors::with_descriptor;
use crate::journal::private_files;

/// The bytes that one checksum covers, so that a part can be verified before it is sent.
pub(crate) const BLOCK_SIZE: u64 = 256 << 10;

/// A file and the checksums of its content. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    pub(crate) path: PathBuf,
    pub(super) checksums: Arc<Checksums>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Checksums {
    pub(super) digest: SnapshotDigest,
    blocks: Vec<u32>,
}

pub(crate) fn extend_digest(digest: &mut SnapshotDigest, bytes: &[u8]) {
    digest.length += bytes.len() as u64;
    digest.checksum = crc32c_append(digest.checksum, bytes);
}

impl Checksums {
    /// Passes all of `source` to `sink`, and returns its checksums.
    fn of(mut source: impl Read, mut sink: impl Write) -> io::Result<Self> {
        let mut this = Self::default();
        let mut block = Vec::with_capacity(BLOCK_SIZE as usize);
        while source.by_ref().take(BLOCK_SIZE).read_to_end(&mut block)? > 0 {
            extend_digest(&mut this.digest, &block);
            this.blocks.push(crc32c(&block));
            sink.write_all(&block)?;
            block.clear();
        }

        Ok(this)
    }
}

/// Returns a function that adds `path` to an error.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

pub(crate) fn corrupt(path: &Path, offset: u64, why: &str) -> io::Error {
    let message = format!("{} is corrupt at offset {offset}: {why}", path.display());
    io::Error::new(io::ErrorKind::InvalidData, message)
}

impl SnapshotFile {
    /// Reads the file at `path`, which must be durable, to compute its checksums.
    #[doc(hidden)]
    pub fn read(path: &Path) -> io::Result<Self> {
        let checksums = File::open(path).and_then(|file| Checksums::of(file, io::sink()));
        Ok(Self {
            path: path.to_owned(),
            checksums: Arc::new(checksums.map_err(at(path))?),
        })
    }

    /// Durably writes all of `source` to a new file at `path`.
    pub(super) fn create(path: &Path, source: impl Read) -> io::Result<Self> {
        let write = || {
            let file = with_descriptor(|| private_files::create_file(path))?;
            let checksums = Checksums::of(source, &file)?;
            file.sync_all().map(|()| Arc::new(checksums))
        };
        Ok(Self {
            path: path.to_owned(),
            checksums: write().map_err(at(path))?,
        })
    }

    #[doc(hidden)]
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    #[doc(hidden)]
    #[must_use]
    pub fn length(&self) -> u64 {
        self.checksums.digest.length
    }

    /// Reads the whole file. An error of the kind `InvalidData` means that it is damaged.
    #[doc(hidden)]
    pub fn verify(&self) -> io::Result<()> {
        self.visit(0..u64::MAX, |_| Ok(()))
    }

    /// Gives the file the further name `path`. Copies it if the file system cannot do that. The
    /// content is then durable, but the name is not.
    pub(super) fn link(&self, path: &Path) -> io::Result<Self> {
        let length = fs::metadata(&self.path).map_err(at(&self.path))?.len();
        if length != self.length() {
            let offset = length.min(self.length());
            return Err(corrupt(&self.path, offset, "the length does not match"));
        }

        // A link shares the mode, and lsm-tree creates its tables with the default one. They are in
        // a private directory, which is enough on a volume that refuses the change.
        drop(private_files::restrict(&self.path));

        if fs::hard_link(&self.path, path).is_err() {
            let mut copy =
                with_descriptor(|| private_files::create_file(path)).map_err(at(path))?;
            self.visit(0..length, |bytes| copy.write_all(bytes).map_err(at(path)))?;
            copy.sync_all().map_err(at(path))?;
        }

        Ok(Self {
            path: path.to_owned(),
            checksums: Arc::clone(&self.checksums),
        })
    }

    /// Verifies the bytes in `range`, as far as the file has them, and passes them to `visit`.
    pub(crate) fn visit(
        &self,
        range: Range<u64>,
        mut visit: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let first = range.start / BLOCK_SIZE;
        let end = range.end.min(self.length());
        if range.start >= end {
            return Ok(());
        }

        let mut file = with_descriptor(|| File::open(&self.path)).map_err(at(&self.path))?;
        let mut block = Vec::with_capacity(BLOCK_SIZE as usize);
        file.seek(SeekFrom::Start(first * BLOCK_SIZE))?;

        for number in first..end.div_ceil(BLOCK_SIZE) {
            let offset = number * BLOCK_SIZE;
            let length = BLOCK_SIZE.min(self.length() - offset);
            block.clear();

            // A disk reports a bad sector as an error.
            let read = (&file)
                .take(length)
                .read_to_end(&mut block)
                .map_err(|error| corrupt(&self.path, offset, &error.to_string()))?;
            let expected = self.checksums.blocks.get(number as usize);
            if read as u64 != length || expected != Some(&crc32c(&block)) {
                return Err(corrupt(&self.path, offset, "the checksum does not match"));
            }

            let start = range.start.saturating_sub(offset);
            visit(&block[start as usize..length.min(end - offset) as usize])?;
        }

        Ok(())
    }
}
