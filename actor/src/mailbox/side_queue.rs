//! [`SideQueue`]: lets senders that must not wait get past a contended lock.
//!
//! # Design
//!
//! If the thread that holds a mailbox's lock is preempted, a sender waits for milliseconds. The
//! first sender that this happens to opens a lock-free queue beside the lock. One for every mailbox
//! would multiply the cost of a tell and the size of an actor.
//!
//! All free capacity is then reserved for the side queue, in the form of permits, so the capacity
//! stays exact and the fast path under the lock is off. Whoever locks the mailbox first moves the
//! side queue's messages into it, which keeps each sender's order, and turns the capacity that it
//! has freed into permits before it unlocks.
//!
//! The side queue closes after a series of sends in which no two senders have used it at once, and
//! none was refused.

use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};

use super::config::{MessageAttrs, Overflow};
use super::envelope::Envelope;
use super::state::{LockPurpose, State};
use crate::sync::{AtomicBool, AtomicI64, AtomicU32, SegQueue, back_off};

/// After this many sends without contention, the side queue closes. They take about a millisecond
/// longer than on the fast path, which is as long as one wait for a preempted thread.
pub(super) const MAX_UNCONTENDED_SENDS: u32 = if cfg!(greenroom_loom) { 2 } else { 1 << 14 };

/// The value of `permits` while the side queue is closed.
const CLOSED: i64 = -1;

/// A lock-free queue beside a mailbox. The methods that take the mailbox's `State` are called under
/// its lock.
pub(super) struct SideQueue<M> {
    messages: SegQueue<Envelope<M>>,
    permits: AtomicI64,
    /// The permits, plus those that were taken for messages that have not been moved yet.
    issued: AtomicU32,
    /// The sends since two senders last used the side queue at once.
    uncontended_sends: AtomicU32,
    /// Whether a sender is in `push`. It is only a hint, which the first of several senders clears.
    is_pushing: AtomicBool,
    /// Whether a sender has woken the consumer since it last asked for that.
    has_woken: AtomicBool,
    is_bounded: bool,
    pub(super) overflow: Overflow,
}

/// Why a message has no permit.
pub(super) enum NoPermit {
    Full,
    /// The mailbox is unbounded or the side queue is closed, so the sender must take the lock.
    Unknown,
}

impl<M> SideQueue<M> {
    /// Returns a closed side queue.
    pub(super) fn new(state: &State<M>) -> Self {
        Self {
            messages: SegQueue::new(),
            permits: AtomicI64::new(CLOSED),
            issued: AtomicU32::new(0),
            uncontended_sends: AtomicU32::new(0),
            is_pushing: AtomicBool::new(false),
            has_woken: AtomicBool::new(false),
            is_bounded: !state.admission.unbounded,
            overflow: state.admission.overflow,
        }
    }

    /// Returns whether the side queue is open. This changes only under the mailbox's lock.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.permits.load(Acquire) != CLOSED
    }

    pub(super) fn open(&self, state: &mut State<M>) {
        if !self.is_open() {
            self.uncontended_sends.store(0, Relaxed);
            self.request_wakeup();
            let permits = self.reserve(state);
            self.permits.store(permits.into(), Release);
        }
    }

    /// Takes a permit, which the caller must use for [`push`](Self::push).
    pub(super) fn acquire(&self) -> Result<(), NoPermit> {
        let take = |permits: i64| (permits > 0).then(|| permits - 1);
        match self.permits.try_update(AcqRel, Acquire, take) {
            Ok(_) => Ok(()),
            Err(0) if self.is_bounded => Err(NoPermit::Full),
            Err(_) => Err(NoPermit::Unknown),
        }
    }

    /// Keeps the side queue open, because senders that are refused would contend for the lock.
    pub(super) fn record_refusal(&self) {
        if self.uncontended_sends.load(Relaxed) > 0 {
            self.uncontended_sends.store(0, Relaxed);
        }
    }

    /// Queues a message, and returns whether the caller must wake the consumer.
    pub(super) fn push(&self, envelope: Envelope<M>) -> bool {
        let is_contended = self.is_pushing.swap(true, Relaxed);
        if is_contended {
            self.uncontended_sends.store(0, Relaxed);
        }

        self.messages.push(envelope);
        self.is_pushing.store(false, Relaxed);

        let had_woken = self.has_woken.swap(true, AcqRel);
        !had_woken
    }

    /// Makes the next sender wake the consumer, which must look for messages after this call.
    fn request_wakeup(&self) {
        self.has_woken.swap(false, AcqRel);
    }

    /// Moves the messages into the mailbox, and closes the side queue if the contention has ended.
    #[cold]
    pub(super) fn on_lock(&self, state: &mut State<M>, purpose: LockPurpose) {
        if purpose == LockPurpose::MayPark {
            self.request_wakeup();
        }

        self.drain_into(state);
        if self.uncontended_sends.load(Relaxed) >= MAX_UNCONTENDED_SENDS {
            self.close(state);
        }
    }

    fn drain_into(&self, state: &mut State<M>) {
        let mut moved = 0;
        while let Some(envelope) = self.messages.pop() {
            state.queue.push(envelope, MessageAttrs::default());
            moved += 1;
        }

        if moved > 0 {
            self.uncontended_sends.fetch_add(moved, Relaxed);
            self.settle(state, moved);
        }
    }

    /// Turns the mailbox's free capacity into permits.
    #[cold]
    pub(super) fn issue_permits(&self, state: &mut State<M>) {
        if self.is_open() {
            let permits = self.reserve(state);
            self.permits.fetch_add(permits.into(), Release);
        }
    }

    /// Turns a permit back into free capacity, for a sender that holds the lock.
    #[cold]
    pub(super) fn reclaim_permit(&self, state: &mut State<M>) {
        self.uncontended_sends.fetch_add(1, Relaxed);
        if self.acquire().is_ok() {
            self.settle(state, 1);
        }
    }

    /// Revokes the permits, and waits for the messages of those that were taken.
    #[cold]
    pub(super) fn close(&self, state: &mut State<M>) {
        let permits = self.permits.swap(CLOSED, AcqRel);
        // `permits` is negative if the side queue was already closed.
        self.settle(state, u32::try_from(permits).unwrap_or_default());

        let mut attempt = 0;
        while self.issued.load(Relaxed) > 0 {
            back_off(attempt);
            attempt = attempt.saturating_add(1);
            self.drain_into(state);
        }
    }

    /// Reserves the mailbox's free capacity, and returns it.
    fn reserve(&self, state: &mut State<M>) -> u32 {
        let admission = &mut state.admission;
        let issued = self.issued.load(Relaxed);
        let used = if self.is_bounded {
            state.queue.len() as u32 + admission.reserved
        } else {
            issued
        };

        let free = admission.capacity.saturating_sub(used);
        admission.reserved += free;
        self.issued.store(issued + free, Relaxed);

        free
    }

    /// Ends the reservation of `count` permits.
    fn settle(&self, state: &mut State<M>, count: u32) {
        state.admission.reserved -= count;
        let issued = self.issued.load(Relaxed);
        self.issued.store(issued - count, Relaxed);
    }
}
