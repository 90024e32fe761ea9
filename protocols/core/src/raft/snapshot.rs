//! Snapshot metadata, chunks and checksums.

use std::sync::Arc;

use crc32c::{crc32c, crc32c_append};
use serde::{Deserialize, Serialize};

use super::entry::EntryId;
use super::membership_config::Configuration;

/// The metadata of a state machine snapshot (thesis, 5.1). The host stores the snapshot data;
/// replicas see it only as [`SnapshotChunk`]s.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The ID of the last entry included in the snapshot.
    pub last_included: EntryId,
    /// The membership as of `last_included`.
    pub configuration: Configuration,
    /// The length and checksum of the data.
    pub digest: SnapshotDigest,
}

/// The length and checksum of a snapshot's data, or of the prefix received so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct SnapshotDigest {
    /// The length of the snapshot data, in bytes.
    pub length: u64,
    /// The CRC-32C checksum of the snapshot data.
    pub checksum: u32,
}

/// A chunk of snapshot data, as sent in an `InstallSnapshot` message.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// The snapshot that the chunk belongs to.
    pub snapshot: Arc<SnapshotMeta>,
    /// The byte offset of the chunk within the snapshot.
    pub offset: u64,
    /// The snapshot data that starts at `offset`.
    pub bytes: Arc<[u8]>,
    /// The CRC-32C of `bytes`.
    pub checksum: u32,
}

/// The progress of a snapshot that a follower has only partly received.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PartialSnapshot {
    /// The snapshot being received.
    pub snapshot: Arc<SnapshotMeta>,
    /// The length and checksum of the snapshot data received so far.
    pub digest: SnapshotDigest,
}

impl SnapshotMeta {
    /// Returns the length of the snapshot data, in bytes.
    #[must_use]
    pub const fn length(&self) -> u64 {
        self.digest.length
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

    /// Extends the received length and checksum with `chunk`. Returns `false` if it is not the next
    /// chunk of this snapshot.
    pub(super) fn append(&mut self, chunk: &SnapshotChunk) -> bool {
        let SnapshotDigest { length, checksum } = &mut self.digest;
        let is_next = chunk.offset == *length && chunk.snapshot == self.snapshot;
        if is_next {
            *length += chunk.bytes.len() as u64;
            *checksum = crc32c_append(*checksum, &chunk.bytes);
        }

        is_next
    }
}
