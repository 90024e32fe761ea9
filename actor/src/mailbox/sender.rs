//! The sender side of the mailbox: pushing messages, reserving slots and waiting for capacity.
//!
//! # Design
//!
//! A loop of tells that never waits would never yield its thread, and no timeout around it could
//! fire. That happens if the actor keeps up, or if the mailbox drops, coalesces or is unbounded.
//! Tells therefore consume tokio's cooperative budget: one in 64 on the fast path, and each one on
//! the slow path. This costs a little throughput. An ask waits for its reply anyway, so it
//! consumes budget only if it is refused.
//!
//! Unlike resilience policies, senders do not back off when the lock is contended. The actor would
//! empty the queue and park in the meantime, and waking it costs more than the backoff saves.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use greenroom_resilience::Criticality;
use tokio::task::coop;

use super::admission::{Gate, IsInsider};
use super::config::{MessageAttrs, Overflow};
pub(crate) use super::envelope::RefusalReason;
use super::envelope::{Attachment, Envelope};
use super::queue::{FifoSlot, Queue};
use super::side_queue::NoPermit;
use super::state::{Extension, Mailbox, State};
use crate::sync::SpinGuard;

/// One in this many messages consumes a unit of the sender's tokio cooperative budget. The budget
/// is sized for operations that take longer than queueing a message.
const MESSAGES_PER_COOP_CHECK: usize = 64;

/// A message that the mailbox did not accept, and the reason.
pub(crate) struct Refused<M> {
    pub(crate) envelope: Envelope<M>,
    pub(crate) reason: RefusalReason,
}

/// A message that was dropped by the overflow policy or by coalescing. The caller must record it as
/// a dead letter.
pub(crate) struct Evicted<M> {
    pub(crate) envelope: Envelope<M>,
    /// Further evicted messages. With a byte limit, evicting one message may not be enough.
    pub(crate) additional: VecDeque<Envelope<M>>,
    pub(crate) reason: EvictionReason,
}

impl<M> Evicted<M> {
    pub(super) fn single(envelope: Envelope<M>, reason: EvictionReason) -> Self {
        Self {
            envelope,
            additional: VecDeque::new(),
            reason,
        }
    }
}

/// The reason why a message was evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EvictionReason {
    /// The new message itself was dropped, as with `DropNewest`.
    Overflow,
    /// `DropOldest` removed the message to admit a newer one.
    Displaced,
    /// A newer message with the same key replaced the message.
    Coalesced,
}

/// The state of a sender's reservation of a mailbox slot: not requested, waiting or granted.
///
/// A reservation that is `Waiting` or `Granted` must be passed to `release` before it is dropped.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Reservation {
    #[default]
    Idle,
    /// Like `Idle` (no capacity requested yet), but if the mailbox is full the sender will wait,
    /// even if the overflow policy is to reject or drop messages.
    AlwaysWait,
    Waiting(u64),
    Granted,
}

/// Whether a push is refused if the sender's task has exhausted its cooperative budget.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Budget {
    Check,
    Ignore,
}

/// The result of a push: the evicted messages, if any, or the refused message.
type PushResult<M> = Result<Option<Evicted<M>>, Refused<M>>;

impl<M> Mailbox<M> {
    /// Queues a message, applying the overflow policy if the mailbox is full. If it must wait for
    /// the lock, it opens the side queue for the next time.
    #[inline]
    pub(crate) fn push(&self, envelope: Envelope<M>) -> PushResult<M> {
        if self.side_queue().is_none()
            && let Some(state) = self.state.try_lock_spinning()
        {
            return self.push_inner(
                state,
                envelope.message,
                || envelope.attachment,
                Budget::Ignore,
            );
        }

        self.push_contended(envelope)
    }

