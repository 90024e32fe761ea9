//! [`Endpoint`]: the reference through which a router receives the requests about states.

use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use super::protocol::StateMsg;
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{Envelope, RefusalReason, Refused, Reservation};
use crate::refs::{ActorRef, AnyActor, Deliver, Undelivered, Watcher, WatcherId};
use crate::remote::association::codec_scope::Message;
use crate::remote::routing::router::Router;
use crate::tree::AnyCell;

/// Handles each request at once, in the sender's task. It terminates with the actors' supervisor.
pub(super) struct Endpoint {
    id: ActorId,
    /// Weak, because the router's node holds what it has published.
    router: Weak<Router>,
    supervisor: Arc<dyn AnyCell>,
}

impl Endpoint {
    pub(super) fn of<S: Message>(router: &Arc<Router>) -> ActorRef<StateMsg<S>> {
        ActorRef::new(Arc::new(Self {
            id: router.environment().next_id(),
            router: Arc::downgrade(router),
            supervisor: Arc::clone(&router.supervisor),
        }))
    }
}

impl<S: Message> Deliver<StateMsg<S>> for Endpoint {
    fn push(&self, envelope: Envelope<StateMsg<S>>) -> Result<(), Undelivered<StateMsg<S>>> {
        let Some(router) = self.router.upgrade() else {
            let reason = RefusalReason::Stopped;
            return Err(Refused { envelope, reason }.into());
        };

        match envelope.message {
            StateMsg::List {
                claim,
                after,
                reply,
            } => reply.send(router.list_states(claim, after.as_deref())),
            StateMsg::Take { claim, key, reply } => {
                if let Some(state) = router.take_state(claim, &key) {
                    reply.send(*state.downcast().expect("a router has one type of states"));
                }
            }
            StateMsg::Close { claim, lost, reply } => {
                router.close_transfer(claim, &lost);
                reply.send(());
            }
            StateMsg::Poll {
                shard,
                after,
                reply,
            } => router.poll_losses(shard, after, reply),
        }

        Ok(())
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        _: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        *reservation = Reservation::Granted;
        Poll::Ready(Ok(()))
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<StateMsg<S>>,
    ) -> Result<(), Undelivered<StateMsg<S>>> {
        *reservation = Reservation::Idle;
        self.push(envelope)
    }

    fn release(&self, reservation: &mut Reservation) {
        *reservation = Reservation::Idle;
    }
}

impl AnyActor for Endpoint {
    fn id(&self) -> ActorId {
        self.id
    }

    fn owner_id(&self) -> ActorId {
        self.id
    }

    fn into_owner(self: Arc<Self>) -> Arc<dyn AnyActor> {
        self
    }

    fn path(&self) -> ActorPath {
        self.supervisor.path()
    }

    fn environment(&self) -> &Arc<Environment> {
        self.supervisor.environment()
    }

    // A peer may stop an actor, but not a whole type.
    fn stop(self: Arc<Self>) {}

    fn kill(self: Arc<Self>) {}

    fn restart(self: Arc<Self>) {}

    fn is_stopped(&self) -> bool {
        self.supervisor.header().stop_reason().is_some()
    }

    fn progress(&self) -> (Option<u64>, usize) {
        (None, 0)
    }

    fn utilization(&self) -> f64 {
        0.0
    }

    fn watch(&self, watcher: Watcher) {
        self.supervisor.watch(watcher);
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.supervisor.unwatch(watcher);
    }
}
