//! The snapshot of one or more [`DiskMap`]s: their manifests, their tables, and their buffers.

use std::io;
use std::mem::take;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom_protocols::internal::{take_from_bytes, with_descriptor};
use greenroom_protocols::replicated_log::{SnapshotReader, SnapshotWriter};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

use super::map::DiskMap;
use super::scratch::ScratchDirectory;
use super::tree::{Checkpoint, Manifest};

/// The size at which a block ends. A record per change would spend most of the time in the codec.
const BLOCK_SIZE: usize = 64 << 10;

/// The version of the records and of the tables. A block is a series of postcard pairs of a key
/// and an optional value, and an empty one ends a buffer.
const VERSION: u32 = 1;

impl DiskMap {
    /// Writes `maps` to a snapshot. Waits for the buffers that are being written.
    pub(crate) fn write_snapshot(
        maps: &[&Self],
        writer: &mut SnapshotWriter<'_>,
    ) -> Result<(), CodecError> {
        let mut checkpoints = Vec::new();
        for map in maps {
            let checkpoint = map
                .checkpoint
                .as_ref()
                .and_then(|pending| pending.wait().as_ref());
            checkpoints.push(checkpoint.map(|shared| Arc::clone(&shared.lock())));
            map.check_in_snapshot()?;
        }

        let manifest =
            |checkpoint: &Option<Arc<Checkpoint>>| Some(checkpoint.as_ref()?.manifest.clone());
        let manifests: Vec<_> = checkpoints.iter().map(manifest).collect();
        let files = checkpoints
            .iter()
            .flatten()
            .flat_map(|checkpoint| &checkpoint.files);
        let files: Vec<_> = files.collect();

        writer.write(VERSION, &manifests)?;
        writer.write_files(&files)?;
        for map in maps {
            map.write_buffer(writer)?;
        }
        Ok(())
    }

    fn write_buffer(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        let mut block = Vec::new();
        let mut changes = self.buffer.iter().peekable();
        while let Some((key, value)) = changes.next() {
            let bytes = serde_bytes::Bytes::new;
            let change = (bytes(key), value.as_deref().map(bytes));
            postcard::to_extend(&change, &mut block).expect("bytes are serializable");
            if block.len() >= BLOCK_SIZE || changes.peek().is_none() {
                writer.write(VERSION, &Bytes::from(take(&mut block)))?;
            }
        }

        writer.write(VERSION, &Bytes::new())
    }

    /// Fills the empty `maps` from what [`write_snapshot`](Self::write_snapshot) wrote.
    pub(crate) fn read_snapshot(
        maps: &mut [&mut Self],
        reader: &mut SnapshotReader<'_>,
    ) -> Result<(), CodecError> {
        let manifests: Vec<Option<Manifest>> = reader.read(VERSION, |other| other.unsupported())?;
        if let Err(error) = Self::open_trees(maps, &manifests, reader) {
            for map in maps.iter() {
                map.fail(&error);
            }
        }

        for map in maps {
            map.read_buffer(reader)?;
        }
        Ok(())
    }

    fn open_trees(
        maps: &mut [&mut Self],
        manifests: &[Option<Manifest>],
        reader: &mut SnapshotReader<'_>,
    ) -> io::Result<()> {
        let mut trees = Vec::new();
        let mut paths = Vec::new();
        for (map, manifest) in maps.iter_mut().zip(manifests) {
            let Some(manifest) = manifest else { continue };
            let directory =
                with_descriptor(|| ScratchDirectory::create(reader.scratch_directory()))?;
            paths.extend(manifest.prepare(directory.path())?);
            trees.push((map, manifest, directory));
        }

        let mut files = reader.read_files(&paths)?.into_iter();
        for (map, manifest, directory) in trees {
            map.open(directory, manifest.take_tables(&mut files))?;
        }
        Ok(())
    }

    fn read_buffer(&mut self, reader: &mut SnapshotReader<'_>) -> Result<(), CodecError> {
        loop {
            self.check_in_snapshot()?;
            let block: Bytes = reader.read(VERSION, |other| other.unsupported())?;
            if block.is_empty() {
                return Ok(());
            }

            let mut rest = &block[..];
            while !rest.is_empty() {
                let ((key, value), remaining) = take_from_bytes(rest)?;
                self.change(key, value);
                rest = remaining;
            }
        }
    }

    fn check_in_snapshot(&self) -> Result<(), CodecError> {
        self.check()
            .map_err(|error| CodecError::new(error.to_string()))
    }
}

// Every state machine must implement serde. Replicas use the methods above instead.
impl Serialize for DiskMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut entries = Vec::new();
        let scanned = self.scan(&[], Bound::Unbounded, |key, value| {
            entries.push([key, value].map(Bytes::copy_from_slice));
            ControlFlow::Continue(())
        });

        scanned.map_err(ser::Error::custom)?;
        self.check().map_err(ser::Error::custom)?;
        entries.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for DiskMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut map = Self::default();
        for [key, value] in Vec::<[Bytes; 2]>::deserialize(deserializer)? {
            map.insert(&key, &value);
        }
        Ok(map)
    }
}
