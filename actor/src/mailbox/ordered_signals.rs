//! Signals that are ordered behind earlier messages but use no mailbox capacity.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::time::Instant;

use crate::failure::suppress_panic;
use crate::id::ActorId;
use crate::signal::Signal;

/// A flag that is set when a signal must no longer be delivered: a newer watch will report the same
/// termination, or the signal was meant for an instance that has stopped.
pub(crate) type SupersededFlag = Arc<AtomicBool>;

/// A signal that is delivered in order with the messages, unless it has been superseded.
#[derive(Debug)]
pub(crate) struct QueuedSignal<M> {
    pub(crate) payload: SignalPayload<M>,
    pub(crate) superseded: Option<SupersededFlag>,
}

#[derive(Debug)]
pub(crate) enum SignalPayload<M> {
    /// A child or a watched actor has terminated.
    Lifecycle(Box<Signal>),
    /// This child has been restarted. The signal itself is kept with the parent's children, so that
    /// further restarts can be merged into it.
    ChildRestarted(ActorId),
    /// The message that the actor supplied to `watch_with` or `after_queued`.
    Message(M),
    /// The timers that were due at this time may fire.
    TimersDue(Instant),
}

impl<M> QueuedSignal<M> {
    pub(crate) fn is_superseded(&self) -> bool {
        self.superseded
            .as_ref()
            .is_some_and(|superseded| superseded.load(Ordering::Acquire))
    }

    /// Drops the signal, catching a panic in the destructor of its message.
    #[cold]
    pub(crate) fn discard(self) {
        suppress_panic(move || drop(self));
    }
}

/// A signal and its position: the number of messages queued before it in each lane.
#[derive(Debug)]
struct Entry<M> {
    positions: Vec<u64>,
    signal: QueuedSignal<M>,
}

/// The queued signals of one mailbox, in order.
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
            "signal positions must not decrease, so that signals become due in order"
        );
        self.0.push_back(Entry { positions, signal });
    }

    /// Removes the oldest signal if all messages queued before it have left the
    /// mailbox.
    pub(super) fn pop_due(&mut self, total_removed: &[u64]) -> Option<QueuedSignal<M>> {
        if has_reached(total_removed, &self.0.front()?.positions) {
            self.next()
        } else {
            None
        }
    }

    /// Returns how many messages may be dequeued from a FIFO mailbox before the oldest termination
    /// signal must be delivered, or `usize::MAX` if there is no signal.
    pub(super) fn messages_before_next(&self, total_removed: u64) -> usize {
        self.0.front().map_or(usize::MAX, |entry| {
            (entry.positions[0] - total_removed) as usize
        })
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Removes the signals in order, even if earlier messages are still queued.
impl<M> Iterator for OrderedSignals<M> {
    type Item = QueuedSignal<M>;

    fn next(&mut self) -> Option<QueuedSignal<M>> {
        Some(self.0.pop_front()?.signal)
    }
}

/// Returns whether, in every priority lane, the message count in `counts` has reached a signal's
/// queue position in `positions`.
pub(super) fn has_reached(counts: &[u64], positions: &[u64]) -> bool {
    counts
        .iter()
        .zip(positions)
        .all(|(count, position)| count >= position)
}
