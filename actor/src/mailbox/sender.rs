//! The senders' side: pushing, reserving a place first, and waiting for one.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use greenroom_resilience::Criticality;
use tokio::task::coop;

use super::config::{MessageAttrs, Overflow};
pub(crate) use super::envelope::RefusalReason;
use super::envelope::{Attachment, Envelope};
use super::queue::{FifoSlot, Queue};
use super::state::{Mailbox, State};

/// One in so many messages takes from the budget of its sender's task: tokio gives that for steps
/// that take longer than to queue a message.
const MESSAGES_PER_COOP_CHECK: usize = 64;

/// A message that was not taken, and why.
pub(crate) struct Refused<M> {
    pub(crate) envelope: Envelope<M>,
    pub(crate) reason: RefusalReason,
}

/// A message that left the queue for another one's sake; the caller must bury it.
pub(crate) struct Evicted<M> {
    pub(crate) envelope: Envelope<M>,
    /// Those that left with it: in a mailbox bounded in bytes one may not be enough.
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

/// For whose sake a message left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EvictionReason {
    /// `DropNewest`: it was the newcomer.
    Overflow,
    /// `DropOldest`: a newer one took its place.
    Displaced,
    /// A newer one of its key took its place.
    Coalesced,
}

/// A sender's claim to a place: none yet, a number in the line, or the place itself.
///
/// Whoever drops one that waits or was granted must `release` it first.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Reservation {
    #[default]
    Idle,
    /// As `Idle`, of a sender that waits for room whatever the policy.
    AlwaysWait,
    Waiting(u64),
    Granted,
}

/// What had to leave for the message's sake; or the message, when it was not taken.
type PushResult<M> = Result<Option<Evicted<M>>, Refused<M>>;

impl<M> Mailbox<M> {
    /// Queues a message, or does what the overflow policy says.
    #[inline]
    pub(crate) fn push(&self, envelope: Envelope<M>) -> PushResult<M> {
        self.push_envelope(envelope, false)
    }

    /// As `push`, for a sender that can yield: it is told to, with `MustYield`, when the budget of its
    /// task is used up.
    #[inline]
    pub(crate) fn push_cooperative(&self, envelope: Envelope<M>) -> PushResult<M> {
        self.push_envelope(envelope, true)
    }

    #[inline]
    fn push_envelope(&self, envelope: Envelope<M>, cooperative: bool) -> PushResult<M> {
        let Envelope {
            message,
            attachment,
        } = envelope;
        self.push_inner(message, || attachment, cooperative)
    }

    /// As `push_cooperative`, of a message with nothing beside it.
    #[inline]
    pub(crate) fn tell(&self, message: M) -> PushResult<M> {
        self.push_inner(message, || None, true)
    }

    /// The attachment is asked for late, so that a small message stays in registers until it is in
    /// the queue: to write it elsewhere first costs a fifth of a tell.
    #[inline(always)]
    fn push_inner(
        &self,
        message: M,
        attachment: impl FnOnce() -> Option<Arc<dyn Attachment>>,
        cooperative: bool,
    ) -> PushResult<M> {
        let mut state = self.state.lock();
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
        self.push_slow(message, attachment(), cooperative)
    }

    /// Pushes where there are lanes, no room, or no mailbox any more; where the buffer has to grow;
    /// and each message that takes from the budget of its sender's task.
    #[cold]
    fn push_slow(
        &self,
        message: M,
        attachment: Option<Arc<dyn Attachment>>,
        cooperative: bool,
    ) -> PushResult<M> {
        let envelope = Envelope {
            message,
            attachment,
        };
        let attrs = match self.classify(&envelope) {
            Ok(attrs) => attrs,
            Err(reason) => return Err(Refused { envelope, reason }),
        };
        let (result, should_wake, wakers) = {
            let mut state = self.state.lock();
            // The budget is tokio's, and its waker here nobody's.
            if cooperative && must_yield() {
                let reason = RefusalReason::MustYield;
                return Err(Refused { envelope, reason });
            }
            let result = state.admit(envelope, attrs);
            let should_wake = state.should_wake_consumer(&result);
            // In bytes there can be more room than before.
            (result, should_wake, state.grant())
        };
        self.wake_if_parked(should_wake);
        wakers.wake();
        result
    }

