//! Senders that wait for room: woken in order, only as many as there is room for.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;

/// The waiting senders of one mailbox.
///
/// A place that becomes free while somebody waits is granted to the first of them at once: it
/// counts as taken until that sender uses or releases it, so nobody can overtake.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    next_id: u64,
    waiting: BTreeMap<u64, Waker>,
    granted: BTreeSet<u64>,
}

impl Waiters {
    /// Joins the end of the line.
    pub(crate) fn enqueue(&mut self, waker: Waker) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.waiting.insert(id, waker);
        id
    }

    /// Gives a free place to the first in line, who is to be woken after the lock.
    pub(crate) fn grant(&mut self) -> Option<Waker> {
        let (id, waker) = self.waiting.pop_first()?;
        self.granted.insert(id);
        Some(waker)
    }

    /// Whether `number` was granted its place, which it then holds itself.
    pub(crate) fn claim(&mut self, id: u64) -> bool {
        self.granted.remove(&id)
    }

    /// Keeps the waker of a sender that is still in line up to date, in exchange for the last one.
    pub(crate) fn update_waker(&mut self, id: u64, waker: &mut Waker) {
        if let Some(slot) = self.waiting.get_mut(&id) {
            std::mem::swap(slot, waker);
        }
    }

    /// Leaves the line: whether a place had been granted meanwhile, which is now free, and the
    /// waker, to be dropped after the lock.
    pub(crate) fn remove(&mut self, id: u64) -> (bool, Option<Waker>) {
        let waker = self.waiting.remove(&id);
        (self.granted.remove(&id), waker)
    }

    /// Empties the line for good; everyone in it is to be woken after the lock.
    pub(crate) fn take_all_wakers(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.waiting).into_values().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.granted.is_empty()
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }
}
