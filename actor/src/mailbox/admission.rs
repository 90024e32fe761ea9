//! Capacity accounting and waiting senders: the mailbox state that is independent of the message
//! type, and therefore compiled only once.

use std::task::{Poll, Waker};

use super::lanes::LaneIndex;
use super::post::{Refusal, Ticket};
use super::settings::Overflow;
use super::waiters::Waiters;

/// Decides which senders may queue a message. Guarded by the mailbox's lock.
pub(super) struct Admission {
    /// How many may be queued; in an unbounded mailbox, how many before senders have to yield.
    pub(super) capacity: u32,
    pub(super) unbounded: bool,
    /// Places granted to senders that have not used them yet.
    pub(super) reserved: u32,
    pub(super) overflow: Overflow,
    pub(super) closed: bool,
    /// Whether the consumer sleeps, so that a push has to wake it.
    pub(super) asleep: bool,
    pub(super) takes_one: bool,
    pub(super) waiters: Option<Box<Waiters>>,
}

/// How much a queue holds.
#[derive(Clone, Copy)]
pub(super) enum Occupancy<'a> {
    Fifo(usize),
    Lanes(&'a LaneIndex),
}

/// Senders to wake once the mailbox's lock is released.
#[derive(Default)]
#[must_use]
pub(super) struct Wakers(Option<Vec<Waker>>);

impl Wakers {
    #[inline]
    pub(super) fn wake(self) {
        #[inline(never)]
        fn wake_all(wakers: Vec<Waker>) {
            wakers.into_iter().for_each(Waker::wake);
        }

        if let Some(wakers) = self.0 {
            wake_all(wakers);
        }
    }
}

impl Admission {
    pub(super) fn has_room(&self, queue: Occupancy<'_>) -> bool {
        let reserved = self.reserved as usize;
        let (queued, bytes_left) = match queue {
            Occupancy::Fifo(len) => (len, true),
            Occupancy::Lanes(lanes) => (lanes.len(), lanes.has_bytes_left(reserved)),
        };
        bytes_left && (self.unbounded || queued + reserved < self.capacity as usize)
    }

    pub(super) fn fullness(&self, queue: Occupancy<'_>) -> f64 {
        let (queued, bytes) = match queue {
            Occupancy::Fifo(len) => (len, 0.0),
            Occupancy::Lanes(lanes) => (lanes.len(), lanes.fullness()),
        };
        let messages = match self.unbounded {
            true => 0.0,
            false => queued as f64 / f64::from(self.capacity),
        };
        messages.max(bytes).min(1.0)
    }

    /// Reserves free capacity for waiting senders, in order.
    pub(super) fn grant(&mut self, queue: Occupancy<'_>) -> Wakers {
        let mut wakers = Vec::new();
        while self
            .waiters
            .as_ref()
            .is_some_and(|waiters| waiters.has_waiting())
            && self.has_room(queue)
        {
            let waker = self.waiters.as_mut().and_then(|waiters| waiters.grant());
            self.reserved += 1;
            wakers.extend(waker);
        }
        Wakers(Some(wakers))
    }

    /// Rejects all further messages, and returns the senders that were waiting.
    pub(super) fn close(&mut self) -> Wakers {
        self.closed = true;
        Wakers(self.waiters.as_mut().map(|waiters| waiters.dismiss()))
    }

    /// Asks for a place; whatever waker is in `waker` afterwards, or comes back, is to be dropped
    /// after the lock.
    pub(super) fn poll_reserve(
        &mut self,
        queue: Occupancy<'_>,
        ticket: &mut Ticket,
        waker: &mut Waker,
    ) -> (Poll<Result<(), Refusal>>, Option<Waker>) {
        if self.closed {
            let left = self.give_up(ticket);
            return (Poll::Ready(Err(Refusal::Stopped)), left);
        }
        let poll = match *ticket {
            Ticket::Granted => Poll::Ready(Ok(())),
            Ticket::Idle | Ticket::Patient => self.reserve(queue, ticket, waker),
            Ticket::Waiting(number) => {
                let waiters = self.waiters.get_or_insert_with(Box::default);
                if waiters.claim(number) {
                    *ticket = Ticket::Granted;
                    self.forget_empty_line();
                    Poll::Ready(Ok(()))
                } else {
                    waiters.update(number, waker);
                    Poll::Pending
                }
            }
        };
        (poll, None)
    }

    fn reserve(
        &mut self,
        queue: Occupancy<'_>,
        ticket: &mut Ticket,
        waker: &mut Waker,
    ) -> Poll<Result<(), Refusal>> {
        let is_patient = *ticket == Ticket::Patient;
        match self.overflow {
            Overflow::DropOldest if !is_patient => Poll::Ready(Ok(())),
            _ if self.has_room(queue) => {
                self.reserved += 1;
                *ticket = Ticket::Granted;
                Poll::Ready(Ok(()))
            }
            Overflow::Reject if !is_patient => Poll::Ready(Err(Refusal::Full { may_wait: false })),
            Overflow::DropNewest if !is_patient => Poll::Ready(Err(Refusal::Overflow)),
            _ => self.join_line(ticket, waker),
        }
    }

    /// Takes the waker, and leaves one that is nobody's.
    fn join_line(&mut self, ticket: &mut Ticket, waker: &mut Waker) -> Poll<Result<(), Refusal>> {
        let waker = std::mem::replace(waker, Waker::noop().clone());
        let waiters = self.waiters.get_or_insert_with(Box::default);
        *ticket = Ticket::Waiting(waiters.join(waker));
        Poll::Pending
    }

    /// Ends a claim. The place it held is free afterwards; it is not passed on here. The waker is
    /// to be dropped after the lock.
    pub(super) fn give_up(&mut self, ticket: &mut Ticket) -> Option<Waker> {
        let (held, waker) = match (std::mem::take(ticket), &mut self.waiters) {
            (Ticket::Waiting(number), Some(waiters)) => waiters.leave(number),
            (ticket, _) => (ticket == Ticket::Granted, None),
        };
        if held {
            debug_assert!(self.reserved > 0, "a place that is given back was reserved");
            self.reserved -= 1;
        }
        self.forget_empty_line();
        waker
    }

    /// Whether to wake the consumer, after the lock, for what has come in.
    #[inline]
    pub(super) fn wake_up(&mut self) -> bool {
        std::mem::take(&mut self.asleep)
    }

    /// Frees the memory of the line when nobody stands in it.
    fn forget_empty_line(&mut self) {
        if self
            .waiters
            .as_ref()
            .is_some_and(|waiters| waiters.is_empty())
        {
            self.waiters = None;
        }
    }
}