    #[cold]
    fn push_contended(&self, envelope: Envelope<M>) -> PushResult<M> {
        // An ask waits anyway, and is faster on the fast path, which the side queue turns off.
        let is_ask = || {
            envelope
                .attachment
                .as_deref()
                .is_some_and(Attachment::is_ask)
        };
        if self.side_queue().is_none() && !is_ask() {
            self.open_side_queue();
        }

        if let Some(side_queue) = self.side_queue() {
            match side_queue.acquire() {
                Ok(()) => {
                    let should_wake = side_queue.push(envelope);
                    self.wake_if_parked(should_wake);
                    return Ok(None);
                }
                Err(NoPermit::Full) => {
                    side_queue.record_refusal();
                    return overflow(side_queue.overflow, envelope);
                }
                Err(NoPermit::Unknown) => {}
            }
        }

        self.push_slow(envelope.message, envelope.attachment, Budget::Ignore)
    }

    /// Queues a message like `push`, but refuses it with `MustYield` if the calling task has
    /// exhausted its cooperative budget.
    #[inline]
    pub(crate) fn push_cooperative(&self, envelope: Envelope<M>) -> PushResult<M> {
        let state = self.state.lock();
        self.push_inner(
            state,
            envelope.message,
            || envelope.attachment,
            Budget::Check,
        )
    }

    /// Queues a plain message, which has no metadata such as a deadline. Otherwise behaves like
    /// `push_cooperative`.
    #[inline]
    pub(crate) fn tell(&self, message: M) -> PushResult<M> {
        self.push_inner(self.state.lock(), message, || None, Budget::Check)
    }

    /// Queues a message, trying the fast path first. `attachment` is evaluated lazily so that a
    /// small message stays in registers until it is written to the queue. Spilling it to the stack
    /// first would account for a fifth of the cost of a tell.
    #[inline(always)]
    fn push_inner(
        &self,
        mut state: SpinGuard<'_, State<M>>,
        message: M,
        attachment: impl FnOnce() -> Option<Arc<dyn Attachment>>,
        budget: Budget,
    ) -> PushResult<M> {
        if let Some(slot) = state.fast_path_slot() {
            let envelope = Envelope {
                message,
                attachment: attachment(),
            };
            slot.write(envelope);

            let should_wake = state.admission.take_consumer_parked();
            drop(state);
            self.wake_if_parked(should_wake);
            return Ok(None);
        }

        drop(state);
        self.push_slow(message, attachment(), budget)
    }

    /// Queues a message of an insider, which a draining mailbox accepts too.
    #[cold]
    pub(crate) fn push_from_insider(&self, envelope: Envelope<M>) -> PushResult<M> {
        self.push_checked(envelope, Budget::Ignore, &|| true)
    }

    /// Queues a message when the fast path does not apply: the mailbox has lanes, is full or
    /// closed, its buffer must grow, or the sender's cooperative budget must be checked.
    #[cold]
    fn push_slow(
        &self,
        message: M,
        attachment: Option<Arc<dyn Attachment>>,
        budget: Budget,
    ) -> PushResult<M> {
        let envelope = Envelope {
            message,
            attachment,
        };
        self.push_checked(envelope, budget, &|| false)
    }

    fn push_checked(
        &self,
        envelope: Envelope<M>,
        budget: Budget,
        is_insider: IsInsider<'_>,
    ) -> PushResult<M> {
        let attrs = match self.classify(&envelope) {
            Ok(attrs) => attrs,
            Err(reason) => return Err(Refused { envelope, reason }),
        };

        let (result, should_wake, wakers) = {
            let mut state = self.lock_for_slot();
            // Safe under the lock: this runs only tokio's code, with a no-op waker.
            if budget == Budget::Check && must_yield() {
                let reason = RefusalReason::MustYield;
                return Err(Refused { envelope, reason });
            }

            if !state.admission.gate.admits(is_insider) {
                let reason = RefusalReason::Stopped;
                return Err(Refused { envelope, reason });
            }

            let result = state.admit(envelope, attrs);
            let should_wake = state.should_wake_consumer(&result);

            // Eviction or coalescing may have freed byte capacity for waiting senders.
            (result, should_wake, state.grant())
        };

        self.wake_if_parked(should_wake);
        wakers.wake();
        result
    }

