//! Log compaction and snapshot transfer (InstallSnapshot).
//!
//! # Design
//!
//! Compaction waits for a follower that is catching up. Otherwise, under load, a new member would
//! receive one snapshot after another, each already out of date when it arrived. The host
//! [evicts](super::Input::EvictCommands) applied commands, so the log that is kept costs little
//! memory.

use std::sync::Arc;
use std::time::Duration;

use super::entry::EntryId;
use super::id::ReplicaId;
use super::log::RaftLog;
use super::machine::Raft;
use super::membership_config::Configuration;
use super::message::{ImmediateMessage, PersistedMessage};
use super::output::{Event, FatalError, SnapshotChunkRequest};
use super::repair::Integrity;
use super::role::Role;
use super::snapshot::{PartialSnapshot, SnapshotChunk, SnapshotDigest, SnapshotMeta};

/// How many times the size of the snapshot the log may reach on disk for a follower that is
/// catching up.
const MAX_RETAINED_FACTOR: usize = 4;

impl<C> Raft<C> {
    /// Returns the index of the last entry in the latest snapshot, or 0 if there is none.
    #[must_use]
    pub fn snapshot_index(&self) -> u64 {
        let snapshot = self.snapshot.as_ref();
        snapshot.map_or(0, |snapshot| snapshot.last_included.index)
    }

    /// Returns whether a new snapshot would be ignored, because a follower is still catching up
    /// with the latest one.
    #[must_use]
    pub fn is_compaction_deferred(&self) -> bool {
        self.follower_needs_entries_before(self.snapshot_index())
    }

    /// Returns the description of a snapshot at `index`, if the log has that entry.
    #[must_use]
    pub fn describe_snapshot(&self, index: u64, digest: SnapshotDigest) -> Option<SnapshotMeta> {
        Some(SnapshotMeta {
            last_included: self.log.entry_id(index)?,
            configuration: Configuration::clone(self.log.configuration_at(index)),
            digest,
        })
    }

    /// Records a snapshot of the state machine at `index`, and compacts the log up to the
    /// *previous* snapshot, which replaces the one before it (thesis, 5.1).
    ///
    /// Followers rarely lag further than the previous snapshot. If one does and is catching up,
    /// compaction is deferred until the next snapshot.
    pub(super) fn compact(&mut self, index: u64, digest: SnapshotDigest) {
        let previous_index = self.snapshot_index();
        let Some(snapshot) = self.describe_snapshot(index, digest).map(Arc::new) else {
            return;
        };

        if index > self.applied_index || index <= previous_index {
            return;
        }

        // A write applies its compaction before its entries.
        let is_previous_persisted = previous_index <= self.outputs.persisted_index();
        if !is_previous_persisted || self.follower_needs_entries_before(previous_index) {
            return;
        }

        // A large state can have frequent snapshots. Keep its latest entries anyway, because they
        // cost far less to send than a snapshot.
        let retained = self.config.max_uncommitted_size;
        let compact_index = if digest.length > retained as u64 {
            previous_index.min(self.log.last_index_before(retained))
        } else {
            previous_index
        };

        self.log.compact(compact_index);
        self.outputs.write_snapshot(&snapshot, &self.log);
        self.snapshot = Some(snapshot);
    }

    /// Handles [`Input::Compact`](super::Input::Compact).
    pub(super) fn compact_through(&mut self, index: u64) {
        let Some(snapshot) = self.snapshot.clone() else {
            return;
        };

        // A write applies its compaction before its entries.
        let last_included = snapshot.last_included.index;
        let is_persisted = last_included <= self.outputs.persisted_index();
        if index > last_included || !is_persisted || self.follower_needs_entries_before(index) {
            return;
        }

        self.log.compact(index);
        self.outputs.write_snapshot(&snapshot, &self.log);
    }

