//! [`Host`]: delivers messages to the actors of a shard that this node owns.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use tokio::time::Instant;
use tracing::Span;

use super::any_message::{AnyMessage, GetFn};
use super::handoff::Handoff;
use super::router::Router;
use crate::environment::Environment;
use crate::mailbox::{Attachment, Envelope, RefusalReason, Refused, Reservation, StartDecision};
use crate::refs::{ActorRef, Undelivered, map_envelope};
use crate::remote::messages::routed::Routed;
use crate::time::saturating_instant_add;
use crate::tree::AnyCell;

/// The fraction of an ask's remaining time that it may spend waiting for its actor. With all of
/// it, an overloaded actor would handle only asks whose callers are about to time out.
const QUEUE_SHARE: f64 = 0.8;

pub(super) const FULL: RefusalReason = RefusalReason::Full { may_wait: true };

/// Whether a full buffer may refuse a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Refusable,
    /// The sender has been told that the message was sent, or has waited for room.
    Accepted,
}

/// Whether this node may use its routes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lease {
    Valid,
    Expired,
}

/// A buffered message.
pub(super) struct Queued<T> {
    pub(super) envelope: Envelope<T>,
    /// The sender's span, from which the trace context is taken when the message is passed on.
    pub(super) span: Span,
    /// Whether this node holds the message as a former owner of the shard.
    pub(super) is_relayed: bool,
}

impl<T> Queued<T> {
    pub(super) fn new(envelope: Envelope<T>) -> Self {
        Self {
            envelope,
            span: Span::current(),
            is_relayed: false,
        }
    }

    /// Returns whether the caller of an ask has given up, or the deadline of a tell has passed.
    pub(super) fn is_expired(&self) -> bool {
        self.envelope.attachment.as_deref().is_some_and(is_over)
    }
}

pub(super) fn is_over(attachment: &dyn Attachment) -> bool {
    let has_passed = |deadline| deadline <= Instant::now();
    attachment.is_finished() || attachment.start_deadline().is_some_and(has_passed)
}

pub(super) fn is_ask<T>(envelope: &Envelope<T>) -> bool {
    envelope
        .attachment
        .as_ref()
        .is_some_and(|attachment| attachment.is_ask())
}

pub(super) fn with_key<M>(key: &str, envelope: Envelope<M>) -> Envelope<Routed<M>> {
    Envelope {
        message: Routed::Message(key.to_owned(), envelope.message),
        attachment: envelope.attachment,
    }
}

/// An actor, and the wait for capacity in its mailbox or on its connection.
pub(super) struct Outlet<T: Send + 'static> {
    pub(super) actor: ActorRef<T>,
    reservation: Reservation,
}

impl<T: Send + 'static> Outlet<T> {
    pub(super) fn new(actor: ActorRef<T>) -> Self {
        let reservation = Reservation::Idle;
        Self { actor, reservation }
    }

    /// Waits for capacity, even if the mailbox rejects senders when it is full.
    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), RefusalReason>> {
        match ready!(self.actor.inner().poll_reserve(&mut self.reservation, cx)) {
            Err(RefusalReason::Full { .. }) => {
                self.reservation = Reservation::AlwaysWait;
                self.actor.inner().poll_reserve(&mut self.reservation, cx)
            }
            // The mailbox drops new messages, and does so itself.
            Err(RefusalReason::Overflow) => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }

    /// Sends `queued` after `poll_ready`. Returns it if it is refused.
    pub(super) fn send(&mut self, queued: Queued<T>) -> Option<Refused<T>> {
        let _entered = queued.span.enter();
        let target = self.actor.inner();
        match target.push_reserved(&mut self.reservation, queued.envelope) {
            Err(Undelivered::Refused(refused)) => Some(refused),
            Ok(()) | Err(Undelivered::Lost(_)) => None,
        }
    }

    pub(super) fn stop_waiting(&mut self) {
        self.actor.inner().release(&mut self.reservation);
        self.reservation = Reservation::Idle;
    }
}

impl<T: Send + 'static> Drop for Outlet<T> {
    fn drop(&mut self) {
        self.stop_waiting();
    }
}

/// The way to the local actors for a message of type `M`.
pub(super) struct Mailboxes<'a, M: Send + 'static> {
    pub(super) get_local: &'a GetFn<M>,
    /// Converts a message that must be held.
    pub(super) erase: fn(M) -> AnyMessage,
}

/// The messages for one actor that cannot be put into its mailbox yet.
struct Held {
    messages: VecDeque<Queued<AnyMessage>>,
    outlet: Option<Outlet<AnyMessage>>,
}