    /// Reserves a slot. If the mailbox is full and the policy is `Wait`, joins the wait queue.
    ///
    /// Returns `Err` if the mailbox is closed, or if it is full and the policy is `Reject` or
    /// `DropNewest`. With `DropOldest` this succeeds without reserving a slot, because the push
    /// frees its own capacity.
    pub(crate) fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
        is_insider: IsInsider<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        // Most senders need not wait, and so need no waker.
        if matches!(reservation, Reservation::Idle | Reservation::AlwaysWait) {
            let state = &mut *self.lock_for_slot();
            if !state.admission.gate.admits(is_insider) {
                return Poll::Ready(Err(RefusalReason::Stopped));
            }

            let queue = state.queue.occupancy();
            let reserved = state.admission.reserve(queue, reservation);
            if reserved.is_ready() {
                return reserved;
            }
        }

        // Wakers may run user code, so they are cloned and dropped outside the lock.
        let mut waker = cx.waker().clone();
        let poll = {
            let state = &mut *self.lock_for_slot();
            let queue = state.queue.occupancy();
            state
                .admission
                .poll_reserve(queue, reservation, &mut waker, is_insider)
        };
        drop(waker);

        // A refused outsider may hold a slot that an insider is waiting for.
        if poll == Poll::Ready(Err(RefusalReason::Stopped)) {
            self.release(reservation);
        }

        poll
    }

    /// Reserves a slot even if the mailbox is full, for a sender that has been promised one.
    pub(crate) fn overbook(&self) -> Reservation {
        self.lock_for_slot().admission.reserved += 1;
        Reservation::Granted
    }

    /// Queues a message in the slot held by `reservation`. Falls back to `push` if none is held.
    /// A draining mailbox honors the slots that it has granted.
    #[inline]
    pub(crate) fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> PushResult<M> {
        if *reservation == Reservation::Granted {
            let mut guard = self.state.lock();
            let state = &mut *guard;

            // The message takes the place of the reservation, so nothing else changes.
            if let Queue::Fifo {
                first, messages, ..
            } = &mut state.queue
                && state.admission.gate != Gate::Closed
                && self.side_queue().is_none()
            {
                FifoSlot::next(first, messages).write(envelope);
                state.admission.reserved -= 1;
                *reservation = Reservation::Idle;

                let should_wake = state.admission.take_consumer_parked();
                drop(guard);
                self.wake_if_parked(should_wake);
                return Ok(None);
            }
        }

        self.push_reserved_slow(reservation, envelope)
    }

    #[cold]
    fn push_reserved_slow(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> PushResult<M> {
        if *reservation != Reservation::Granted {
            return self.push(envelope);
        }

        let attrs = self.classify(&envelope);
        let (result, should_wake, wakers) = {
            let mut state = self.lock();
            state.admission.cancel_reservation(reservation);

            let result = match attrs {
                _ if state.admission.gate == Gate::Closed => Err(Refused {
                    envelope,
                    reason: RefusalReason::Stopped,
                }),
                Ok(attrs) => Ok(state.queue.push(envelope, attrs)),
                Err(reason) => Err(Refused { envelope, reason }),
            };

            let should_wake = state.should_wake_consumer(&result);
            // If the message did not use the slot, it goes to the next waiting sender.
            (result, should_wake, state.grant())
        };

        self.wake_if_parked(should_wake);
        wakers.wake();
        result
    }

    /// Cancels a reservation, and grants any freed slot to the next waiting sender.
    pub(crate) fn release(&self, reservation: &mut Reservation) {
        if matches!(*reservation, Reservation::Idle | Reservation::AlwaysWait) {
            return;
        }

        let (old_waker, wakers) = {
            let mut state = self.lock();
            let old_waker = state.admission.cancel_reservation(reservation);
            (old_waker, state.grant())
        };
        drop(old_waker);
        wakers.wake();
    }

    #[inline]
    fn wake_if_parked(&self, should_wake: bool) {
        if should_wake && let Some(consumer) = self.consumer.get() {
            consumer.wake_by_ref();
        }
    }

    #[inline(never)]
    fn classify(&self, envelope: &Envelope<M>) -> Result<MessageAttrs, RefusalReason> {
        let Some(
            Extension::Classifier(classifier)
            | Extension::Pool {
                classifier: Some(classifier),
                ..
            },
        ) = self.extension.get()
        else {
            return Ok(MessageAttrs::default());
        };

        let criticality = match &envelope.attachment {
            Some(attachment) => attachment.criticality(),
            None => Criticality::default(),
        };
        classifier
            .classify(&envelope.message, criticality)
            .ok_or(RefusalReason::Unprocessable)
    }
}

