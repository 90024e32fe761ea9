//! [`SnapshotWriter`] and [`SnapshotReader`]: a snapshot as a stream of records.
//!
//! Each record is a [`codec`] record, preceded by its length as a little-endian `u64`.

use std::fmt;
use std::io::Read;
use std::mem::take;
use std::path::Path;

use greenroom::codec::{self, CodecError, Stored};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The number of bytes that a writer collects before it passes them on.
const BLOCK_SIZE: usize = 1 << 20;

/// The destination of [`StateMachine::write_snapshot`](super::StateMachine::write_snapshot).
pub struct SnapshotWriter<'a> {
    block: Vec<u8>,
    /// Whether to write [canonical records](canonical_record).
    pub(super) is_canonical: bool,
    sink: &'a mut dyn FnMut(Vec<u8>) -> Result<(), CodecError>,
}

/// The source of [`StateMachine::read_snapshot`](super::StateMachine::read_snapshot).
pub struct SnapshotReader<'a> {
    source: &'a mut dyn Read,
    /// The number of bytes left in `source`.
    remaining: u64,
    scratch_directory: &'a Path,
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
    pub(super) fn new(sink: &'a mut dyn FnMut(Vec<u8>) -> Result<(), CodecError>) -> Self {
        Self {
            block: Vec::new(),
            is_canonical: false,
            sink,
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
        let record = match self.is_canonical {
            true => canonical_record(version, value)?,
            false => codec::encode(version, value)?,
        };
        self.block.extend((record.len() as u64).to_le_bytes());
        if record.len() >= BLOCK_SIZE {
            self.flush()?;
            return (self.sink)(record);
        }
        self.block.extend_from_slice(&record);
        match self.block.len() >= BLOCK_SIZE {
            true => self.flush(),
            false => Ok(()),
        }
    }

    pub(super) fn flush(&mut self) -> Result<(), CodecError> {
        match self.block.is_empty() {
            true => Ok(()),
            false => (self.sink)(take(&mut self.block)),
        }
    }
}

impl<'a> SnapshotReader<'a> {
    /// Creates a reader of the `length` bytes in `source`.
    pub(super) fn new(source: &'a mut dyn Read, length: u64, scratch_directory: &'a Path) -> Self {
        Self {
            source,
            remaining: length,
            scratch_directory,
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

    /// Returns the replica's [scratch directory](super::ReplicatedLogBuilder::scratch_directory).
    #[must_use]
    pub const fn scratch_directory(&self) -> &Path {
        self.scratch_directory
    }

    /// Returns whether all records have been read.
    #[must_use]
    pub const fn is_at_end(&self) -> bool {
        self.remaining == 0
    }

    pub(super) fn next_record(&mut self) -> Result<Vec<u8>, CodecError> {
        let truncated = |_| CodecError::new("the snapshot has fewer records than the state reads");
        let mut length = [0; 8];
        self.source.read_exact(&mut length).map_err(truncated)?;
        let length = u64::from_le_bytes(length);
        let rest = self.remaining.saturating_sub(8).checked_sub(length);
        self.remaining = rest.ok_or_else(|| {
            CodecError::new(
                "unknown snapshot format; read it with the release of Greenroom that wrote it",
            )
        })?;
        let mut record = vec![0; length as usize];
        self.source.read_exact(&mut record).map_err(truncated)?;
        Ok(record)
    }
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