    /// Asks for a place, and waits in line where the policy is to wait.
    ///
    /// `Err` when the policy is to refuse or to drop the newcomer. Where it is to drop the oldest
    /// all may come in, and none holds a place: what is pushed makes room for itself.
    pub(crate) fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        // Wakers can be the user's code: cloned before the lock, dropped after it.
        let mut waker = cx.waker().clone();
        let (poll, old_waker) = {
            let state = &mut *self.state.lock();
            let queue = state.queue.occupancy();
            state.admission.poll_reserve(queue, reservation, &mut waker)
        };
        drop((waker, old_waker));
        poll
    }

    /// Queues a message in the place that `ticket` holds; without one it is pushed like any other.
    pub(crate) fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> PushResult<M> {
        if *reservation != Reservation::Granted {
            return self.push(envelope);
        }
        let attrs = self.classify(&envelope);
        let (result, should_wake, wakers) = {
            let mut state = self.state.lock();
            state.admission.cancel_reservation(reservation);
            let result = match attrs {
                _ if state.admission.closed => Err(Refused {
                    envelope,
                    reason: RefusalReason::Stopped,
                }),
                Ok(attrs) => Ok(state.queue.push(envelope, attrs)),
                Err(reason) => Err(Refused { envelope, reason }),
            };
            let should_wake = state.should_wake_consumer(&result);
            // Unless the message took it, the place is free for the next in line.
            (result, should_wake, state.grant())
        };
        self.wake_if_parked(should_wake);
        wakers.wake();
        result
    }

    /// Gives a claim back; a place that becomes free goes to the next in line.
    pub(crate) fn release(&self, reservation: &mut Reservation) {
        if matches!(*reservation, Reservation::Idle | Reservation::AlwaysWait) {
            return;
        }
        let (old_waker, wakers) = {
            let mut state = self.state.lock();
            (
                state.admission.cancel_reservation(reservation),
                state.grant(),
            )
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
        match &self.classifier {
            None => Ok(MessageAttrs::default()),
            Some(classifier) => {
                let criticality = match &envelope.attachment {
                    Some(attachment) => attachment.criticality(),
                    None => Criticality::default(),
                };
                let attrs = classifier.classify(&envelope.message, criticality);
                attrs.ok_or(RefusalReason::ClosurePanicked)
            }
        }
    }
}

impl<M> State<M> {
    /// Where a message can go at once. Now and then there is none, so that its sender takes from
    /// the budget of its task.
    #[inline(always)]
    fn fast_path_slot(&mut self) -> Option<FifoSlot<'_, M>> {
        let Queue::Fifo {
            first,
            messages,
            in_batch: held,
            total_removed,
        } = &mut self.queue
        else {
            return None;
        };
        let queued = *held + messages.len() + usize::from(first.is_some());
        let needs_coop_check = (*total_removed as usize)
            .wrapping_add(queued)
            .is_multiple_of(MESSAGES_PER_COOP_CHECK);
        let occupied = queued + self.admission.reserved as usize;
        if needs_coop_check || self.admission.closed || occupied >= self.admission.capacity as usize
        {
            return None;
        }
        match FifoSlot::next(first, messages) {
            // To make the buffer grow is not for here: what may panic keeps the message in
            // memory.
            FifoSlot::Buffer(messages) if messages.len() == messages.capacity() => None,
            slot => Some(slot),
        }
    }

    fn admit(&mut self, envelope: Envelope<M>, attrs: MessageAttrs) -> PushResult<M> {
        if self.admission.closed {
            return Err(Refused {
                envelope,
                reason: RefusalReason::Stopped,
            });
        }
        if self.has_capacity() {
            return Ok(self.queue.push(envelope, attrs));
        }
        let envelope = match self.queue.replace(envelope, &attrs) {
            Ok(evicted) => return Ok(Some(evicted)),
            Err(envelope) => envelope,
        };
        let full = |may_wait| RefusalReason::Full { may_wait };
        match self.admission.overflow {
            Overflow::Wait => Err(Refused {
                envelope,
                reason: full(true),
            }),
            Overflow::Reject => Err(Refused {
                envelope,
                reason: full(false),
            }),
            Overflow::DropNewest => Ok(Some(Evicted::single(envelope, EvictionReason::Overflow))),
            Overflow::DropOldest => match self.displace(attrs.lane) {
                Some(evicted) => {
                    self.queue.push(envelope, attrs);
                    Ok(Some(evicted))
                }
                None => Ok(Some(Evicted::single(envelope, EvictionReason::Overflow))),
            },
        }
    }

    /// Displaces the oldest until there is room for a message of `lane`.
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
        let enqueued = !matches!(
            result,
            Err(_)
                | Ok(Some(Evicted {
                    reason: EvictionReason::Overflow,
                    ..
                }))
        );
        enqueued && self.admission.take_consumer_parked()
    }
}

/// Whether the task that is being polled has used up its budget; takes one from it if not.
///
/// It wakes nobody: who is told so has to yield by itself.
pub(crate) fn must_yield() -> bool {
    let mut context = Context::from_waker(Waker::noop());
    coop::poll_proceed(&mut context)
        .map(|budget| budget.made_progress())
        .is_pending()
}

/// Schedules the current task behind the others, and returns `Pending`.
pub(crate) fn poll_yield(cx: &mut Context<'_>) -> Poll<()> {
    pin!(tokio::task::yield_now()).poll(cx)
}
