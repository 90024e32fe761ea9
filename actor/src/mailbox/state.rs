//! What the lock guards, and the mailbox around it.

use std::sync::OnceLock;
use std::task::Waker;

use super::admission::{Admission, Wakers};
use super::custody::Custody;
use super::marks::Marks;
use super::queue::Queue;
use super::settings::{MailboxSettings, Overflow, Policy, Shape};
use crate::sync::Mutex;

/// A bounded queue of messages with one consumer.
pub(crate) struct Mailbox<M> {
    pub(super) state: Mutex<State<M>>,
    pub(super) shape: Option<Box<Shape<M>>>,
    /// The consumer is one task all its life, so that its waker is noted once, and woken by
    /// reference outside the lock: to clone and drop it for each message cost as much as the queue.
    pub(super) consumer: OnceLock<Waker>,
}

pub(super) struct State<M> {
    pub(super) queue: Queue<M>,
    pub(super) admission: Admission,
    pub(super) marks: Option<Box<Marks<M>>>,
}

impl<M> Mailbox<M> {
    pub(crate) fn new(policy: Policy<M>) -> Self {
        let Policy {
            capacity,
            overflow,
            one_by_one,
            shape,
        } = policy;
        let unbounded = capacity.is_none();
        let places = capacity.unwrap_or(MailboxSettings::<M>::DEFAULT_CAPACITY);
        let capacity = u32::try_from(places).unwrap_or(u32::MAX);
        let queue = match &shape {
            None => Queue::fifo(),
            Some(shape) => Queue::Lanes((shape.new_lanes)(
                &shape.weights,
                shape.bytes_max,
                shape.shed,
            )),
        };
        let takes_one = one_by_one
            || overflow == Overflow::DropOldest
            || shape.as_ref().is_some_and(|shape| shape.takes_one());
        let state = State {
            queue,
            admission: Admission {
                capacity,
                unbounded,
                reserved: 0,
                overflow,
                closed: false,
                asleep: false,
                takes_one,
                waiters: None,
            },
            marks: None,
        };
        Self {
            state: Mutex::new(state),
            shape,
            consumer: OnceLock::new(),
        }
    }

    /// How many messages wait, and how many may.
    pub(crate) fn fill(&self) -> (usize, usize) {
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
    pub(crate) fn progress(&self, custody: &Custody) -> (Option<u64>, usize) {
        // Where it takes many, both numbers change under the lock.
        let state = self.state.lock();
        let waiting = state.queue.len();
        let queued = match &state.queue {
            Queue::Fifo { left, .. } => Some(left + waiting as u64),
            Queue::Lanes(_) => None,
        };
        (queued, waiting + custody.held())
    }

    /// How full it is, from 0 to 1: in messages, or in bytes if that is more. An unbounded one is
    /// never full.
    pub(crate) fn fullness(&self) -> f64 {
        let state = self.state.lock();
        state.admission.fullness(state.queue.occupancy())
    }

    /// How many messages it has shed.
    pub(crate) fn shed(&self) -> u64 {
        match &self.state.lock().queue {
            Queue::Fifo { .. } => 0,
            Queue::Lanes(lanes) => lanes.index.shed(),
        }
    }

    /// Whether it takes no messages any more.
    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().admission.closed
    }
}

impl<M> State<M> {
    pub(super) fn has_room(&self) -> bool {
        self.admission.has_room(self.queue.occupancy())
    }

    /// Gives places that are free to those who wait for one; the wakers are for after the lock.
    pub(super) fn grant(&mut self) -> Wakers {
        match self.admission.waiters {
            None => Wakers::default(),
            Some(_) => self.admission.grant(self.queue.occupancy()),
        }
    }
}