/// A shard that this node owns. Messages are held per key, so that one actor delays no other.
pub(super) struct Host {
    pub(super) epoch: u64,
    held: BTreeMap<String, Held>,
    /// The number of messages in `held`.
    pub(super) len: usize,
    /// Whether `held` has a key for whose mailbox the pump is not waiting yet.
    pub(super) has_new_key: bool,
    pub(super) handoff: Option<Box<Handoff>>,
    /// Whether all messages are held, because the states of the actors may still arrive.
    pub(super) awaits_states: bool,
}

impl Host {
    pub(super) fn new(router: &Router, epoch: u64) -> Self {
        Self {
            epoch,
            held: BTreeMap::new(),
            len: 0,
            has_new_key: false,
            handoff: None,
            awaits_states: router.states.is_some(),
        }
    }

    /// Returns what `len` must be. It takes time in proportion to the keys.
    pub(super) fn count_held(&self) -> usize {
        self.held.values().map(|held| held.messages.len()).sum()
    }

    /// Returns whether a message for `key` can be held. One actor gets only half of the buffer.
    pub(super) fn has_room(&self, router: &Router, key: &str) -> bool {
        let size = router.config.buffer_size;
        let own = self.held.get(key).map_or(0, |held| held.messages.len());
        self.len < size && own < size.div_ceil(2)
    }

    /// Puts a message into the mailbox of the actor `key`, or holds it.
    pub(super) fn deliver<M: Send + 'static>(
        &mut self,
        router: &Router,
        mailboxes: &Mailboxes<'_, M>,
        key: &str,
        mut envelope: Envelope<M>,
        admission: Admission,
        lease: Lease,
    ) -> Result<(), Undelivered<M>> {
        let is_open = lease == Lease::Valid
            && !self.awaits_states
            && self
                .handoff
                .as_ref()
                .is_none_or(|handoff| handoff.admits(key));

        if is_open && !self.held.contains_key(key) {
            let actor = match Self::actor(&mut self.handoff, router, mailboxes.get_local, key) {
                Ok(actor) => actor,
                Err(reason) => return Err(Refused { envelope, reason }.into()),
            };

            if is_ask(&envelope) && actor.inner().load() > 0 {
                limit_wait(&mut envelope, router.environment());
            }

            let refused = match actor.inner().push(envelope) {
                Err(Undelivered::Refused(refused)) => refused,
                result => return result,
            };
            let reason = refused.reason;
            envelope = refused.envelope;

            let can_wait = match reason {
                RefusalReason::Full { may_wait } => {
                    may_wait || (admission == Admission::Accepted && !is_ask(&envelope))
                }
                // The next actor with this key can be created once this one has terminated.
                RefusalReason::Stopped => !router.is_stopping(),
                _ => false,
            };

            if !can_wait {
                return Err(Refused { envelope, reason }.into());
            }
        } else if is_ask(&envelope) {
            limit_wait(&mut envelope, router.environment());
        }

        if admission == Admission::Refusable && !self.has_room(router, key) {
            router.buffer_full.fetch_add(1, Ordering::Relaxed);
            let reason = FULL;
            return Err(Refused { envelope, reason }.into());
        }

        let envelope = map_envelope(envelope, mailboxes.erase);
        self.held_for(key).push_back(Queued::new(envelope));
        self.len += 1;
        Ok(())
    }

    /// Returns the actor `key`, and creates it if necessary. A running handoff learns of it.
    fn actor<M: Send + 'static>(
        handoff: &mut Option<Box<Handoff>>,
        router: &Router,
        get_local: &GetFn<M>,
        key: &str,
    ) -> Result<ActorRef<M>, RefusalReason> {
        let actor = get_local(key)?;
        if let Some(handoff) = handoff
            && let Some(cell) = router.cell(key)
        {
            handoff.add(key, cell);
        }

        Ok(actor)
    }

    fn held_for(&mut self, key: &str) -> &mut VecDeque<Queued<AnyMessage>> {
        self.has_new_key |= !self.held.contains_key(key);
        let held = self.held.entry(key.to_owned()).or_insert_with(|| Held {
            messages: VecDeque::new(),
            outlet: None,
        });
        &mut held.messages
    }

    /// Takes the messages that the actor `key` has not started back out of its mailbox.
    pub(super) fn recall(&mut self, router: &Router, key: &str, cell: &Arc<dyn AnyCell>) {
        // A pending wait would be granted the capacity, and keep the actor from passivating.
        if let Some(held) = self.held.get_mut(key) {
            held.outlet = None;
        }

        self.hold_first(key, (router.messages.recall)(Arc::clone(cell)));
    }

    /// Holds `envelopes` for the actor `key`, ahead of those that are held already.
    pub(super) fn hold_first(&mut self, key: &str, envelopes: VecDeque<Envelope<AnyMessage>>) {
        self.len += envelopes.len();
        for envelope in envelopes.into_iter().rev() {
            self.held_for(key).push_front(Queued::new(envelope));
        }
    }

    /// Moves held messages into the mailboxes. Returns whether to try again soon, because an actor
    /// is terminating. `refused` receives those that can never be delivered.
    pub(super) fn pump(
        &mut self,
        router: &Router,
        refused: &mut Vec<Refused<Routed<AnyMessage>>>,
        cx: &mut Context<'_>,
    ) -> bool {
        if self.awaits_states {
            return false;
        }

        let mut must_retry = false;
        let handoff = &mut self.handoff;
        let len = &mut self.len;

        self.held.retain(|key, held| {
            let is_open =
                router.has_lease() && handoff.as_ref().is_none_or(|handoff| handoff.admits(key));
            if !is_open {
                held.outlet = None;
                return !held.messages.is_empty();
            }

            while !held.messages.is_empty() {
                let outlet = match held.outlet.take() {
                    Some(outlet) => Ok(outlet),
                    None => Self::actor(handoff, router, &*router.messages.get_local, key)
                        .map(Outlet::new),
                };

                let ready = match outlet {
                    Ok(outlet) => held.outlet.insert(outlet).poll_ready(cx),
                    Err(reason) => Poll::Ready(Err(reason)),
                };
                let Poll::Ready(reserved) = ready else {
                    break;
                };

                // The next actor with this key can be created once this one has terminated.
                if reserved == Err(RefusalReason::Stopped) && !router.is_stopping() {
                    held.outlet = None;
                    must_retry = true;
                    break;
                }

                *len -= 1;
                let queued = held.messages.pop_front().expect("the queue is not empty");
                let failed = match (reserved, &mut held.outlet) {
                    (Ok(()), Some(outlet)) => outlet.send(queued),
                    _ => Some(Refused {
                        envelope: queued.envelope,
                        reason: reserved.err().unwrap_or(RefusalReason::Stopped),
                    }),
                };

                if let Some(Refused { envelope, reason }) = failed {
                    let envelope = with_key(key, envelope);
                    refused.push(Refused { envelope, reason });
                }
            }

            !held.messages.is_empty()
        });

        must_retry
    }

    /// Moves the held messages that have expired to `refused`.
    pub(super) fn remove_expired(&mut self, refused: &mut Vec<Refused<Routed<AnyMessage>>>) {
        for (key, held) in &mut self.held {
            for queued in take_expired(&mut held.messages) {
                self.len -= 1;
                refused.push(Refused {
                    envelope: with_key(key, queued.envelope),
                    reason: RefusalReason::Expired,
                });
            }
        }

        // The pump may end now, and only a new key starts it again.
        self.held.retain(|_, held| !held.messages.is_empty());
    }

    /// Returns the held messages, to be forwarded to the next owner.
    pub(super) fn into_messages(self) -> impl Iterator<Item = Queued<Routed<AnyMessage>>> {
        self.held.into_iter().flat_map(|(key, held)| {
            held.messages.into_iter().map(move |queued| Queued {
                envelope: with_key(&key, queued.envelope),
                span: queued.span,
                is_relayed: true,
            })
        })
    }
}

