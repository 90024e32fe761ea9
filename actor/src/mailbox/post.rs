//! The senders' side: pushing, reserving a place first, and waiting for one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};

use greenroom_resilience::Criticality;

pub(crate) use super::envelope::Refusal;
use super::envelope::{Attachment, Envelope};
use super::queue::{Place, Queue};
use super::settings::{Overflow, Stamp};
use super::state::{Mailbox, State};
use super::turn::is_hasty;

/// One in so many messages takes from the budget of its sender's task: tokio gives that for steps
/// that take longer than to queue a message.
const TURN: usize = 64;

/// A message that was not taken, and why.
pub(crate) struct Refused<M> {
    pub(crate) envelope: Envelope<M>,
    pub(crate) why: Refusal,
}

/// A message that left the queue for another one's sake; the caller must bury it.
pub(crate) struct Removed<M> {
    pub(crate) envelope: Envelope<M>,
    /// Those that left with it: in a mailbox bounded in bytes one may not be enough.
    pub(crate) more: VecDeque<Envelope<M>>,
    pub(crate) why: RemovedBy,
}

impl<M> Removed<M> {
    pub(super) fn one(envelope: Envelope<M>, why: RemovedBy) -> Self {
        Self {
            envelope,
            more: VecDeque::new(),
            why,
        }
    }
}

/// For whose sake a message left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemovedBy {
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
pub(crate) enum Ticket {
    #[default]
    Idle,
    /// As `Idle`, of a sender that waits for room whatever the policy.
    Patient,
    Waiting(u64),
    Granted,
}

/// What had to leave for the message's sake; or the message, when it was not taken.
type Pushed<M> = Result<Option<Removed<M>>, Refused<M>>;

impl<M> Mailbox<M> {
    /// Queues a message, or does what the overflow policy says.
    #[inline]
    pub(crate) fn push(&self, envelope: Envelope<M>) -> Pushed<M> {
        self.push_envelope(envelope, false)
    }

    /// As `push`, for a sender that can yield: it is told to, with `Hasty`, when the budget of its
    /// task is used up.
    #[inline]
    pub(crate) fn push_in_turn(&self, envelope: Envelope<M>) -> Pushed<M> {
        self.push_envelope(envelope, true)
    }

    #[inline]
    fn push_envelope(&self, envelope: Envelope<M>, in_turn: bool) -> Pushed<M> {
        let Envelope {
            message,
            attachment,
        } = envelope;
        self.offer(message, || attachment, in_turn)
    }

    /// As `push_in_turn`, of a message with nothing beside it.
    #[inline]
    pub(crate) fn tell(&self, message: M) -> Pushed<M> {
        self.offer(message, || None, true)
    }

    /// The attachment is asked for late, so that a small message stays in registers until it is in
    /// the queue: to write it elsewhere first costs a fifth of a tell.
    #[inline(always)]
    fn offer(
        &self,
        message: M,
        attachment: impl FnOnce() -> Option<Arc<dyn Attachment>>,
        in_turn: bool,
    ) -> Pushed<M> {
        let mut state = self.state.lock();
        if let Some(place) = state.free_place() {
            let envelope = Envelope {
                message,
                attachment: attachment(),
            };
            place.fill(envelope);
            let asleep = state.admission.wake_up();
            drop(state);
            self.wake(asleep);
            return Ok(None);
        }
        drop(state);
        self.push_otherwise(message, attachment(), in_turn)
    }

    /// Pushes where there are lanes, no room, or no mailbox any more; where the buffer has to grow;
    /// and each message that takes from the budget of its sender's task.
    #[cold]
    fn push_otherwise(
        &self,
        message: M,
        attachment: Option<Arc<dyn Attachment>>,
        in_turn: bool,
    ) -> Pushed<M> {
        let envelope = Envelope {
            message,
            attachment,
        };
        let stamp = match self.stamp(&envelope) {
            Ok(stamp) => stamp,
            Err(why) => return Err(Refused { envelope, why }),
        };
        let (pushed, asleep, granted) = {
            let mut state = self.state.lock();
            // The budget is tokio's, and its waker here nobody's.
            if in_turn && is_hasty() {
                let why = Refusal::Hasty;
                return Err(Refused { envelope, why });
            }
            let pushed = state.admit(envelope, stamp);
            let asleep = state.is_to_wake(&pushed);
            // In bytes there can be more room than before.
            (pushed, asleep, state.grant())
        };
        self.wake(asleep);
        granted.wake();
        pushed
    }

