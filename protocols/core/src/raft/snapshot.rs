//! [`Snapshot`]: what an application has made of the log, in place of its first entries.

use std::sync::Arc;

use crc32c::{crc32c, crc32c_append};
use serde::{Deserialize, Serialize};

use super::entry::EntryId;
use super::membership::Configuration;

/// Describes what an application has made of the log up to some entry (thesis, 5.1). Its bytes are
/// the host's to keep: replicas see them only in [`Chunk`]s.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The last entry that is in it.
    pub last_included: EntryId,
    /// Who keeps the log at that entry.
    pub configuration: Configuration,
    /// What it holds; nothing, for a [witness](super::MemberKind::Witness).
    pub digest: Option<SnapshotDigest>,
}

/// The bytes of a snapshot, or those of them that have come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct SnapshotDigest {
    /// How many there are.
    pub length: u64,
    /// Their CRC-32C.
    pub checksum: u32,
}

/// A part of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// The snapshot.
    pub snapshot: Arc<SnapshotMeta>,
    /// How many bytes are before it.
    pub offset: u64,
    /// The bytes.
    pub bytes: Arc<[u8]>,
    /// Their CRC-32C.
    pub checksum: u32,
}

/// The part of a snapshot that has come so far.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PartialSnapshot {
    /// The snapshot.
    pub snapshot: Arc<SnapshotMeta>,
    /// What is there of it.
    pub digest: SnapshotDigest,
}

impl SnapshotMeta {
    /// How many bytes it has.
    pub(super) fn length(&self) -> u64 {
        self.digest.map_or(0, |digest| digest.length)
    }
}

impl SnapshotChunk {
    pub(super) fn new(snapshot: Arc<SnapshotMeta>, offset: u64, bytes: Arc<[u8]>) -> Self {
        Self {
            checksum: crc32c(&bytes),
            snapshot,
            offset,
            bytes,
        }
    }

    /// Whether it has come as it was sent.
    pub(super) fn has_valid_checksum(&self) -> bool {
        crc32c(&self.bytes) == self.checksum
    }
}

impl PartialSnapshot {
    pub(super) const fn new(snapshot: Arc<SnapshotMeta>) -> Self {
        Self {
            snapshot,
            digest: SnapshotDigest {
                length: 0,
                checksum: 0,
            },
        }
    }

    /// Goes on with this part. False if it is not the next one.
    pub(super) fn append(&mut self, chunk: &SnapshotChunk) -> bool {
        let SnapshotDigest {
            length,
            checksum: sum,
        } = &mut self.digest;
        let is_next = chunk.offset == *length && chunk.snapshot == self.snapshot;
        if is_next {
            *length += chunk.bytes.len() as u64;
            *sum = crc32c_append(*sum, &chunk.bytes);
        }
        is_next
    }
}