pub(super) fn take_expired<T>(queue: &mut VecDeque<Queued<T>>) -> VecDeque<Queued<T>> {
    let (expired, kept) = std::mem::take(queue)
        .into_iter()
        .partition(Queued::is_expired);
    *queue = kept;
    expired
}

/// Makes an ask expire unless its handler starts within [`QUEUE_SHARE`] of its remaining time.
fn limit_wait<M>(envelope: &mut Envelope<M>, environment: &Environment) {
    if let Some(inner) = envelope.attachment.take() {
        let now = Instant::now();
        let remaining = match inner.expires_at(environment) {
            Some(expires_at) => expires_at.saturating_duration_since(now),
            None => environment.default_timeout,
        };

        let start_by = saturating_instant_add(now, remaining.mul_f64(QUEUE_SHARE));
        envelope.attachment = Some(Arc::new(StartBy { start_by, inner }));
    }
}

struct StartBy {
    start_by: Instant,
    inner: Arc<dyn Attachment>,
}

impl Attachment for StartBy {
    fn inner(&self) -> Option<&dyn Attachment> {
        Some(&*self.inner)
    }

    fn on_start(&self, instance: u32) -> StartDecision {
        if Instant::now() < self.start_by {
            self.inner.on_start(instance)
        } else {
            StartDecision::Expired
        }
    }
}
