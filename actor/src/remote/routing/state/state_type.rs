//! [`StateType`]: the operations that need the type of an actor or of its state.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::endpoint::Endpoint;
use super::protocol::{Claim, Page, StateMsg, endpoint_name};
use crate::behavior::{Actor, StateTransfer};
use crate::refs::{ActorRef, AskError};
use crate::remote::association::codec_scope::Message;
use crate::remote::messages::lookup::RemoteLookupError;
use crate::remote::node::Peer;
use crate::remote::routing::router::Router;

pub(super) type AnyState = Box<dyn Any + Send>;

type SaveFn = dyn Fn(&mut dyn Any) -> AnyState + Send + Sync;
type RestoreFn = dyn Fn(&mut dyn Any, AnyState) + Send + Sync;
type Lookup<'a> = BoxFuture<'a, Result<Box<dyn Source>, RemoteLookupError>>;
type Answer<'a, R> = BoxFuture<'a, Result<R, AskError>>;

/// The hooks of an actor type, and the way to its states on other nodes.
pub(in crate::remote::routing) struct StateType {
    pub(super) save: Box<SaveFn>,
    pub(super) restore: Box<RestoreFn>,
    pub(super) publish: fn(&Arc<Router>),
    pub(super) lookup: for<'a> fn(&'a Peer, &'a str) -> Lookup<'a>,
}

impl StateType {
    /// Returns the type of the states of `A`, if it takes them along.
    pub(in crate::remote::routing) fn of<A: Actor>() -> Option<Self> {
        let state_type = A::state_transfer()?.state_type.downcast();
        Some(*state_type.expect("`StateTransfer::new` stores this type"))
    }
}

#[cfg(feature = "remote")]
impl<A: Actor> StateTransfer<A> {
    /// Combines the hook that returns the state of an instance with the one that gives it to the
    /// next. The state can contain whatever a [remote message](crate::remote::RemoteMessage) can.
    #[must_use]
    pub fn new<S>(handoff: fn(&mut A) -> S, takeover: fn(&mut A, S)) -> Self
    where
        S: Serialize + DeserializeOwned + Send + 'static,
    {
        const ONE_TYPE: &str = "a router has one type of actors";

        let state_type = StateType {
            save: Box::new(move |actor| Box::new(handoff(actor.downcast_mut().expect(ONE_TYPE)))),
            restore: Box::new(move |actor, state| {
                let actor = actor.downcast_mut().expect(ONE_TYPE);
                takeover(actor, *state.downcast().expect(ONE_TYPE));
            }),
            publish: |router| {
                let endpoint = Endpoint::of::<S>(router);
                router.node.publish(endpoint_name(router.name()), &endpoint);
            },
            lookup: |peer, name| {
                Box::pin(async move {
                    let source = peer.lookup::<StateMsg<S>>(name).await?;
                    Ok(Box::new(source.reliable()) as _)
                })
            },
        };

        Self {
            state_type: Box::new(state_type),
            actor: PhantomData,
        }
    }
}

/// A node that may have the states of a shard. The caller limits the time of the requests.
pub(super) trait Source: Send + Sync {
    fn list(&self, claim: Claim, after: Option<String>) -> Answer<'_, Option<Page>>;

    fn take(&self, claim: Claim, key: String) -> Answer<'_, AnyState>;

    fn close(&self, claim: Claim, lost: Vec<String>) -> Answer<'_, ()>;
}

impl<S: Message> Source for ActorRef<StateMsg<S>> {
    fn list(&self, claim: Claim, after: Option<String>) -> Answer<'_, Option<Page>> {
        let ask = self.ask(|reply| StateMsg::List {
            claim,
            after,
            reply,
        });
        Box::pin(async { ask.timeout(Duration::MAX).await })
    }

    fn take(&self, claim: Claim, key: String) -> Answer<'_, AnyState> {
        let ask = self.ask(|reply| StateMsg::Take { claim, key, reply });
        Box::pin(async { Ok(Box::new(ask.timeout(Duration::MAX).await?) as _) })
    }

    fn close(&self, claim: Claim, lost: Vec<String>) -> Answer<'_, ()> {
        let ask = self.ask(|reply| StateMsg::Close { claim, lost, reply });
        Box::pin(async { ask.timeout(Duration::MAX).await })
    }
}
