//! [`SnapshotWriter`] and [`SnapshotReader`]: a snapshot as a stream of records.
//!
//! Each record is a [`codec`] record, preceded by its length as a little-endian `u64`. Between two
//! records there can be files: their number plus [`FILES`], their lengths, and their contents.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Read};
use std::mem::take;
use std::path::{Path, PathBuf};

use greenroom::codec::{self, CodecError, Stored};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::directory::DirectoryWriter;
use super::file::SnapshotFile;

/// The bit that distinguishes a number of files from the length of a record.
const FILES: u64 = 1 << 63;

/// The number of bytes that a writer collects before it passes them on.
const BLOCK_SIZE: usize = 1 << 20;

/// The destination of
/// [`StateMachine::write_snapshot`](crate::replicated_log::StateMachine::write_snapshot).
pub struct SnapshotWriter<'a> {
    block: Vec<u8>,
    /// Whether to write [canonical records](canonical_record).
    pub(crate) is_canonical: bool,
    sink: &'a mut dyn FnMut(Vec<u8>) -> Result<(), CodecError>,
    /// Where the snapshot goes instead of `sink` if it has files. `None` once `sink` has been used.
    pub(crate) root: Option<&'a Path>,
    pub(crate) directory: Option<DirectoryWriter>,
}

/// The source of
/// [`StateMachine::read_snapshot`](crate::replicated_log::StateMachine::read_snapshot).
pub struct SnapshotReader<'a> {
    source: &'a mut dyn Read,
    /// The number of bytes left in `source`.
    remaining: u64,
    scratch_directory: &'a Path,
    /// The files of the snapshot, if `source` lacks their contents.
    pub(crate) linked_files: Option<VecDeque<SnapshotFile>>,
}

/// Encodes a record whose bytes do not depend on the iteration order of maps and sets in `value`.
pub(crate) fn canonical_record<T: Serialize>(
    version: u32,
    value: &T,
) -> Result<Vec<u8>, CodecError> {
    // A record is a header followed by the value, and `()` takes one byte.
    let mut record = codec::encode_unverified(version, &())?;
    record.pop();
    record.extend(codec::canonical(value)?);
    Ok(record)
}

impl<'a> SnapshotWriter<'a> {
    #[doc(hidden)]
    pub fn new(sink: &'a mut dyn FnMut(Vec<u8>) -> Result<(), CodecError>) -> Self {
        Self {
            block: Vec::new(),
            is_canonical: false,
            sink,
            root: None,
            directory: None,
        }
    }

    /// Appends `value` as one record of schema version `version`, and verifies that it decodes.
    /// The record and a decoded copy of `value` are in memory meanwhile. Blocks while the journal
    /// is a few MiB behind.
    ///
    /// # Errors
    ///
    /// Fails if [`codec::encode`] does, or if the replica has abandoned the snapshot.
    pub fn write<T: Serialize + DeserializeOwned>(
        &mut self,
        version: u32,
        value: &T,
    ) -> Result<(), CodecError> {
        let record = if self.is_canonical {
            canonical_record(version, value)?
        } else {
            codec::encode(version, value)?
        };
        self.block.extend((record.len() as u64).to_le_bytes());

        if record.len() >= BLOCK_SIZE {
            self.flush()?;
            return self.send(record);
        }

        self.block.extend_from_slice(&record);
        if self.block.len() >= BLOCK_SIZE {
            self.flush()?;
        }
        Ok(())
    }

    /// Appends `files`. They are linked instead of copied if the journal allows it, and if less
    /// than a block precedes them.
    #[doc(hidden)]
    pub fn write_files(&mut self, files: &[&SnapshotFile]) -> Result<(), CodecError> {
        let mut write = || {
            let lengths = files.iter().map(|file| file.length());
            let header = [FILES | files.len() as u64].into_iter().chain(lengths);
            self.block.extend(header.flat_map(u64::to_le_bytes));

            for file in files {
                if let Some(root) = self.root.take() {
                    self.directory = Some(DirectoryWriter::create(root)?);
                }

                self.flush().map_err(io::Error::other)?;
                match &mut self.directory {
                    Some(directory) => directory.link(file)?,
                    None => file.visit(0..u64::MAX, |bytes| {
                        (self.sink)(bytes.to_vec()).map_err(io::Error::other)
                    })?,
                }
            }

            Ok(())
        };

        write().map_err(|error: io::Error| CodecError::new(error.to_string()))
    }