impl<M> State<M> {
    /// Returns the slot for a message that can be queued immediately. Periodically returns `None`
    /// even if there is capacity, so that the sender checks its cooperative budget.
    #[inline(always)]
    fn fast_path_slot(&mut self) -> Option<FifoSlot<'_, M>> {
        let Queue::Fifo {
            first,
            messages,
            in_batch,
            total_removed,
        } = &mut self.queue
        else {
            return None;
        };

        let queued = *in_batch + messages.len() + usize::from(first.is_some());
        let needs_coop_check = (*total_removed as usize)
            .wrapping_add(queued)
            .is_multiple_of(MESSAGES_PER_COOP_CHECK);
        let is_full = queued + self.admission.reserved as usize >= self.admission.capacity as usize;

        if needs_coop_check || self.admission.gate != Gate::Open || is_full {
            return None;
        }

        match FifoSlot::next(first, messages) {
            // Leave growing the buffer to the slow path: a call that may panic would force the
            // message out of registers.
            FifoSlot::Buffer(messages) if messages.len() == messages.capacity() => None,
            slot => Some(slot),
        }
    }

    fn admit(&mut self, envelope: Envelope<M>, attrs: MessageAttrs) -> PushResult<M> {
        if self.has_capacity() {
            return Ok(self.queue.push(envelope, attrs));
        }

        // A message that replaces a queued one with the same key needs no free slot.
        let envelope = match self.queue.replace(envelope, &attrs) {
            Ok(evicted) => return Ok(Some(evicted)),
            Err(envelope) => envelope,
        };

        if self.admission.overflow == Overflow::DropOldest
            && let Some(evicted) = self.displace(attrs.lane)
        {
            self.queue.push(envelope, attrs);
            return Ok(Some(evicted));
        }

        overflow(self.admission.overflow, envelope)
    }

    /// Evicts the oldest messages until there is capacity for a message in `lane`.
    fn displace(&mut self, lane: usize) -> Option<Evicted<M>> {
        let oldest = self.queue.displace(lane)?;
        let mut evicted = Evicted::single(oldest, EvictionReason::Displaced);
        while !self.has_capacity()
            && let Some(next) = self.queue.displace(lane)
        {
            evicted.additional.push_back(next);
        }

        Some(evicted)
    }

    fn should_wake_consumer(&mut self, result: &PushResult<M>) -> bool {
        let enqueued = match result {
            Ok(None) => true,
            Ok(Some(evicted)) => evicted.reason != EvictionReason::Overflow,
            Err(_) => false,
        };
        enqueued && self.admission.take_consumer_parked()
    }
}

/// Refuses or drops a message for which there is no room.
fn overflow<M>(policy: Overflow, envelope: Envelope<M>) -> PushResult<M> {
    match policy {
        Overflow::Wait | Overflow::Reject => {
            let may_wait = policy == Overflow::Wait;
            let reason = RefusalReason::Full { may_wait };
            Err(Refused { envelope, reason })
        }
        Overflow::DropNewest | Overflow::DropOldest => {
            Ok(Some(Evicted::single(envelope, EvictionReason::Overflow)))
        }
    }
}

/// Returns whether the current task has exhausted its cooperative budget. If not, consumes one unit
/// of it.
///
/// This does not schedule a wakeup, so the caller must yield explicitly.
pub(crate) fn must_yield() -> bool {
    let mut context = Context::from_waker(Waker::noop());
    match coop::poll_proceed(&mut context) {
        Poll::Ready(budget) => {
            budget.made_progress();
            false
        }
        Poll::Pending => true,
    }
}
