//! [`BulkheadCore`]: the bulkhead state machine. The caller supplies the time, locking and wakeups.
//!
//! A permit is free, in use or *granted*, which means reserved for a waiter that has not been
//! polled since. Two invariants hold after every operation: the permits in use plus those granted
//! do not exceed the limit, unless the limit was lowered or `force_acquire` was used; and no caller
//! is queued while a permit is free.

use std::time::Duration;

use super::config::{BulkheadConfig, QueueOrder};
use super::wait_queue::{Slot, Ticket, WaitQueue, WaiterStatus};

/// A permit that must be released explicitly to the `BulkheadCore` that issued it. It cannot be
/// cloned or constructed elsewhere, so it cannot be released twice.
#[must_use = "a permit that is not released is leaked"]
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(crate) struct RawPermit(());

/// The result of [`BulkheadCore::acquire_or_enqueue`].
#[must_use]
#[derive(Debug)]
pub(super) enum AcquireOutcome {
    /// The caller acquired a permit.
    Acquired(RawPermit),
    /// The caller was queued.
    Queued {
        ticket: Ticket,
        /// The time at which the wait times out.
        deadline: Duration,
        /// The slot of the waiter that this caller displaced, which must be woken.
        displaced: Option<Slot>,
    },
    /// No permit is free and the queue is full.
    Rejected,
}

/// The result of [`BulkheadCore::poll`]. Every variant except `Pending` consumes the ticket.
#[must_use]
#[derive(Debug)]
pub(super) enum PollOutcome {
    /// The waiter acquired a permit.
    Granted(RawPermit),
    /// The waiter is still queued.
    Pending(Ticket),
    /// The waiter's deadline has passed.
    TimedOut,
    /// A higher-priority caller displaced the waiter from the full queue.
    Displaced,
}

/// The state machine of a bulkhead. Times are measured from an origin that the caller chooses.
///
/// Every operation takes constant time except [`resize`](Self::resize) and `reconfigure`, which are
/// linear in the number of permits that they grant. Nothing is allocated unless callers are queued.
/// Memory is bounded by the peak number of queued and granted waiters.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(super) struct BulkheadCore {
    limit: usize,
    max_queued: usize,
    max_wait: Duration,
    order: QueueOrder,
    in_use: usize,
    granted: usize,
    pub(super) waiters: WaitQueue,
}

impl BulkheadCore {
    /// Creates a state machine with all permits free.
    pub(super) fn new(config: &BulkheadConfig) -> Self {
        Self {
            limit: config.max_concurrent,
            max_queued: config.max_queued,
            max_wait: config.max_wait.unwrap_or_default(),
            order: config.order,
            in_use: 0,
            granted: 0,
            waiters: WaitQueue::new(),
        }
    }

    pub(super) const fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the number of permits held by running calls.
    pub(super) const fn in_use(&self) -> usize {
        self.in_use
    }

    /// Returns the number of permits reserved for waiters that have not yet been polled to take
    /// them.
    pub(super) const fn granted(&self) -> usize {
        self.granted
    }

    pub(super) const fn queued(&self) -> usize {
        self.waiters.queued()
    }

    /// Acquires a permit if one is free. Takes no timestamp, so the caller need not read the clock.
    pub(super) fn try_acquire(&mut self) -> Option<RawPermit> {
        if !self.has_free_permit() {
            return None;
        }

        self.in_use += 1;
        self.assert_invariants();
        Some(RawPermit(()))
    }

    /// Acquires a permit even if none is free.
    pub(super) fn force_acquire(&mut self) -> RawPermit {
        self.in_use += 1;
        self.assert_invariants();
        RawPermit(())
    }

    /// Returns whether a caller with `priority` could be queued. If not, the caller can be rejected
    /// without reading the clock.
    pub(super) fn can_enqueue(&self, priority: u8) -> bool {
        self.waiters.queued() < self.max_queued || self.can_displace(priority)
    }

