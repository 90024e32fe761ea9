//! The FIFO queue of senders that are waiting for mailbox capacity.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;

/// The waiting senders of one mailbox.
///
/// A freed slot is granted to the first waiting sender immediately. It counts as occupied until
/// that sender uses or releases it, so later senders cannot overtake.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    next_id: u64,
    waiting: BTreeMap<u64, Waker>,
    granted: BTreeSet<u64>,
}

impl Waiters {
    /// Adds a waiter to the back of the queue and returns its ID.
    pub(crate) fn enqueue(&mut self, waker: Waker) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.waiting.insert(id, waker);
        id
    }

    /// Grants a slot to the first waiter. The caller must wake it after releasing the lock.
    pub(crate) fn grant(&mut self) -> Option<Waker> {
        let (id, waker) = self.waiting.pop_first()?;
        self.granted.insert(id);
        Some(waker)
    }

    /// Returns whether waiter `id` has been granted a slot. If so, the caller now owns the slot.
    pub(crate) fn claim(&mut self, id: u64) -> bool {
        self.granted.remove(&id)
    }

    /// Swaps `waker` with the stored waker of waiter `id`, if that is still waiting.
    pub(crate) fn update_waker(&mut self, id: u64, waker: &mut Waker) {
        if let Some(slot) = self.waiting.get_mut(&id) {
            std::mem::swap(slot, waker);
        }
    }

    /// Removes waiter `id`. Returns whether it had been granted a slot, which the caller must free,
    /// and its waker, which must be dropped after the lock is released.
    pub(crate) fn remove(&mut self, id: u64) -> (bool, Option<Waker>) {
        let waker = self.waiting.remove(&id);
        (self.granted.remove(&id), waker)
    }

    /// Removes all waiters that have no slot. The caller must wake them after releasing the lock.
    pub(crate) fn take_all_wakers(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.waiting).into_values().collect()
    }

    /// Takes the wakers of all waiters that have no slot, but leaves the waiters in the queue. The
    /// caller must wake them after releasing the lock, so that they register again.
    pub(crate) fn detach_wakers(&mut self) -> Vec<Waker> {
        self.waiting
            .values_mut()
            .map(|waker| std::mem::replace(waker, Waker::noop().clone()))
            .collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.granted.is_empty()
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }
}
