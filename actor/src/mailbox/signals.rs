//! Notices that keep their place behind the messages queued before them, without taking one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::failure::suppress_panic;
use crate::signal::Terminated;

/// Whether another notice tells the same later.
pub(crate) type SupersededFlag = Arc<AtomicBool>;

/// Something the mailbox's owner is told in its turn, unless that is replaced.
#[derive(Debug)]
pub(crate) struct QueuedSignal<M> {
    pub(crate) payload: SignalPayload<M>,
    pub(crate) superseded: SupersededFlag,
}

#[derive(Debug)]
pub(crate) enum SignalPayload<M> {
    /// A watched actor has ended.
    Terminated(Terminated),
    /// A watched actor has ended, and the watcher chose this message to be told so.
    Message(M),
}

impl<M> QueuedSignal<M> {
    pub(crate) fn is_superseded(&self) -> bool {
        self.superseded.load(Ordering::Acquire)
    }

    /// Drops the notice, catching a panic in the destructor of its message.
    #[cold]
    pub(crate) fn discard(self) {
        suppress_panic(move || drop(self));
    }
}

/// Where a notice stands: how many messages of each lane had been queued before it.
#[derive(Debug)]
struct Entry<M> {
    positions: Vec<u64>,
    signal: QueuedSignal<M>,
}

/// The notices of one mailbox, in order.
#[derive(Debug)]
pub(super) struct OrderedSignals<M>(VecDeque<Entry<M>>);

impl<M> OrderedSignals<M> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(super) fn push(&mut self, positions: Vec<u64>, signal: QueuedSignal<M>) {
        debug_assert!(
            self.0
                .back()
                .is_none_or(|last| has_reached(&positions, &last.positions)),
            "counts only grow, so the first mark is always due first"
        );
        self.0.push_back(Entry { positions, signal });
    }

    /// The first notice, when all that was queued before it has left the queue.
    pub(super) fn pop_due(&mut self, total_removed: &[u64]) -> Option<QueuedSignal<M>> {
        if has_reached(total_removed, &self.0.front()?.positions) {
            self.next()
        } else {
            None
        }
    }

    /// How many messages of a single lane may be taken before the first notice is due.
    pub(super) fn messages_before_next(&self, total_removed: u64) -> usize {
        self.0.front().map_or(usize::MAX, |entry| {
            (entry.positions[0] - total_removed) as usize
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Removes notices in order, whether or not they are due.
impl<M> Iterator for OrderedSignals<M> {
    type Item = QueuedSignal<M>;

    fn next(&mut self) -> Option<QueuedSignal<M>> {
        Some(self.0.pop_front()?.signal)
    }
}

/// Returns whether the count of every lane has reached its mark.
fn has_reached(counts: &[u64], positions: &[u64]) -> bool {
    counts
        .iter()
        .zip(positions)
        .all(|(count, position)| count >= position)
}