    /// Returns whether to defer compaction because a responsive follower has not yet reached
    /// `index`, or is receiving a snapshot. Returns `false` once the log's size in memory reaches
    /// the larger of the snapshot size and `max_uncommitted_size`, or its size on disk a multiple
    /// of that, so that a slow follower cannot make the log grow without bound.
    fn follower_needs_entries_before(&self, index: u64) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };

        let snapshot_length = self
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.length());
        let max_retained_size = self
            .config
            .max_uncommitted_size
            .max(snapshot_length as usize);
        let has_room = self.log.resident_size() < max_retained_size
            && self.log.total_size() / MAX_RETAINED_FACTOR < max_retained_size;

        has_room
            && leader.peers.values().any(|peer| {
                let is_behind = peer.match_index < index || peer.snapshot_transfer.is_some();
                is_behind && peer.is_responsive()
            })
    }

    /// Asks the host to load the next snapshot chunk for `to` (thesis, 5.3). Chunks are loaded one
    /// at a time, and share the in-flight limit of `AppendEntries` messages.
    pub(super) fn send_snapshot(&mut self, to: &ReplicaId) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(progress) = leader.peers.get_mut(to) else {
            return;
        };
        let Some(latest) = &self.snapshot else {
            return;
        };

        if self.repair_index.is_some() {
            // This leader has lost its state, and has no snapshot data to send.
            return;
        }

        let max_inflight_bytes = self.config.max_inflight_bytes();
        let Some((snapshot, offset)) = progress.next_chunk(latest, max_inflight_bytes) else {
            return;
        };

        let length = snapshot.length();
        if length == 0 {
            let chunk = SnapshotChunk::new(snapshot, 0, Arc::default());
            self.send(to, ImmediateMessage::InstallSnapshot(chunk));
            return;
        }

        let remaining = usize::try_from(length.saturating_sub(offset)).unwrap_or(usize::MAX);
        self.outputs.load_snapshot_chunk(SnapshotChunkRequest {
            to: to.clone(),
            snapshot,
            offset,
            length: remaining.min(self.config.max_size_per_msg),
        });
    }

    /// Sends a snapshot chunk that the host has loaded. `bytes` is `None` if the snapshot no longer
    /// exists.
    pub(super) fn handle_chunk_loaded(
        &mut self,
        request: SnapshotChunkRequest,
        bytes: Option<Arc<[u8]>>,
    ) {
        let SnapshotChunkRequest {
            to,
            snapshot,
            offset,
            ..
        } = request;

        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(progress) = leader.peers.get_mut(&to) else {
            return;
        };
        let Some(transfer) = progress.transfer_awaiting_chunk(&snapshot, offset) else {
            return;
        };

        match bytes.filter(|bytes| !bytes.is_empty()) {
            Some(bytes) => {
                transfer.record_sent(bytes.len() as u64);
                let chunk = SnapshotChunk::new(snapshot, offset, bytes);
                self.send(&to, ImmediateMessage::InstallSnapshot(chunk));
            }
            None if self.snapshot.as_ref() != Some(&snapshot) => progress.snapshot_transfer = None,
            // The latest snapshot must exist: this replica could not restart without it.
            None => self.halt(FatalError::SnapshotUnreadable),
        }
    }

    /// Handles a snapshot chunk from the leader. The response reports the number of bytes received,
    /// so any leader with the same snapshot can resume the transfer (thesis, 5.3).
    pub(super) fn handle_install_snapshot(
        &mut self,
        now: Duration,
        from: &ReplicaId,
        chunk: SnapshotChunk,
    ) {
        if !self.accept_leader(now, from) || !chunk.has_valid_checksum() {
            return;
        }

        let term = self.hard_state.term;
        let last_included = chunk.snapshot.last_included;
        let offset = chunk.offset;
        let has_entry = self.log.entry_id(last_included.index) == Some(last_included);
        let is_repair = has_entry
            && self
                .repair_index
                .is_some_and(|repair_index| repair_index <= last_included.index);

        if (has_entry || last_included.index <= self.commit_index) && !is_repair {
            // This replica already has the entries, and a snapshot covers only committed ones.
            self.commit_index = self.commit_index.max(last_included.index);
            self.received_index = self.received_index.max(last_included.index);
            let accepted = PersistedMessage::AppendAccepted(last_included.index);
            self.outputs.send_after_persist(term, from, accepted);
            return;
        }

        let mut partial = match self.partial_snapshot.take() {
            Some(partial) if partial.snapshot == chunk.snapshot => partial,
            _ => PartialSnapshot::new(Arc::clone(&chunk.snapshot)),
        };

        let is_appended = partial.append(&chunk);
        if is_appended {
            self.outputs.write_chunk(chunk);
        }

        let length = partial.digest.length;
        if length < partial.snapshot.length() {
            self.partial_snapshot = Some(partial);
            let response = PersistedMessage::InstallSnapshotResponse {
                last_included,
                length,
                has_gap: offset > length,
            };
            self.outputs.send_after_persist(term, from, response);
            return;
        }

        let response = if partial.digest == partial.snapshot.digest {
            self.install_snapshot(partial.snapshot);
            PersistedMessage::AppendAccepted(last_included.index)
        } else {
            self.outputs.emit(Event::CorruptSnapshot(from.clone()));
            PersistedMessage::InstallSnapshotResponse {
                last_included,
                length: 0,
                has_gap: false,
            }
        };
        self.outputs.send_after_persist(term, from, response);
    }

    /// Replaces the log up to `snapshot`. If the log lacks the snapshot's last entry, none of its
    /// entries after that index can be committed, so they are dropped too (thesis, 5.3).
    fn install_snapshot(&mut self, snapshot: Arc<SnapshotMeta>) {
        let last_included = snapshot.last_included;
        if self.log.entry_id(last_included.index) == Some(last_included) {
            self.log.compact(last_included.index);
        } else {
            self.log = RaftLog::new(last_included, Arc::new(snapshot.configuration.clone()));
            self.outputs.discard_log();
        }

        self.commit_index = self.commit_index.max(last_included.index);
        let received_index = self.received_index.min(self.log.last_entry_id().index);
        self.received_index = received_index.max(last_included.index);
        self.integrity = Integrity::Intact;
        self.repair_index = None;
        self.outputs.install_snapshot(&snapshot, &self.log);
        self.snapshot = Some(snapshot);
    }

    /// Records that a follower has persisted the first `length` bytes of a snapshot.
    pub(super) fn handle_snapshot_response(
        &mut self,
        from: &ReplicaId,
        last_included: EntryId,
        length: u64,
        has_gap: bool,
    ) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peers.get_mut(from)
        {
            progress.handle_snapshot_response(last_included, length, has_gap);
        }
    }
}
