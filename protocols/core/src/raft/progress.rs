//! [`Progress`]: how much of the log another replica has, as its leader knows it.

use std::collections::VecDeque;
use std::sync::Arc;

use super::entry::EntryId;
use super::snapshot::SnapshotMeta;

/// After so many times between heartbeats in which nothing has arrived, what was sent is lost: half
/// a second, since a slow link may be busy with a large message for that long.
const RETRANSMIT_TICKS: u32 = 10;

/// How much of the log another replica has.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    /// Up to here it has all, in its journal.
    pub(super) match_index: u64,
    /// What it is sent next.
    pub(super) next_index: u64,
    /// Whether it is not known where its log agrees with the leader's: then one message at a time
    /// is to find out.
    is_probing: bool,
    /// The last index of each message that it has not answered.
    inflight: VecDeque<u64>,
    /// For how many times between heartbeats nothing of what is under way has arrived.
    stalled_ticks: u32,
    /// The last heartbeat that it has heard.
    pub(super) acked_round: u64,
    /// The snapshot that it is sent, since it lacks entries that are gone.
    pub(super) snapshot_transfer: Option<SnapshotTransfer>,
}

/// A snapshot on its way, in parts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct SnapshotTransfer {
    snapshot: Arc<SnapshotMeta>,
    /// How much of it is there.
    acked_bytes: u64,
    /// How much of it was sent.
    sent_bytes: u64,
    /// Whether the part after that is being read; one that has no bytes, whether it was sent.
    is_loading: bool,
    /// What is before this was on its way when some was last sent again.
    recovery_offset: u64,
}

impl SnapshotTransfer {
    /// A part of so many bytes was read, and sent.
    pub(super) const fn record_sent(&mut self, bytes: u64) {
        self.sent_bytes += bytes;
        self.is_loading = false;
    }

    const fn is_inflight(&self) -> bool {
        self.is_loading || self.sent_bytes > self.acked_bytes
    }

    /// Goes on after what is there.
    fn rewind(&mut self) {
        self.recovery_offset = self.recovery_offset.max(self.sent_bytes);
        (self.sent_bytes, self.is_loading) = (self.acked_bytes, false);
    }
}

impl Progress {
    /// Nothing is known yet: it may have all before this index.
    pub(super) const fn new(next_index: u64) -> Self {
        Self {
            match_index: 0,
            next_index,
            is_probing: true,
            inflight: VecDeque::new(),
            stalled_ticks: 3 * RETRANSMIT_TICKS,
            acked_round: 0,
            snapshot_transfer: None,
        }
    }

    /// Whether it is to be sent something of a log that ends at this index.
    pub(super) fn should_send(&self, last_index: u64, max_inflight_msgs: usize) -> bool {
        match self.is_probing {
            true => self.inflight.is_empty(),
            false => self.next_index <= last_index && self.inflight.len() < max_inflight_msgs,
        }
    }

    /// It was sent what comes next, up to this index.
    pub(super) fn record_sent(&mut self, last_index: u64) {
        self.inflight.push_back(last_index);
        if !self.is_probing {
            self.next_index = last_index + 1;
        }
    }

    /// It has all up to this index.
    pub(super) fn handle_append_accepted(&mut self, index: u64) {
        if index > self.match_index {
            self.stalled_ticks = 0;
        }
        self.match_index = self.match_index.max(index);
        self.next_index = self.next_index.max(self.match_index + 1);
        self.is_probing = false;
        if let Some(transfer) = &self.snapshot_transfer
            && transfer.snapshot.last_included.index <= self.match_index
        {
            self.snapshot_transfer = None;
        }
        while self
            .inflight
            .front()
            .is_some_and(|last_index| *last_index <= index)
        {
            self.inflight.pop_front();
        }
    }

    /// Whether it gets what it is sent, if not each time.
    pub(super) const fn is_progressing(&self) -> bool {
        self.stalled_ticks < 3 * RETRANSMIT_TICKS
    }

    /// Whether a message in which this came before the entries is one that it can have refused now.
    pub(super) const fn is_rejection_current(&self, prev_index: u64) -> bool {
        prev_index > self.match_index && (!self.is_probing || prev_index == self.next_index - 1)
    }

    /// Goes back to what may be the last index at which both logs agree.
    pub(super) fn become_probe(&mut self, index: u64) {
        self.next_index = self.match_index.max(index) + 1;
        self.is_probing = true;
        self.inflight.clear();
    }

    /// The part of a snapshot that is to be read for it now, of this one if of none yet: while one
    /// is read none, and none with so many bytes on their way. With any, where it may not be there
    /// or has missed a part.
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
        let should_load = !transfer.is_loading && has_more && has_capacity;
        transfer.is_loading |= should_load;
        should_load.then(|| (Arc::clone(&transfer.snapshot), transfer.sent_bytes))
    }

    /// The snapshot, if this part of it is the next one.
    pub(super) fn transfer_awaiting_chunk(
        &mut self,
        snapshot: &SnapshotMeta,
        offset: u64,
    ) -> Option<&mut SnapshotTransfer> {
        let transfer = self.snapshot_transfer.as_mut()?;
        let is_next = *transfer.snapshot == *snapshot && transfer.sent_bytes == offset;
        (is_next && transfer.is_loading).then_some(transfer)
    }

    /// It has so much of the snapshot whose last entry is this, and may have missed a part.
    pub(super) fn handle_snapshot_response(
        &mut self,
        last_included: EntryId,
        length: u64,
        has_gap: bool,
    ) {
        let transfer = self.snapshot_transfer.as_mut();
        let Some(transfer) =
            transfer.filter(|transfer| transfer.snapshot.last_included == last_included)
        else {
            return;
        };
        if length >= transfer.snapshot.length() {
            return;
        }
        // All parts that were on their way behind the one that it has missed say so.
        let has_missed_chunk =
            has_gap && length == transfer.acked_bytes && length >= transfer.recovery_offset;
        let has_lost_all = length == 0 && (transfer.acked_bytes > 0 || !has_gap);
        if length > transfer.acked_bytes {
            self.stalled_ticks = 0;
        }
        if length > transfer.acked_bytes || has_lost_all {
            transfer.acked_bytes = length;
        }
        // Another leader may have sent it more.
        if has_missed_chunk || has_lost_all || length > transfer.sent_bytes {
            transfer.rewind();
        }
    }

    /// It has heard a heartbeat, and up to here all that it was sent.
    pub(super) fn handle_heartbeat_response(&mut self, round: u64, received_index: u64) {
        self.acked_round = self.acked_round.max(round);
        // What has arrived can wait for a slow disk without being lost.
        if self
            .inflight
            .front()
            .is_some_and(|last_index| *last_index <= received_index)
        {
            self.stalled_ticks = 0;
        }
    }

    /// The time between two heartbeats is over. What has not arrived for long was lost, and is sent
    /// again.
    pub(super) fn tick(&mut self) {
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
                // It says what it has.
                transfer.acked_bytes = 0;
                transfer.rewind();
            }
            match self.is_probing {
                // It is not known to have anything, and may have all before this.
                true => self.inflight.clear(),
                false => self.become_probe(self.match_index),
            }
        }
    }
}
