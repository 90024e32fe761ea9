//! The snapshot of a [`DiskMap`]: its entries in key order, in blocks.

use std::fmt::Display;
use std::mem::take;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use greenroom::codec::CodecError;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::map::DiskMap;
use crate::replicated_log::{SnapshotReader, SnapshotWriter};

/// The size at which a block ends. A record per entry would spend most of the time in the codec.
const BLOCK_SIZE: usize = 64 << 10;

/// The version of the layout of a block, which is a series of postcard `(key, value)` pairs.
const BLOCK_VERSION: u32 = 1;

impl DiskMap {
    /// Writes the entries as the last records of a snapshot.
    pub(crate) fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        self.write_blocks(|block| writer.write(BLOCK_VERSION, &block))
    }

    /// Creates a map from the remaining records of a snapshot.
    pub(crate) fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        let mut map = Self::new(reader.scratch_directory());
        read_entries(reader, |key, value| map.insert(key, value))?;
        map.check().map(|()| map).map_err(codec_error)
    }

    fn write_blocks(
        &self,
        mut write: impl FnMut(Bytes) -> Result<(), CodecError>,
    ) -> Result<(), CodecError> {
        let (mut block, mut result) = (Vec::new(), Ok(()));
        self.scan(&[], Bound::Unbounded, |key, value| {
            let entry = [key, value].map(serde_bytes::Bytes::new);
            block = postcard::to_extend(&entry, take(&mut block)).expect("bytes are serializable");
            if block.len() >= BLOCK_SIZE {
                result = write(take(&mut block).into());
            }
            match result {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        });
        result?;
        self.check().map_err(codec_error)?;
        write(block.into())
    }
}

/// Calls `visit` with the entries in the remaining records of a snapshot, of one or more maps.
pub(crate) fn read_entries(
    reader: &mut SnapshotReader<'_>,
    mut visit: impl FnMut(&[u8], &[u8]),
) -> Result<(), CodecError> {
    while !reader.is_at_end() {
        let block: Bytes = reader.read(BLOCK_VERSION, |other| other.unsupported())?;
        read_block(&block, &mut visit)?;
    }
    Ok(())
}

fn read_block(mut block: &[u8], mut visit: impl FnMut(&[u8], &[u8])) -> Result<(), CodecError> {
    while !block.is_empty() {
        let ((key, value), rest) = postcard::take_from_bytes(block).map_err(codec_error)?;
        visit(key, value);
        block = rest;
    }
    Ok(())
}

fn codec_error(error: impl Display) -> CodecError {
    CodecError::new(error.to_string())
}

// Every state machine must implement serde. Replicas stream the map instead.
impl Serialize for DiskMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut blocks = Vec::new();
        let written = self.write_blocks(|block| {
            blocks.push(block);
            Ok(())
        });
        written.map_err(ser::Error::custom)?;
        blocks.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for DiskMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut map = Self::default();
        for block in Vec::<Bytes>::deserialize(deserializer)? {
            read_block(&block, |key, value| map.insert(key, value)).map_err(de::Error::custom)?;
        }
        Ok(map)
    }
}
