//! The leader's per-follower replication progress and flow control.
//!
//! # Design
//!
//! Heartbeats use a separate channel and can overtake entries, so a heartbeat response does not
//! prove that earlier entries were lost. Loss is detected by a timer instead.
//!
//! Snapshot chunks are pipelined, but are sent one at a time after a loss. Otherwise every chunk
//! that arrives after the gap would be sent twice.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::entry::EntryId;
use super::snapshot::SnapshotMeta;
use crate::Health;

/// The number of heartbeat intervals without progress after which in-flight messages are presumed
/// lost. This is 500 ms by default, because a large message can occupy a slow link for that long.
const RETRANSMIT_TICKS: u32 = 10;

/// The number of heartbeat intervals after which a follower no longer counts as progressing, or as
/// responsive. This is 1.5 s by default.
const INACTIVE_TICKS: u32 = 3 * RETRANSMIT_TICKS;

/// The number of heartbeat intervals for which a follower that did not take over the leadership is
/// not chosen again, because each attempt holds up proposals. This is 5 s by default.
const TRANSFER_BACKOFF_TICKS: u32 = 100;

/// What a follower reports about itself in a heartbeat response.
#[derive(Clone, Copy)]
pub(super) struct FollowerState {
    pub(super) health: Health,
    pub(super) election_timeout: Duration,
    pub(super) is_damaged: bool,
    pub(super) repair_index: Option<u64>,
}

/// The replication state of one follower.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    /// The highest index that the follower is known to have persisted.
    pub(super) match_index: u64,
    /// The index of the next entry to send.
    pub(super) next_index: u64,
    /// Whether the leader is still searching for the point at which the logs match. While probing,
    /// only one message is in flight.
    is_probing: bool,
    /// The last index of each unacknowledged `AppendEntries`.
    inflight: VecDeque<u64>,
    /// The number of heartbeat intervals for which in-flight messages have made no progress.
    stalled_ticks: u32,
    /// The number of heartbeat intervals since the last heartbeat response, up to `INACTIVE_TICKS`.
    silent_ticks: u32,
    /// The latest heartbeat round that the follower has acknowledged.
    pub(super) acked_round: u64,
    /// The follower's health as of that round.
    health: Health,
    /// Whether its state was damaged in that round.
    is_damaged: bool,
    /// The time for which the follower ignores vote requests after that round.
    pub(super) election_timeout: Duration,
    /// The lowest index of a snapshot that can repair the follower, if it wants one.
    pub(super) repair_index: Option<u64>,
    /// The number of heartbeat intervals until the follower can be chosen as a successor again.
    backoff_ticks: u32,
    /// The snapshot being sent, if the follower is damaged or needs compacted entries.
    pub(super) snapshot_transfer: Option<SnapshotTransfer>,
}

/// The state of a chunked snapshot transfer to one follower.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct SnapshotTransfer {
    snapshot: Arc<SnapshotMeta>,
    /// The number of bytes that the follower has acknowledged.
    acked_bytes: u64,
    /// The number of bytes sent, which is also the offset of the next chunk.
    sent_bytes: u64,
    /// Whether the host is loading the next snapshot chunk. An empty snapshot needs no loading, so
    /// the flag stays set after its only chunk is sent, to prevent duplicates.
    is_loading: bool,
    /// The highest snapshot offset sent before the transfer last went back to resend lost data.
    /// Chunks are sent one at a time until it is acknowledged.
    recovery_offset: u64,
}

impl SnapshotTransfer {
    /// Records that a chunk of `bytes` bytes was loaded and sent.
    pub(super) const fn record_sent(&mut self, bytes: u64) {
        self.sent_bytes += bytes;
        self.is_loading = false;
    }

    const fn is_inflight(&self) -> bool {
        self.is_loading || self.sent_bytes > self.acked_bytes
    }

    /// Resumes the snapshot transfer from the last acknowledged byte, to resend lost chunks.
    fn rewind(&mut self) {
        self.recovery_offset = self.recovery_offset.max(self.sent_bytes);
        self.sent_bytes = self.acked_bytes;
        self.is_loading = false;
    }
}

impl Progress {
    /// Creates the state for a new follower, which is probed starting at `next_index`.
    pub(super) const fn new(next_index: u64) -> Self {
        Self {
            match_index: 0,
            next_index,
            is_probing: true,
            inflight: VecDeque::new(),
            stalled_ticks: INACTIVE_TICKS,
            silent_ticks: INACTIVE_TICKS,
            acked_round: 0,
            health: Health::Withdrawn,
            is_damaged: false,
            election_timeout: Duration::MAX,
            repair_index: None,
            backoff_ticks: 0,
            snapshot_transfer: None,
        }
    }

