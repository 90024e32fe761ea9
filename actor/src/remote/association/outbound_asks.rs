//! [`OutboundAsks`]: who waits in this node for an answer from another one.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::reply::PendingReply;
use crate::refs::AskError;
use crate::sync::Mutex;

/// Who waits here for an answer from there, by the number under which it comes back.
pub(in crate::remote) struct OutboundAsks(Mutex<State>);

struct State {
    last_id: u64,
    slots: BTreeMap<u64, Arc<dyn PendingReply>>,
    /// How many there are when those are looked for that nobody waits for any more: twice as many
    /// as the last time, so that this costs each a constant time.
    sweep_threshold: usize,
}

/// After how many they are looked for first.
const MIN_SWEEP_THRESHOLD: usize = 1_000;

impl OutboundAsks {
    /// Numbers go on from a random one, so that an answer to an earlier life of this node is none
    /// to this one.
    pub(in crate::remote) const fn new(random: u64) -> Self {
        Self(Mutex::new(State {
            last_id: random >> 1,
            slots: BTreeMap::new(),
            sweep_threshold: MIN_SWEEP_THRESHOLD,
        }))
    }

    /// Gives an answer a number.
    pub(in crate::remote) fn register(&self, slot: Arc<dyn PendingReply>) -> u64 {
        let mut state = self.0.lock();
        if state.slots.len() >= state.sweep_threshold {
            // Who has given up is not told of an answer.
            state.slots.retain(|_, slot| slot.is_awaited());
            state.sweep_threshold = MIN_SWEEP_THRESHOLD.max(2 * state.slots.len());
        }
        state.last_id += 1;
        let reply_id = state.last_id;
        state.slots.insert(reply_id, slot);
        reply_id
    }

    /// The reply of that number leaves with its message.
    pub(in crate::remote) fn mark_sent(&self, reply_id: u64) {
        let slot = self.0.lock().slots.get(&reply_id).cloned();
        slot.inspect(|slot| slot.mark_sent());
    }

    /// Who waits for it, if somebody does; nothing comes for it any more.
    pub(in crate::remote) fn remove(&self, reply_id: u64) -> Option<Arc<dyn PendingReply>> {
        self.0.lock().slots.remove(&reply_id)
    }

    /// How many wait.
    #[cfg(test)]
    pub(in crate::remote) fn len(&self) -> usize {
        self.0.lock().slots.len()
    }

    /// Ends the wait of all.
    pub(in crate::remote) fn fail_all(&self, error: &AskError) {
        let slots = std::mem::take(&mut self.0.lock().slots);
        for slot in slots.into_values() {
            slot.fail(error.clone());
        }
    }
}