    /// Asks for a place, and waits in line where the policy is to wait.
    ///
    /// `Err` when the policy is to refuse or to drop the newcomer. Where it is to drop the oldest
    /// all may come in, and none holds a place: what is pushed makes room for itself.
    pub(crate) fn poll_reserve(
        &self,
        ticket: &mut Ticket,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Refusal>> {
        // Wakers can be the user's code: cloned before the lock, dropped after it.
        let mut waker = cx.waker().clone();
        let (poll, left) = {
            let state = &mut *self.state.lock();
            let queue = state.queue.occupancy();
            state.admission.poll_reserve(queue, ticket, &mut waker)
        };
        drop((waker, left));
        poll
    }

    /// Queues a message in the place that `ticket` holds; without one it is pushed like any other.
    pub(crate) fn push_reserved(&self, ticket: &mut Ticket, envelope: Envelope<M>) -> Pushed<M> {
        if *ticket != Ticket::Granted {
            return self.push(envelope);
        }
        let stamp = self.stamp(&envelope);
        let (pushed, asleep, granted) = {
            let mut state = self.state.lock();
            state.admission.give_up(ticket);
            let pushed = match stamp {
                _ if state.admission.closed => Err(Refused {
                    envelope,
                    why: Refusal::Stopped,
                }),
                Ok(stamp) => Ok(state.queue.put(envelope, stamp)),
                Err(why) => Err(Refused { envelope, why }),
            };
            let asleep = state.is_to_wake(&pushed);
            // Unless the message took it, the place is free for the next in line.
            (pushed, asleep, state.grant())
        };
        self.wake(asleep);
        granted.wake();
        pushed
    }

    /// Gives a claim back; a place that becomes free goes to the next in line.
    pub(crate) fn release(&self, ticket: &mut Ticket) {
        if matches!(*ticket, Ticket::Idle | Ticket::Patient) {
            return;
        }
        let (left, granted) = {
            let mut state = self.state.lock();
            (state.admission.give_up(ticket), state.grant())
        };
        drop(left);
        granted.wake();
    }

    #[inline]
    fn wake(&self, asleep: bool) {
        if asleep && let Some(consumer) = self.consumer.get() {
            consumer.wake_by_ref();
        }
    }

    #[inline(never)]
    fn stamp(&self, envelope: &Envelope<M>) -> Result<Stamp, Refusal> {
        match &self.shape {
            None => Ok(Stamp::default()),
            Some(shape) => {
                let class = match &envelope.attachment {
                    Some(attachment) => attachment.criticality(),
                    None => Criticality::default(),
                };
                let stamp = shape.stamp(&envelope.message, class);
                stamp.ok_or(Refusal::Policy)
            }
        }
    }
}

impl<M> State<M> {
    /// Where a message can go at once. Now and then there is none, so that its sender takes from
    /// the budget of its task.
    #[inline(always)]
    fn free_place(&mut self) -> Option<Place<'_, M>> {
        let Queue::Fifo {
            first,
            messages,
            held,
            left,
        } = &mut self.queue
        else {
            return None;
        };
        let queued = *held + messages.len() + usize::from(first.is_some());
        let is_counted = (*left as usize).wrapping_add(queued).is_multiple_of(TURN);
        let taken = queued + self.admission.reserved as usize;
        if is_counted || self.admission.closed || taken >= self.admission.capacity as usize {
            return None;
        }
        match Place::next(first, messages) {
            // To make the buffer grow is not for here: what may panic keeps the message in
            // memory.
            Place::Last(messages) if messages.len() == messages.capacity() => None,
            place => Some(place),
        }
    }

    fn admit(&mut self, envelope: Envelope<M>, stamp: Stamp) -> Pushed<M> {
        if self.admission.closed {
            return Err(Refused {
                envelope,
                why: Refusal::Stopped,
            });
        }
        if self.has_room() {
            return Ok(self.queue.put(envelope, stamp));
        }
        let envelope = match self.queue.replace(envelope, &stamp) {
            Ok(removed) => return Ok(Some(removed)),
            Err(envelope) => envelope,
        };
        let full = |may_wait| Refusal::Full { may_wait };
        match self.admission.overflow {
            Overflow::Wait => Err(Refused {
                envelope,
                why: full(true),
            }),
            Overflow::Reject => Err(Refused {
                envelope,
                why: full(false),
            }),
            Overflow::DropNewest => Ok(Some(Removed::one(envelope, RemovedBy::Overflow))),
            Overflow::DropOldest => match self.displace(stamp.lane) {
                Some(removed) => {
                    self.queue.put(envelope, stamp);
                    Ok(Some(removed))
                }
                None => Ok(Some(Removed::one(envelope, RemovedBy::Overflow))),
            },
        }
    }

    /// Displaces the oldest until there is room for a message of `lane`.
    fn displace(&mut self, lane: usize) -> Option<Removed<M>> {
        let oldest = self.queue.displace(lane)?;
        let mut removed = Removed::one(oldest, RemovedBy::Displaced);
        while !self.has_room()
            && let Some(next) = self.queue.displace(lane)
        {
            removed.more.push_back(next);
        }
        Some(removed)
    }

    fn is_to_wake(&mut self, pushed: &Pushed<M>) -> bool {
        let came_in = !matches!(
            pushed,
            Err(_)
                | Ok(Some(Removed {
                    why: RemovedBy::Overflow,
                    ..
                }))
        );
        came_in && self.admission.wake_up()
    }
}
