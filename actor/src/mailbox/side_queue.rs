//! [`SideQueue`]: lets senders that must not wait get past a contended lock.
//!
//! # Design
//!
//! If the thread that holds a mailbox's lock is preempted, a sender waits for milliseconds. The
//! first sender that this happens to adds a lock-free queue to the mailbox, which stays. A
//! lock-free queue for every mailbox would triple the cost of a tell and the size of an actor.
//!
//! All free capacity is then reserved for the side queue, in the form of permits, so the capacity
//! stays exact and the fast path under the lock is off. Whoever locks the mailbox first moves the
//! side queue's messages into it, which keeps each sender's order, and turns the capacity that it
//! has freed into permits before it unlocks.

use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32};

use crossbeam_queue::SegQueue;

use super::config::{MessageAttrs, Overflow};
use super::envelope::Envelope;
use super::state::State;
use crate::sync::back_off;

pub(super) struct SideQueue<M> {
    messages: SegQueue<Envelope<M>>,
    permits: AtomicU32,
    /// The permits, plus those that were taken for messages that have not been moved yet. Used only
    /// under the mailbox's lock.
    issued: AtomicU32,
    /// Whether a sender has woken the consumer since it last asked for that.
    has_woken: AtomicBool,
    /// Whether the lack of a permit means that the mailbox is full.
    is_exact: AtomicBool,
    pub(super) overflow: Overflow,
}

/// Why a message has no permit.
pub(super) enum NoPermit {
    Full,
    /// The mailbox is unbounded or closed, so the sender must lock it.
    Unknown,
}

impl<M> SideQueue<M> {
    /// Returns a side queue that has all free capacity, unless the mailbox is closed or its senders
    /// evict messages.
    pub(super) fn new(state: &mut State<M>) -> Option<Self> {
        if state.admission.closed || state.admission.overflow == Overflow::DropOldest {
            return None;
        }
        let queue = Self {
            messages: SegQueue::new(),
            permits: AtomicU32::new(0),
            issued: AtomicU32::new(0),
            has_woken: AtomicBool::new(false),
            is_exact: AtomicBool::new(!state.admission.unbounded),
            overflow: state.admission.overflow,
        };
        queue.issue_permits(state);
        Some(queue)
    }

    /// Takes a permit, which the caller must use for [`push`](Self::push).
    pub(super) fn acquire(&self) -> Result<(), NoPermit> {
        let acquired = (self.permits).fetch_update(AcqRel, Acquire, |it| it.checked_sub(1));
        match acquired {
            Ok(_) => Ok(()),
            Err(_) if self.is_exact.load(Acquire) => Err(NoPermit::Full),
            Err(_) => Err(NoPermit::Unknown),
        }
    }

    /// Queues a message, and returns whether the caller must wake the consumer.
    pub(super) fn push(&self, envelope: Envelope<M>) -> bool {
        self.messages.push(envelope);
        !self.has_woken.swap(true, AcqRel)
    }

    /// Makes the next sender wake the consumer, which must look for messages after this call.
    pub(super) fn request_wakeup(&self) {
        self.has_woken.swap(false, AcqRel);
    }

    /// Moves the messages into the mailbox.
    #[cold]
    pub(super) fn drain_into(&self, state: &mut State<M>) {
        let mut moved = 0;
        while let Some(envelope) = self.messages.pop() {
            state.queue.push(envelope, MessageAttrs::default());
            moved += 1;
        }
        self.settle(state, moved);
    }

    /// Turns the mailbox's free capacity into permits.
    #[cold]
    pub(super) fn issue_permits(&self, state: &mut State<M>) {
        let (admission, issued) = (&mut state.admission, self.issued.load(Relaxed));
        let used = match admission.unbounded {
            true => issued,
            false => state.queue.len() as u32 + admission.reserved,
        };
        let free = admission.capacity.saturating_sub(used);
        if free > 0 && !admission.closed {
            admission.reserved += free;
            self.issued.store(issued + free, Relaxed);
            self.permits.fetch_add(free, Release);
        }
    }

    /// Turns a permit back into free capacity, for a sender that holds the lock.
    #[cold]
    pub(super) fn reclaim_permit(&self, state: &mut State<M>) {
        if self.acquire().is_ok() {
            self.settle(state, 1);
        }
    }

    /// Revokes the permits, and waits for the messages of those that were taken.
    #[cold]
    pub(super) fn close(&self, state: &mut State<M>) {
        self.is_exact.store(false, Release);
        self.settle(state, self.permits.swap(0, AcqRel));
        let mut attempt = 0;
        while self.issued.load(Relaxed) > 0 {
            back_off(attempt);
            attempt = attempt.saturating_add(1);
            self.drain_into(state);
        }
    }

    /// Ends the reservation of `count` permits.
    fn settle(&self, state: &mut State<M>, count: u32) {
        state.admission.reserved -= count;
        self.issued
            .store(self.issued.load(Relaxed) - count, Relaxed);
    }
}