    /// Acquires a permit, queues the caller or rejects it.
    ///
    /// If the queue is full, a higher-priority caller displaces the newest waiter of the lowest
    /// priority, which has spent the least time waiting. Callers of equal priority never displace
    /// each other.
    pub(super) fn acquire_or_enqueue(&mut self, priority: u8, now: Duration) -> AcquireOutcome {
        if let Some(permit) = self.try_acquire() {
            return AcquireOutcome::Acquired(permit);
        }

        if !self.can_enqueue(priority) {
            return AcquireOutcome::Rejected;
        }

        let is_full = self.waiters.queued() >= self.max_queued;
        let displaced = if is_full {
            self.waiters.displace()
        } else {
            None
        };

        let queued_before = self.waiters.queued();
        let deadline = now.saturating_add(self.max_wait);
        let ticket = self.waiters.push(priority, deadline);

        assert!(
            queued_before < self.max_queued || displaced.is_some(),
            "cannot add a waiter to a full queue of {queued_before} without displacing one"
        );

        self.assert_invariants();
        AcquireOutcome::Queued {
            ticket,
            deadline,
            displaced,
        }
    }

    /// Checks the status of the waiter that holds `ticket`.
    ///
    /// A granted permit is returned even after the deadline. Otherwise the waiter times out when
    /// `now` reaches its deadline.
    pub(super) fn poll(&mut self, ticket: Ticket, now: Duration) -> PollOutcome {
        match self.waiters.status(&ticket) {
            WaiterStatus::Queued(deadline) if now < deadline => PollOutcome::Pending(ticket),
            WaiterStatus::Queued(_) => {
                self.waiters.remove(ticket);
                PollOutcome::TimedOut
            }
            WaiterStatus::Granted => {
                self.waiters.remove(ticket);
                self.granted -= 1;
                self.in_use += 1;
                self.assert_invariants();
                PollOutcome::Granted(RawPermit(()))
            }
            WaiterStatus::Displaced => PollOutcome::Displaced,
        }
    }

    /// Releases `permit`. Returns the slot of the waiter that is granted it, which must be woken.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "consuming the permit prevents releasing it twice"
    )]
    pub(super) fn release(&mut self, permit: RawPermit) -> Option<Slot> {
        let RawPermit(()) = permit;
        assert!(self.in_use > 0, "released a permit that was not acquired");

        self.in_use -= 1;
        let next = self.grant();
        self.assert_invariants();
        next
    }

    /// Removes a waiter and returns its status. If it had been granted a permit, also returns the
    /// slot of the waiter that receives the permit, which must be woken.
    pub(super) fn cancel_wait(&mut self, ticket: Ticket) -> (WaiterStatus, Option<Slot>) {
        let status = self.waiters.remove(ticket);
        let next = match status {
            WaiterStatus::Queued(_) | WaiterStatus::Displaced => None,
            WaiterStatus::Granted => {
                self.granted -= 1;
                self.grant()
            }
        };

        self.assert_invariants();
        (status, next)
    }

    /// Sets the concurrency limit and returns the slots of the waiters that were granted permits,
    /// which must be woken. Lowering the limit revokes no permits; it defers new grants.
    pub(super) fn resize(&mut self, max_concurrent: usize) -> Vec<Slot> {
        self.limit = max_concurrent;
        let woken = std::iter::from_fn(|| self.grant()).collect();
        self.assert_invariants();
        woken
    }

    /// Replaces the configuration, keeping all permits and waiters. Waiters keep their original
    /// deadlines, even if the queue is shortened. Returns the slots of the waiters that were
    /// granted permits, which must be woken.
    pub(super) fn reconfigure(&mut self, config: &BulkheadConfig) -> Vec<Slot> {
        self.max_queued = config.max_queued;
        self.max_wait = config.max_wait.unwrap_or_default();
        self.order = config.order;
        self.resize(config.max_concurrent)
    }

    fn grant(&mut self) -> Option<Slot> {
        if !self.has_free_permit() {
            return None;
        }

        let next = self.waiters.grant(self.order)?;
        self.granted += 1;
        assert!(
            self.allocated() <= self.limit,
            "granted permits must not exceed the limit of {}",
            self.limit
        );

        Some(next)
    }

    /// Returns whether a caller with `priority` can displace a waiter. If reconfiguration has
    /// removed the queue, the remaining waiters drain without being displaced.
    fn can_displace(&self, priority: u8) -> bool {
        self.max_queued > 0 && self.waiters.can_displace(priority)
    }

    const fn has_free_permit(&self) -> bool {
        self.allocated() < self.limit
    }

    const fn allocated(&self) -> usize {
        self.in_use + self.granted
    }

    fn assert_invariants(&self) {
        assert!(
            self.waiters.queued() == 0 || !self.has_free_permit(),
            "no permit may be free while {} callers are queued",
            self.waiters.queued()
        );
    }
}