    /// Returns whether another `AppendEntries` should be sent for a log that ends at `last_index`.
    pub(super) fn should_send(&self, last_index: u64, max_inflight_msgs: usize) -> bool {
        if self.is_probing {
            self.inflight.is_empty()
        } else {
            self.next_index <= last_index && self.inflight.len() < max_inflight_msgs
        }
    }

    /// Records that an `AppendEntries` ending at `last_index` was sent.
    pub(super) fn record_sent(&mut self, last_index: u64) {
        self.inflight.push_back(last_index);
        if !self.is_probing {
            self.next_index = last_index + 1;
        }
    }

    /// Records that the follower has persisted the log up to `index`, and stops probing.
    pub(super) fn handle_append_accepted(&mut self, index: u64) {
        if index > self.match_index && !self.is_being_repaired() {
            self.stalled_ticks = 0;
        }

        self.match_index = self.match_index.max(index);
        self.next_index = self.next_index.max(self.match_index + 1);
        self.is_probing = false;
        self.end_useless_transfer();

        while let Some(last_index) = self.inflight.front()
            && *last_index <= index
        {
            self.inflight.pop_front();
        }
    }

    /// Ends the transfer of a snapshot that the follower would not install.
    fn end_useless_transfer(&mut self) {
        let lowest = self.repair_index.unwrap_or(self.match_index + 1);
        if let Some(transfer) = &self.snapshot_transfer
            && transfer.snapshot.last_included.index < lowest
        {
            self.snapshot_transfer = None;
        }
    }

    /// Returns whether a snapshot is sent alongside entries. Their progress must then not hide the
    /// loss of a chunk.
    const fn is_being_repaired(&self) -> bool {
        self.repair_index.is_some() && self.snapshot_transfer.is_some()
    }

    /// Returns whether the follower has made progress within the last three retransmission periods.
    const fn is_progressing(&self) -> bool {
        self.stalled_ticks < INACTIVE_TICKS
    }

    /// Returns whether the follower has recently made progress or answered a heartbeat. It does
    /// only the latter while its host is busy with a large snapshot and accepts no entries.
    pub(super) const fn is_responsive(&self) -> bool {
        self.is_progressing() || self.silent_ticks < INACTIVE_TICKS
    }

    /// Returns whether a rejection at `prev_index` refers to a current message rather than a stale
    /// one.
    pub(super) const fn is_rejection_current(&self, prev_index: u64) -> bool {
        prev_index > self.match_index && (!self.is_probing || prev_index == self.next_index - 1)
    }

    /// Resumes probing after `index`, the highest index at which the logs may match.
    pub(super) fn become_probe(&mut self, index: u64) {
        self.next_index = self.match_index.max(index) + 1;
        self.is_probing = true;
        self.inflight.clear();
    }

    /// Returns the snapshot and offset of the next chunk to load, starting a transfer of `latest`
    /// if none is in progress.
    ///
    /// Returns `None` while a chunk is loading or the window is full. The window is
    /// `max_inflight_bytes`, or a single chunk if the follower is unresponsive or has missed one.
    pub(super) fn next_chunk(
        &mut self,
        latest: &Arc<SnapshotMeta>,
        max_inflight_bytes: usize,
    ) -> Option<(Arc<SnapshotMeta>, u64)> {
        let is_progressing = self.is_progressing();
        let transfer = self
            .snapshot_transfer
            .get_or_insert_with(|| SnapshotTransfer {
                snapshot: Arc::clone(latest),
                acked_bytes: 0,
                sent_bytes: 0,
                is_loading: false,
                recovery_offset: 0,
            });

        let length = transfer.snapshot.length();
        let has_more = transfer.sent_bytes < length || length == 0;
        let can_pipeline = is_progressing && transfer.acked_bytes >= transfer.recovery_offset;
        let window = if can_pipeline {
            max_inflight_bytes as u64
        } else {
            1
        };
        let has_capacity = transfer.sent_bytes - transfer.acked_bytes < window;
        if transfer.is_loading || !has_more || !has_capacity {
            return None;
        }

        transfer.is_loading = true;
        Some((Arc::clone(&transfer.snapshot), transfer.sent_bytes))
    }

