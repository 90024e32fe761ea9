//! Notices that keep their place behind the messages queued before them, without taking one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::failure::quietly;
use crate::signal::Terminated;

/// Whether another notice tells the same later.
pub(crate) type Replaced = Arc<AtomicBool>;

/// Something the mailbox's owner is told in its turn, unless that is replaced.
#[derive(Debug)]
pub(crate) struct Notice<M> {
    pub(crate) news: News<M>,
    pub(crate) replaced: Replaced,
}

#[derive(Debug)]
pub(crate) enum News<M> {
    /// A watched actor has ended.
    Terminated(Terminated),
    /// A watched actor has ended, and the watcher chose this message to be told so.
    Message(M),
}

impl<M> Notice<M> {
    pub(crate) fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Acquire)
    }

    /// Drops the notice, catching a panic in the destructor of its message.
    #[cold]
    pub(crate) fn discard(self) {
        quietly(move || drop(self));
    }
}

/// Where a notice stands: how many messages of each lane had been queued before it.
#[derive(Debug)]
struct Mark<M> {
    queued: Vec<u64>,
    notice: Notice<M>,
}

/// The notices of one mailbox, in order.
#[derive(Debug)]
pub(super) struct Marks<M>(VecDeque<Mark<M>>);

impl<M> Marks<M> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(super) fn place(&mut self, queued: Vec<u64>, notice: Notice<M>) {
        debug_assert!(
            self.0
                .back()
                .is_none_or(|last| has_reached(&queued, &last.queued)),
            "counts only grow, so the first mark is always due first"
        );
        self.0.push_back(Mark { queued, notice });
    }

    /// The first notice, when all that was queued before it has left the queue.
    pub(super) fn due(&mut self, left: &[u64]) -> Option<Notice<M>> {
        if has_reached(left, &self.0.front()?.queued) {
            self.next()
        } else {
            None
        }
    }

    /// How many messages of a single lane may be taken before the first notice is due.
    pub(super) fn allowance(&self, left: u64) -> usize {
        self.0
            .front()
            .map_or(usize::MAX, |mark| (mark.queued[0] - left) as usize)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Removes notices in order, whether or not they are due.
impl<M> Iterator for Marks<M> {
    type Item = Notice<M>;

    fn next(&mut self) -> Option<Notice<M>> {
        Some(self.0.pop_front()?.notice)
    }
}

/// Returns whether the count of every lane has reached its mark.
fn has_reached(counts: &[u64], marks: &[u64]) -> bool {
    counts.iter().zip(marks).all(|(count, mark)| count >= mark)
}
