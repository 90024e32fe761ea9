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

use super::map::{DiskMap, Role};
use super::scratch::ScratchDirectory;
use super::tree::{Checkpoint, Manifest};

/// The size at which a block ends. A record per change would spend most of the time in the codec.
const BLOCK_SIZE: usize = 64 << 10;

/// The version of the records and of the tables. A block is a series of postcard pairs of a key
/// and an optional value, and an empty one ends a buffer.
const VERSION: u32 = 1;

/// The version of the blocks of a backup, which has all entries as those of the buffer. A block is
/// a series of postcard triples: the length of the prefix that a key shares with the previous one
/// in the block, the rest of the key, and the value. So it is no larger than the tables.
const BACKUP_VERSION: u32 = 2;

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

        if maps.iter().any(|map| map.role == Role::Backup) {
            writer.write(VERSION, &vec![None::<Manifest>; maps.len()])?;
            writer.write_files(&[])?;
            for (map, checkpoint) in maps.iter().zip(&checkpoints) {
                map.write_entries(checkpoint.as_deref(), writer)?;
            }
            return Ok(());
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

    /// Writes the entries that result from `checkpoint` and the buffer.
    fn write_entries(
        &self,
        checkpoint: Option<&Checkpoint>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Result<(), CodecError> {
        let mut block = EntryBlock::default();
        let mut changes = self.buffer.iter().peekable();

        for entry in checkpoint.into_iter().flat_map(Checkpoint::entries) {
            let (key, value) = entry.map_err(|error| CodecError::new(error.to_string()))?;

            let mut is_overridden = false;
            while let Some((changed, change)) = changes.next_if(|(next, _)| next.bytes <= key) {
                is_overridden = changed.bytes == key;
                block.push(changed, change.as_deref(), writer)?;
            }
            if !is_overridden {
                block.push(&key, Some(&value[..]), writer)?;
            }
        }
        for (key, change) in changes {
            block.push(key, change.as_deref(), writer)?;
        }

        block.end(writer)?;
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
            let mut version = VERSION;
            let block: Bytes = reader.read(VERSION, |other| {
                version = other.version();
                match version {
                    BACKUP_VERSION => other.decode(),
                    _ => other.unsupported(),
                }
            })?;

            if block.is_empty() {
                return Ok(());
            } else if version == BACKUP_VERSION {
                self.read_entries(&block)?;
            } else {
                self.read_changes(&block)?;
            }
        }
    }

    fn read_changes(&mut self, mut block: &[u8]) -> Result<(), CodecError> {
        while !block.is_empty() {
            let ((key, value), rest) = take_from_bytes(block)?;
            self.change(key, value);
            block = rest;
        }
        Ok(())
    }

    fn read_entries(&mut self, mut block: &[u8]) -> Result<(), CodecError> {
        let mut key = Vec::new();
        while !block.is_empty() {
            let ((shared, suffix, value), rest) = take_from_bytes(block)?;
            key.truncate(shared);
            key.extend_from_slice(suffix);
            self.insert(&key, value);
            block = rest;
        }
        Ok(())
    }

    fn check_in_snapshot(&self) -> Result<(), CodecError> {
        self.check()
            .map_err(|error| CodecError::new(error.to_string()))
    }
}

/// A block of [`BACKUP_VERSION`] that is being filled.
#[derive(Default)]
struct EntryBlock {
    bytes: Vec<u8>,
    last_key: Vec<u8>,
}

impl EntryBlock {
    /// Adds an entry unless it has been removed, and writes the block if that fills it.
    fn push(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Result<(), CodecError> {
        let Some(value) = value else { return Ok(()) };

        let pairs = key.iter().zip(&self.last_key);
        let shared = pairs.take_while(|(byte, last)| byte == last).count();
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(&key[shared..]);

        let bytes = serde_bytes::Bytes::new;
        let entry = (shared, bytes(&key[shared..]), bytes(value));
        postcard::to_extend(&entry, &mut self.bytes).expect("bytes are serializable");

        if self.bytes.len() >= BLOCK_SIZE {
            self.end(writer)?;
        }
        Ok(())
    }

    fn end(&mut self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        let block = take(self);
        if block.bytes.is_empty() {
            return Ok(());
        }
        writer.write(BACKUP_VERSION, &Bytes::from(block.bytes))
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