    /// Returns the transfer if it is waiting for the chunk of `snapshot` at `offset` to be loaded.
    pub(super) fn transfer_awaiting_chunk(
        &mut self,
        snapshot: &SnapshotMeta,
        offset: u64,
    ) -> Option<&mut SnapshotTransfer> {
        let transfer = self.snapshot_transfer.as_mut()?;
        let is_next = *transfer.snapshot == *snapshot && transfer.sent_bytes == offset;
        (is_next && transfer.is_loading).then_some(transfer)
    }

    /// Records that the follower has `length` bytes of the snapshot ending at `last_included`, and
    /// rewinds the transfer if data was lost.
    pub(super) fn handle_snapshot_response(
        &mut self,
        last_included: EntryId,
        length: u64,
        has_gap: bool,
    ) {
        let Some(transfer) = &mut self.snapshot_transfer else {
            return;
        };
        if transfer.snapshot.last_included != last_included || length >= transfer.snapshot.length()
        {
            return;
        }

        // Every in-flight chunk after a lost one reports the gap, so rewind only for the first.
        let has_missed_chunk =
            has_gap && length == transfer.acked_bytes && length >= transfer.recovery_offset;
        let has_lost_all = length == 0 && (transfer.acked_bytes > 0 || !has_gap);

        if length > transfer.acked_bytes {
            self.stalled_ticks = 0;
        }

        if length > transfer.acked_bytes || has_lost_all {
            transfer.acked_bytes = length;
        }

        // `length` can exceed `sent_bytes` if a previous leader sent part of the same snapshot.
        if has_missed_chunk || has_lost_all || length > transfer.sent_bytes {
            transfer.rewind();
        }
    }

    /// Returns whether a leader with `health` should hand over to this follower. One that
    /// `is_damaged` does so whatever their health, because only a leader can repair it.
    pub(super) fn is_preferred_to(&self, health: Health, is_damaged: bool) -> bool {
        (is_damaged || health.yields_to(self.health))
            && !self.is_damaged
            && self.backoff_ticks == 0
            && self.silent_ticks < INACTIVE_TICKS
    }

    pub(super) const fn record_failed_transfer(&mut self) {
        self.backoff_ticks = TRANSFER_BACKOFF_TICKS;
    }

    /// Records that the follower has acknowledged heartbeat `round` and has received the log up to
    /// `received_index`.
    pub(super) fn handle_heartbeat_response(
        &mut self,
        round: u64,
        received_index: u64,
        state: FollowerState,
    ) {
        // An older response may be from before a restart with a shorter timeout.
        if round >= self.acked_round {
            self.acked_round = round;
            self.health = state.health;
            self.election_timeout = state.election_timeout;
            self.is_damaged = state.is_damaged;
            self.repair_index = state.repair_index;
            self.end_useless_transfer();
        }

        self.silent_ticks = 0;

        // Entries that have arrived but are waiting for a slow disk need no retransmission. A probe
        // without entries does, because the follower has nothing new to acknowledge.
        let unpersisted = self.match_index + 1..=received_index;
        let oldest = self.inflight.front();
        if oldest.is_some_and(|oldest| unpersisted.contains(oldest)) && !self.is_being_repaired() {
            self.stalled_ticks = 0;
        }
    }

    /// Advances the retransmission timer by one heartbeat interval. Messages that have stalled for
    /// `RETRANSMIT_TICKS` intervals are presumed lost and sent again.
    pub(super) fn tick(&mut self) {
        self.silent_ticks = INACTIVE_TICKS.min(self.silent_ticks + 1);
        self.backoff_ticks = self.backoff_ticks.saturating_sub(1);

        let transfer = self
            .snapshot_transfer
            .as_mut()
            .filter(|transfer| transfer.is_inflight());
        if self.inflight.is_empty() && transfer.is_none() {
            return;
        }

        self.stalled_ticks = self.stalled_ticks.saturating_add(1);
        if self.stalled_ticks.is_multiple_of(RETRANSMIT_TICKS) {
            if let Some(transfer) = transfer {
                // Resend the first chunk; the response reports where to resume.
                transfer.acked_bytes = 0;
                transfer.rewind();
            }

            if self.is_probing {
                // The match point is still unknown, so repeat the probe at the same index.
                self.inflight.clear();
            } else {
                self.become_probe(self.match_index);
            }
        }
    }
}
