//! [`OutboundAsks`]: local asks that await a reply from the peer.

use std::sync::Arc;

use hashbrown::HashTable;

use super::wire_reply::PendingReply;
use crate::fibonacci_hash::hash;
use crate::refs::AskError;
use crate::sync::SpinLock;

/// The local asks that await a reply from the peer, by reply ID.
pub(in crate::remote) struct OutboundAsks(SpinLock<State>);

struct State {
    last_id: u64,
    slots: HashTable<(u64, Arc<dyn PendingReply>)>,
    /// The table size at which abandoned asks are removed. It is twice the size after the last
    /// sweep, so sweeping takes amortized constant time per ask.
    sweep_threshold: usize,
}

/// The minimum number of pending asks at which the table is scanned to remove abandoned ones.
const MIN_SWEEP_THRESHOLD: usize = 1_000;

impl OutboundAsks {
    /// Creates an empty table. IDs start from `random`, so that a reply meant for an earlier
    /// generation of this node does not match an ask of this one.
    pub(in crate::remote) const fn new(random: u64) -> Self {
        Self(SpinLock::new(State {
            // Halving leaves room for the IDs to grow without overflowing.
            last_id: random >> 1,
            slots: HashTable::new(),
            sweep_threshold: MIN_SWEEP_THRESHOLD,
        }))
    }

    /// Adds a pending reply and returns its ID.
    pub(in crate::remote) fn register(&self, slot: Arc<dyn PendingReply>) -> u64 {
        let mut state = self.0.lock();
        if state.slots.len() >= state.sweep_threshold {
            // Remove the asks whose callers no longer wait.
            state.slots.retain(|(_, slot)| slot.is_awaited());
            state.sweep_threshold = MIN_SWEEP_THRESHOLD.max(2 * state.slots.len());
        }

        state.last_id += 1;
        let reply_id = state.last_id;
        state
            .slots
            .insert_unique(hash(reply_id), (reply_id, slot), |(id, _)| hash(*id));

        reply_id
    }

    /// Records that the ask that awaits the reply `reply_id` has been sent to the peer.
    pub(in crate::remote) fn mark_sent(&self, reply_id: u64) {
        let state = self.0.lock();
        let entry = state
            .slots
            .find(hash(reply_id), |(id, _)| *id == reply_id)
            .cloned();
        drop(state);

        if let Some((_, slot)) = entry {
            slot.mark_sent();
        }
    }

    /// Removes and returns a pending reply. Any later response with this ID is ignored.
    pub(in crate::remote) fn remove(&self, reply_id: u64) -> Option<Arc<dyn PendingReply>> {
        let mut state = self.0.lock();
        let entry = state
            .slots
            .find_entry(hash(reply_id), |(id, _)| *id == reply_id);
        let ((_, slot), _) = entry.ok()?.remove();
        Some(slot)
    }

    /// Returns the number of pending asks.
    pub(in crate::remote) fn len(&self) -> usize {
        self.0.lock().slots.len()
    }

    /// Fails all pending asks with `error`, oldest first.
    pub(in crate::remote) fn fail_all(&self, error: &AskError) {
        let slots = std::mem::take(&mut self.0.lock().slots);
        let mut slots: Vec<_> = slots.into_iter().collect();
        slots.sort_unstable_by_key(|(id, _)| *id);

        for (_, slot) in slots {
            slot.fail(error.clone());
        }
    }
}
