//! [`Machine`]: what a bulkhead decides, without a clock, a lock or a waker.
//!
//! A place is free, in use, or granted: promised to a waiter that has not come for it yet. Two
//! rules hold after every step. Places in use and granted never exceed the limit, unless the limit
//! was lowered meanwhile; and nobody waits while a place is free.

use std::time::Duration;

use super::config::{BulkheadConfig, QueueOrder};
use super::wait_queue::{Slot, Ticket, WaitQueue, WaiterStatus};

/// The right to one place. Only a machine makes one, it can't be copied, and the machine that made
/// it takes it back: no place is left twice.
#[must_use = "a place that is not left is lost"]
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(crate) struct RawPermit(());

/// The answer to a caller that comes.
#[must_use]
#[derive(Debug)]
pub(super) enum AcquireOutcome {
    /// It has a place.
    Acquired(RawPermit),
    /// It waits.
    Queued {
        ticket: Ticket,
        /// When its time is up.
        deadline: Duration,
        /// The waiter that was rejected in its favour, and must be told.
        displaced: Option<Slot>,
    },
    /// All places are taken, and the queue has no room for it.
    Rejected,
}

/// The answer to a waiter that asks.
#[must_use]
#[derive(Debug)]
pub(super) enum PollOutcome {
    /// It has a place. The ticket is used up.
    Granted(RawPermit),
    /// It goes on waiting.
    Pending(Ticket),
    /// Its time was up. The ticket is used up.
    TimedOut,
    /// A caller of a higher priority took its place in the full queue. The ticket is used up.
    Displaced,
}

/// The state of a bulkhead. Times are since an origin that the driver chooses.
///
/// Every step takes constant time but [`resize`](Self::resize), which takes a step for each waiter
/// that it serves. Nothing is allocated while nobody queues. Memory is bounded by the most that
/// waited at one time and were granted places at one time.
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
    /// A machine with all places free.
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

    /// Places taken by calls that run.
    pub(super) const fn in_use(&self) -> usize {
        self.in_use
    }

    /// Places promised to waiters that have not come for them yet.
    pub(super) const fn granted(&self) -> usize {
        self.granted
    }

    pub(super) const fn queued(&self) -> usize {
        self.waiters.queued()
    }

    /// Takes a place if one is free. Needs no time, so that a driver need not read its clock.
    pub(super) fn try_acquire(&mut self) -> Option<RawPermit> {
        if !self.has_free_permit() {
            return None;
        }
        self.in_use += 1;
        self.assert_invariants();
        Some(RawPermit(()))
    }

    /// Whether a caller of this priority could wait. Where it could not, [`enter`](Self::enter)
    /// has no use for the time.
    pub(super) fn can_enqueue(&self, priority: u8) -> bool {
        self.waiters.queued() < self.max_queued || self.can_displace(priority)
    }

    /// Takes a place, or a place in the queue, or is rejected.
    ///
    /// A full queue makes room for a caller of a higher class: the newest waiter of the lowest
    /// class is rejected, as it has lost the least by waiting. Callers of one class never displace
    /// each other.
    pub(super) fn acquire_or_enqueue(&mut self, priority: u8, now: Duration) -> AcquireOutcome {
        if let Some(permit) = self.try_acquire() {
            return AcquireOutcome::Acquired(permit);
        }
        if !self.can_enqueue(priority) {
            return AcquireOutcome::Rejected;
        }
        let full = self.waiters.queued() >= self.max_queued;
        let displaced = if full { self.waiters.displace() } else { None };
        let queued_before = self.waiters.queued();
        let deadline = now.saturating_add(self.max_wait);
        let ticket = self.waiters.push(priority, deadline);
        assert!(
            queued_before < self.max_queued || displaced.is_some(),
            "a waiter was let into a full queue of {queued_before}"
        );
        self.assert_invariants();
        AcquireOutcome::Queued {
            ticket,
            deadline,
            displaced,
        }
    }

    /// Says whether it is the waiter's turn.
    ///
    /// A place that was granted is had, however late the waiter comes for it. Otherwise its time is
    /// up at `until` and not only after it.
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

    /// Frees a place. Returns the waiter that has been granted it, to be woken.
    #[expect(clippy::needless_pass_by_value, reason = "a place is left once")]
    pub(super) fn release(&mut self, permit: RawPermit) -> Option<Slot> {
        let RawPermit(()) = permit;
        assert!(self.in_use > 0, "a place was left that nobody had");
        self.in_use -= 1;
        let next = self.grant();
        self.assert_invariants();
        next
    }

    /// Forgets a waiter, and says what had become of it. A place that it had been granted passes on
    /// to the next, which is returned, to be woken.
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

    /// Sets the number of places. New ones go to waiters, which are returned, to be woken. Where
    /// there are fewer, nobody is turned out: places are not given again until enough were left.
    pub(super) fn resize(&mut self, max_concurrent: usize) -> Vec<Slot> {
        self.limit = max_concurrent;
        let woken = std::iter::from_fn(|| self.grant()).collect();
        self.assert_invariants();
        woken
    }

    /// Takes on other settings and keeps everybody that is in or waits. Those that wait do so as
    /// long as they were told at first; a shorter queue turns nobody out.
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
            "granted more than {} places",
            self.limit
        );
        Some(next)
    }

    /// Nobody is displaced where there is no queue: settings changed, and the queue runs out.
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
            "{} wait while a place is free",
            self.waiters.queued()
        );
    }
}
