//! What the lock guards, and the mailbox around it.

use std::sync::OnceLock;
use std::task::Waker;

use super::admission::{Admission, Wakers};
use super::config::{Classifier, MailboxConfig, MailboxPolicy, Overflow};
use super::dequeued::DequeuedCount;
use super::queue::Queue;
use super::signals::OrderedSignals;
use crate::sync::Mutex;

/// A bounded queue of messages with one consumer.
pub(crate) struct Mailbox<M> {
    pub(super) state: Mutex<State<M>>,
    pub(super) classifier: Option<Box<Classifier<M>>>,
    /// The consumer is one task all its life, so that its waker is noted once, and woken by
    /// reference outside the lock: to clone and drop it for each message cost as much as the queue.
    pub(super) consumer: OnceLock<Waker>,
}

pub(super) struct State<M> {
    pub(super) queue: Queue<M>,
    pub(super) admission: Admission,
    pub(super) signals: Option<Box<OrderedSignals<M>>>,
}

impl<M> Mailbox<M> {
    pub(crate) fn new(policy: MailboxPolicy<M>) -> Self {
        let MailboxPolicy {
            capacity,
            overflow,
            batching_disabled: one_by_one,
            classifier: shape,
        } = policy;
        let unbounded = capacity.is_none();
        let slots = capacity.unwrap_or(MailboxConfig::<M>::DEFAULT_CAPACITY);
        let capacity = u32::try_from(slots).unwrap_or(u32::MAX);
        let queue = match &shape {
            None => Queue::fifo(),
            Some(classifier) => Queue::Lanes((classifier.new_lanes)(
                &classifier.weights,
                classifier.max_bytes,
                classifier.shed,
            )),
        };
        let batching_disabled = one_by_one
            || overflow == Overflow::DropOldest
            || shape
                .as_ref()
                .is_some_and(|classifier| classifier.disables_batching());
        let state = State {
            queue,
            admission: Admission {
                capacity,
                unbounded,
                reserved: 0,
                overflow,
                closed: false,
                consumer_parked: false,
                batching_disabled,
                waiters: None,
            },
            signals: None,
        };
        Self {
            state: Mutex::new(state),
            classifier: shape,
            consumer: OnceLock::new(),
        }
    }

    /// How many messages wait, and how many may.
    pub(crate) fn len_and_capacity(&self) -> (usize, usize) {
        let state = self.state.lock();
        let capacity = if state.admission.unbounded {
            usize::MAX
        } else {
            state.admission.capacity as usize
        };
        (state.queue.len(), capacity)
    }

    /// How many messages were ever queued, where they leave in that order, and how many of those
    /// wait, with those in the custody of the consumer.
    pub(crate) fn progress(&self, dequeued: &DequeuedCount) -> (Option<u64>, usize) {
        // Where it takes many, both numbers change under the lock.
        let state = self.state.lock();
        let len = state.queue.len();
        let total_enqueued = match &state.queue {
            Queue::Fifo {
                total_removed: left,
                ..
            } => Some(left + len as u64),
            Queue::Lanes(_) => None,
        };
        (total_enqueued, len + dequeued.get())
    }

    /// How full it is, from 0 to 1: in messages, or in bytes if that is more. An unbounded one is
    /// never full.
    pub(crate) fn utilization(&self) -> f64 {
        let state = self.state.lock();
        state.admission.utilization(state.queue.occupancy())
    }

    /// How many messages it has shed.
    pub(crate) fn shed_count(&self) -> u64 {
        match &self.state.lock().queue {
            Queue::Fifo { .. } => 0,
            Queue::Lanes(lanes) => lanes.index.shed_count(),
        }
    }

    /// Whether it takes no messages any more.
    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().admission.closed
    }
}

impl<M> State<M> {
    pub(super) fn has_capacity(&self) -> bool {
        self.admission.has_capacity(self.queue.occupancy())
    }

    /// Gives places that are free to those who wait for one; the wakers are for after the lock.
    pub(super) fn grant(&mut self) -> Wakers {
        match self.admission.waiters {
            None => Wakers::default(),
            Some(_) => self.admission.grant(self.queue.occupancy()),
        }
    }
}