    fn send(&mut self, block: Vec<u8>) -> Result<(), CodecError> {
        self.root = None;
        match &mut self.directory {
            Some(directory) => directory.write(&block),
            None => (self.sink)(block)?,
        }

        Ok(())
    }

    #[doc(hidden)]
    pub fn flush(&mut self) -> Result<(), CodecError> {
        let block = take(&mut self.block);
        if !block.is_empty() {
            self.send(block)?;
        }
        Ok(())
    }
}

impl<'a> SnapshotReader<'a> {
    /// Creates a reader of the `length` bytes in `source`.
    #[doc(hidden)]
    pub fn new(source: &'a mut dyn Read, length: u64, scratch_directory: &'a Path) -> Self {
        Self {
            source,
            remaining: length,
            scratch_directory,
            linked_files: None,
        }
    }

    /// Reads the next record, which must have schema version `version`. Passes a record of any
    /// other version to `migrate`. Blocks until the journal has supplied the record.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot has no more records, or if [`codec::decode`] does.
    pub fn read<T: Serialize + DeserializeOwned>(
        &mut self,
        version: u32,
        migrate: impl FnOnce(Stored<'_>) -> Result<T, CodecError>,
    ) -> Result<T, CodecError> {
        codec::decode(&self.next_record()?, version, migrate)
    }

    /// Returns the replica's [scratch
    /// directory](crate::replicated_log::ReplicatedLogBuilder::scratch_directory).
    #[must_use]
    pub const fn scratch_directory(&self) -> &Path {
        self.scratch_directory
    }

    /// Returns whether all records have been read.
    #[must_use]
    pub const fn is_at_end(&self) -> bool {
        self.remaining == 0
    }

    /// Creates the files that [`SnapshotWriter::write_files`] wrote, at `paths`.
    #[doc(hidden)]
    pub fn read_files(&mut self, paths: &[PathBuf]) -> io::Result<Vec<SnapshotFile>> {
        let mut read_lengths = || match self.next_number()? {
            number if number == FILES | paths.len() as u64 => self.file_lengths(number),
            _ => Err(unknown_format()),
        };
        let lengths = read_lengths().map_err(io::Error::other)?;

        let restore = |(path, length): (&PathBuf, u64)| {
            let file = match &mut self.linked_files {
                Some(files) => files.pop_front().map(|file| file.link(path)).transpose()?,
                None => {
                    self.consume(length).map_err(io::Error::other)?;
                    Some(SnapshotFile::create(path, (&mut self.source).take(length))?)
                }
            };

            file.filter(|file| file.length() == length)
                .ok_or_else(|| io::Error::other(truncated(())))
        };

        paths.iter().zip(lengths).map(restore).collect()
    }

    /// Returns the next record, after any files.
    pub(crate) fn next_record(&mut self) -> Result<Vec<u8>, CodecError> {
        let mut number = self.next_number()?;
        while number >= FILES {
            for length in self.file_lengths(number)? {
                if self.linked_files.is_none() {
                    self.consume(length)?;
                    let mut file = (&mut self.source).take(length);
                    io::copy(&mut file, &mut io::sink()).map_err(truncated)?;
                }
            }
            number = self.next_number()?;
        }

        let length = number;
        self.consume(length)?;
        let mut record = vec![0; length as usize];
        self.source.read_exact(&mut record).map_err(truncated)?;
        Ok(record)
    }

    fn file_lengths(&mut self, number: u64) -> Result<Vec<u64>, CodecError> {
        debug_assert!(number >= FILES, "the number is the length of a record");

        if number - FILES > self.remaining / 8 {
            return Err(unknown_format());
        }
        (FILES..number).map(|_| self.next_number()).collect()
    }

    fn next_number(&mut self) -> Result<u64, CodecError> {
        let mut number = [0; 8];
        self.source.read_exact(&mut number).map_err(truncated)?;
        self.consume(8)?;
        Ok(u64::from_le_bytes(number))
    }

    fn consume(&mut self, length: u64) -> Result<(), CodecError> {
        let rest = self.remaining.checked_sub(length);
        self.remaining = rest.ok_or_else(unknown_format)?;
        Ok(())
    }
}

fn truncated<E>(_: E) -> CodecError {
    CodecError::new("the snapshot has fewer records than the state reads")
}

fn unknown_format() -> CodecError {
    CodecError::new("unknown snapshot format; read it with the release of Greenroom that wrote it")
}

impl fmt::Debug for SnapshotWriter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotWriter").finish_non_exhaustive()
    }
}

impl fmt::Debug for SnapshotReader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader")
            .field("remaining", &self.remaining)
            .finish_non_exhaustive()
    }
}
