//! Capacity accounting and waiting senders: the mailbox state that is independent of the message
//! type, and therefore compiled only once.

use std::task::{Poll, Waker};

use super::config::Overflow;
use super::lanes::LaneIndex;
use super::sender::{RefusalReason, Reservation};
use super::waiters::Waiters;

/// The state that decides which senders may queue a message. Guarded by the mailbox's lock.
pub(super) struct Admission {
    /// The maximum number of queued messages. In an unbounded mailbox, the queue length at which
    /// senders leave the fast path and may have to yield.
    pub(super) capacity: u32,
    pub(super) unbounded: bool,
    /// The number of mailbox slots that are reserved for senders but do not hold a message yet.
    pub(super) reserved: u32,
    pub(super) overflow: Overflow,
    pub(super) gate: Gate,
    /// Whether the consumer is parked, in which case a push must wake it.
    pub(super) consumer_parked: bool,
    pub(super) batching_disabled: bool,
    pub(super) waiters: Option<Box<Waiters>>,
}

/// The senders whose messages a mailbox accepts. That of an actor only ever changes toward
/// `Closed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gate {
    Open,
    /// The actor is stopping. Only *insiders*, which help to finish its work, can still send.
    Draining,
    Closed,
}

/// Tells whether the current sender is an insider. It is called under the mailbox's lock, and only
/// while the mailbox is draining.
pub(crate) type IsInsider<'a> = &'a dyn Fn() -> bool;

impl Gate {
    pub(super) fn admits(self, is_insider: IsInsider<'_>) -> bool {
        match self {
            Self::Open => true,
            Self::Draining => is_insider(),
            Self::Closed => false,
        }
    }
}

/// A view of how full a mailbox's queue is, for capacity checks that do not depend on the message
/// type.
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
        let (queued, by_bytes) = match queue {
            Occupancy::Fifo(len) => (len, 0.0),
            Occupancy::Lanes(lanes) => (lanes.len(), lanes.utilization()),
        };
        let by_count = if self.unbounded {
            0.0
        } else {
            queued as f64 / f64::from(self.capacity)
        };

        by_count.max(by_bytes).min(1.0)
    }

    /// Reserves free capacity for waiting senders, in order.
    pub(super) fn grant(&mut self, queue: Occupancy<'_>) -> Wakers {
        let mut wakers = Vec::new();
        while self.has_waiting_sender() && self.has_capacity(queue) {
            let waker = self.waiters.as_mut().and_then(|waiters| waiters.grant());
            self.reserved += 1;
            wakers.extend(waker);
        }

        Wakers(Some(wakers))
    }

    fn has_waiting_sender(&self) -> bool {
        self.waiters.as_deref().is_some_and(Waiters::has_waiting)
    }

    /// Rejects all further messages, and returns the wakers of the waiting senders.
    pub(super) fn close(&mut self) -> Wakers {
        self.gate = Gate::Closed;
        Wakers(self.waiters.as_deref_mut().map(Waiters::take_all_wakers))
    }

    /// Rejects further messages from outsiders, and returns the wakers of the waiting senders. They
    /// keep their places, and the outsiders among them leave when they are polled.
    pub(super) fn start_draining(&mut self) -> Wakers {
        if self.gate == Gate::Open {
            self.gate = Gate::Draining;
        }
        Wakers(self.waiters.as_deref_mut().map(Waiters::detach_wakers))
    }

    /// Tries to reserve mailbox capacity for one message. The waker that is left in `waker` must be
    /// dropped after the mailbox's lock is released. A sender that the gate refuses keeps its
    /// `reservation`, which the caller must release.
    pub(super) fn poll_reserve(
        &mut self,
        queue: Occupancy<'_>,
        reservation: &mut Reservation,
        waker: &mut Waker,
        is_insider: IsInsider<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        if !self.gate.admits(is_insider) {
            return Poll::Ready(Err(RefusalReason::Stopped));
        }

        match *reservation {
            Reservation::Granted => Poll::Ready(Ok(())),
            Reservation::Idle | Reservation::AlwaysWait => match self.reserve(queue, reservation) {
                Poll::Pending => self.enqueue_waiter(reservation, waker),
                ready @ Poll::Ready(_) => ready,
            },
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
        }
    }

    /// Applies the overflow policy to a sender that has passed the gate and is not waiting yet. Is
    /// pending if it must wait.
    #[inline]
    pub(super) fn reserve(
        &mut self,
        queue: Occupancy<'_>,
        reservation: &mut Reservation,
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
            _ => Poll::Pending,
        }
    }

    /// Adds the sender to the wait queue. Takes `waker` and leaves a no-op waker in its place.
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

    /// Cancels a reservation and frees its slot, without granting the slot to another sender. The
    /// returned waker must be dropped after the lock is released.
    pub(super) fn cancel_reservation(&mut self, reservation: &mut Reservation) -> Option<Waker> {
        let (was_granted, waker) = match (std::mem::take(reservation), &mut self.waiters) {
            (Reservation::Waiting(waiter_id), Some(waiters)) => waiters.remove(waiter_id),
            (reservation, _) => (reservation == Reservation::Granted, None),
        };

        if was_granted {
            debug_assert!(self.reserved > 0, "a released slot must have been reserved");
            self.reserved -= 1;
        }

        self.drop_waiters_if_empty();
        waker
    }

    /// Marks the consumer as no longer parked, and returns whether it was. If so, the caller must
    /// wake it after releasing the lock.
    #[inline]
    pub(super) fn take_consumer_parked(&mut self) -> bool {
        std::mem::take(&mut self.consumer_parked)
    }

    fn drop_waiters_if_empty(&mut self) {
        if self.waiters.as_deref().is_some_and(Waiters::is_empty) {
            self.waiters = None;
        }
    }
}
