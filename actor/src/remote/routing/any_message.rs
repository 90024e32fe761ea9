//! [`AnyMessage`] and [`MessageType`]: the messages of sharded actors without their type.
//!
//! # Design
//!
//! The router uses only these, so that it is not compiled again for each actor type. A message is
//! boxed only if it waits or crosses a connection.

use std::any::{Any, type_name};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;

use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{Envelope, RefusalReason, Reservation};
use crate::refs::{ActorRef, AnyActor, Deliver, Forwarder, Undelivered, map_envelope};
use crate::remote::messages::lookup::RemoteLookupError;
use crate::remote::messages::remote_message::RemoteMessage;
use crate::remote::messages::routed::Routed;
use crate::remote::node::Peer;
use crate::tree::AnyCell;

pub(super) type AnyMessage = Box<dyn Any + Send>;

/// Returns the actor on this node for the text of a key, and creates it if necessary.
pub(super) type GetFn<M> = dyn Fn(&str) -> Result<ActorRef<M>, RefusalReason> + Send + Sync;

type Lookup<'a> = BoxFuture<'a, Result<ActorRef<Routed<AnyMessage>>, RemoteLookupError>>;

/// The operations that need the type of the messages.
pub(super) struct MessageType {
    pub(super) name: &'static str,
    pub(super) is_loss_tolerant: bool,
    pub(super) get_local: Box<GetFn<AnyMessage>>,
    /// Looks up the endpoint of a shard by its name.
    pub(super) lookup: for<'a> fn(&'a Peer, &'a str) -> Lookup<'a>,
    /// Takes the messages that an actor has not started back out of its mailbox.
    pub(super) recall: fn(Arc<dyn AnyCell>) -> VecDeque<Envelope<AnyMessage>>,
    /// Converts a `VecDeque` of typed envelopes.
    pub(super) erase_all: fn(Box<dyn Any + Send>) -> VecDeque<Envelope<AnyMessage>>,
    pub(super) dead_letter: fn(&Environment, &dyn Fn() -> ActorPath, DeadLetterReason, AnyMessage),
}

impl MessageType {
    pub(super) fn of<M: RemoteMessage>(get_local: Arc<GetFn<M>>) -> Self {
        Self {
            name: type_name::<M>(),
            is_loss_tolerant: M::IS_LOSS_TOLERANT,
            get_local: Box::new(move |key| Ok(convert(&get_local(key)?, restore, erase))),
            lookup: |peer, name| {
                Box::pin(async move {
                    let endpoint = peer.lookup::<Routed<M>>(name).await?;
                    Ok(convert(&endpoint, restore_routed, erase_routed))
                })
            },
            recall: |cell| {
                let actor = cell.into_any_ref().downcast::<ActorRef<M>>();
                actor
                    .map(|actor| actor.inner().recall())
                    .unwrap_or_default()
                    .into_iter()
                    .map(|envelope| map_envelope(envelope, erase))
                    .collect()
            },
            erase_all: |envelopes| {
                restore::<VecDeque<Envelope<M>>>(envelopes)
                    .into_iter()
                    .map(|envelope| map_envelope(envelope, erase))
                    .collect()
            },
            dead_letter: |environment, path, reason, message| {
                let variant = type_name::<M>();
                let message = Some(restore::<M>(message));
                environment
                    .dead_letters
                    .record(path, variant, reason, message);
            },
        }
    }
}

pub(super) fn erase<M: Send + 'static>(message: M) -> AnyMessage {
    Box::new(message)
}

pub(super) fn restore<M: 'static>(message: AnyMessage) -> M {
    *message
        .downcast()
        .expect("a router has one type of messages")
}

pub(super) fn erase_routed<M: Send + 'static>(routed: Routed<M>) -> Routed<AnyMessage> {
    routed.map(erase)
}

pub(super) fn restore_routed<M: 'static>(routed: Routed<AnyMessage>) -> Routed<M> {
    routed.map(restore)
}

/// Returns a reference to `target` that converts each message with `forward`, and a refused one
/// with `back`.
fn convert<N: Send + 'static, M: Send + 'static>(
    target: &ActorRef<M>,
    forward: fn(N) -> M,
    back: fn(M) -> N,
) -> ActorRef<N> {
    let target = Arc::clone(target.inner());
    ActorRef::new(Arc::new(Converted {
        target,
        forward,
        back,
    }))
}

/// Like the target of [`ActorRef::adapt`], but it can return a refused message to its sender.
struct Converted<N, M> {
    target: Arc<dyn Deliver<M>>,
    forward: fn(N) -> M,
    back: fn(M) -> N,
}

impl<N, M> Forwarder for Converted<N, M> {
    fn own_id(&self) -> ActorId {
        self.target.id()
    }

    fn target(&self) -> &dyn AnyActor {
        &*self.target
    }

    fn target_arc(&self) -> Arc<dyn AnyActor> {
        Arc::clone(&self.target) as _
    }
}

impl<N: Send + 'static, M: 'static> Deliver<N> for Converted<N, M> {
    fn push(&self, envelope: Envelope<N>) -> Result<(), Undelivered<N>> {
        self.target
            .push(map_envelope(envelope, self.forward))
            .map_err(|error| error.map(self.back))
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        self.target.poll_reserve(reservation, cx)
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<N>,
    ) -> Result<(), Undelivered<N>> {
        let envelope = map_envelope(envelope, self.forward);
        self.target
            .push_reserved(reservation, envelope)
            .map_err(|error| error.map(self.back))
    }

    fn release(&self, reservation: &mut Reservation) {
        self.target.release(reservation);
    }

    fn is_remote(&self) -> bool {
        self.target.is_remote()
    }
}
