//! Capacity accounting and waiting senders: the mailbox state that is independent of the message
//! type, and therefore compiled only once.

use std::task::{Poll, Waker};

use super::config::Overflow;
use super::lanes::LaneIndex;
use super::sender::{RefusalReason, Reservation};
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
    pub(super) consumer_parked: bool,
    pub(super) batching_disabled: bool,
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
    pub(super) fn has_capacity(&self, queue: Occupancy<'_>) -> bool {
        let reserved = self.reserved as usize;
        let (queued, has_byte_capacity) = match queue {
            Occupancy::Fifo(len) => (len, true),
            Occupancy::Lanes(lanes) => (lanes.len(), lanes.has_byte_capacity(reserved)),
        };
        has_byte_capacity && (self.unbounded || queued + reserved < self.capacity as usize)
    }

    pub(super) fn utilization(&self, queue: Occupancy<'_>) -> f64 {
        let (queued, bytes) = match queue {
            Occupancy::Fifo(len) => (len, 0.0),
            Occupancy::Lanes(lanes) => (lanes.len(), lanes.utilization()),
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
            && self.has_capacity(queue)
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
        Wakers(
            self.waiters
                .as_mut()
                .map(|waiters| waiters.take_all_wakers()),
        )
    }

    /// Asks for a place; whatever waker is in `waker` afterwards, or comes back, is to be dropped
    /// after the lock.
    pub(super) fn poll_reserve(
        &mut self,
        queue: Occupancy<'_>,
        reservation: &mut Reservation,
        waker: &mut Waker,
    ) -> (Poll<Result<(), RefusalReason>>, Option<Waker>) {
        if self.closed {
            let old_waker = self.cancel_reservation(reservation);
            return (Poll::Ready(Err(RefusalReason::Stopped)), old_waker);
        }
        let poll = match *reservation {
            Reservation::Granted => Poll::Ready(Ok(())),
            Reservation::Idle | Reservation::AlwaysWait => self.reserve(queue, reservation, waker),
            Reservation::Waiting(waiter_id) => {
                let waiters = self.waiters.get_or_insert_with(Box::default);
                if waiters.claim(waiter_id) {
                    *reservation = Reservation::Granted;
                    self.drop_waiters_if_empty();
                    Poll::Ready(Ok(()))
                } else {
                    waiters.update_waker(waiter_id, waker);
                    Poll::Pending
                }
            }
        };
        (poll, None)
    }

    fn reserve(
        &mut self,
        queue: Occupancy<'_>,
        reservation: &mut Reservation,
        waker: &mut Waker,
    ) -> Poll<Result<(), RefusalReason>> {
        let always_wait = *reservation == Reservation::AlwaysWait;
        match self.overflow {
            Overflow::DropOldest if !always_wait => Poll::Ready(Ok(())),
            _ if self.has_capacity(queue) => {
                self.reserved += 1;
                *reservation = Reservation::Granted;
                Poll::Ready(Ok(()))
            }
            Overflow::Reject if !always_wait => {
                Poll::Ready(Err(RefusalReason::Full { may_wait: false }))
            }
            Overflow::DropNewest if !always_wait => Poll::Ready(Err(RefusalReason::Overflow)),
            _ => self.enqueue_waiter(reservation, waker),
        }
    }

    /// Takes the waker, and leaves one that is nobody's.
    fn enqueue_waiter(
        &mut self,
        reservation: &mut Reservation,
        waker: &mut Waker,
    ) -> Poll<Result<(), RefusalReason>> {
        let waker = std::mem::replace(waker, Waker::noop().clone());
        let waiters = self.waiters.get_or_insert_with(Box::default);
        *reservation = Reservation::Waiting(waiters.enqueue(waker));
        Poll::Pending
    }

    /// Ends a claim. The place it held is free afterwards; it is not passed on here. The waker is
    /// to be dropped after the lock.
    pub(super) fn cancel_reservation(&mut self, reservation: &mut Reservation) -> Option<Waker> {
        let (was_granted, waker) = match (std::mem::take(reservation), &mut self.waiters) {
            (Reservation::Waiting(waiter_id), Some(waiters)) => waiters.remove(waiter_id),
            (reservation, _) => (reservation == Reservation::Granted, None),
        };
        if was_granted {
            debug_assert!(self.reserved > 0, "a place that is given back was reserved");
            self.reserved -= 1;
        }
        self.drop_waiters_if_empty();
        waker
    }

    /// Whether to wake the consumer, after the lock, for what has come in.
    #[inline]
    pub(super) fn take_consumer_parked(&mut self) -> bool {
        std::mem::take(&mut self.consumer_parked)
    }

    /// Frees the memory of the line when nobody stands in it.
    fn drop_waiters_if_empty(&mut self) {
        if self
            .waiters
            .as_ref()
            .is_some_and(|waiters| waiters.is_empty())
        {
            self.waiters = None;
        }
    }
}
