//! [`EntityProxy`]: stands for an entity, wherever that is.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{PeerRef, RemoteLookupError, RemoteMessage, ResolveError};
use greenroom_resilience::deadline::Deadline;
use tokio::time::{sleep, timeout};

use super::routing::{RouteGuard, RoutingTable};

/// Finds an entity at this node.
pub(super) type LocalLookup<M> = Arc<dyn Fn(&str) -> Option<ActorRef<M>> + Send + Sync>;

/// Hands on what it gets to the entity of a key, one message after the other, and keeps it while
/// the entity is on its way from one node to another.
pub(super) struct EntityProxy<M: Send + 'static> {
    pub(super) routing: Arc<RoutingTable>,
    /// Of the entities.
    pub(super) entity_type: Arc<str>,
    pub(super) key: String,
    /// Whether its node can make a key of that text.
    pub(super) is_valid_key: bool,
    pub(super) shard: u32,
    pub(super) local_lookup: LocalLookup<M>,
    /// The entity, and the epoch of its shard.
    pub(super) cached: Option<(u64, ActorRef<M>)>,
}

impl<M: RemoteMessage> EntityProxy<M> {
    /// The entity, where it is now; nothing, if its node does not know yet that it has it.
    async fn resolve(
        &mut self,
        route: &RouteGuard<'_>,
    ) -> Result<Option<ActorRef<M>>, RemoteLookupError> {
        let epoch = route.owner.epoch;
        if let Some((cached_epoch, entity)) = &self.cached
            && *cached_epoch == epoch
            && !entity.is_stopped()
        {
            return Ok(Some(entity.clone()));
        }
        let resolved = if route.owner.node == self.routing.local_id {
            (self.local_lookup)(&self.key)
        } else {
            let name = format!("{}/{}", self.entity_type, self.key);
            let entity = PeerRef::new(&self.routing.node, route.owner.node.name(), &name);
            match entity.resolve().await {
                Err(ResolveError::Lookup(error @ RemoteLookupError::TypeMismatch { .. })) => {
                    return Err(error);
                }
                resolved => resolved.ok(),
            }
        };
        self.cached = resolved.clone().map(|entity| (epoch, entity));
        Ok(resolved)
    }
}

impl<M: RemoteMessage> Actor for EntityProxy<M> {
    type Msg = M;

    async fn handle(&mut self, message: M, _: &mut Context<Self>) -> ActorResult {
        /// Before it is tried again.
        const RETRY_DELAY: Duration = Duration::from_millis(10);
        /// Before it is looked again where the entity is.
        const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
        if !self.is_valid_key {
            let key = &self.key;
            return Err(Failure::message(format!(
                "the key {key:?} is for nobody: its `FromStr` has to read what its `Display` writes"
            )));
        }
        let mut message = Some(message);
        let routing = Arc::clone(&self.routing);
        while let Some(next) = message.take() {
            let route = routing.route(self.shard).await;
            if Deadline::current().is_some_and(Deadline::is_expired) {
                return Err(Failure::message("it was on its way for too long"));
            }
            // Not for longer: its node may be gone, and others know that by then.
            let resolved = timeout(ATTEMPT_TIMEOUT, self.resolve(&route)).await;
            let Some(entity) = resolved.unwrap_or(Ok(None))? else {
                message = Some(next);
                drop(route);
                sleep(RETRY_DELAY).await;
                continue;
            };
            // What is lost on the way is counted there.
            let mut tell = entity.tell(next).timeout(ATTEMPT_TIMEOUT);
            if let Some(deadline) = Deadline::current() {
                // Who has asked does not count on it after that.
                tell = tell.deadline(deadline.remaining());
            }
            message = match tell.await {
                // It would be the same each time, and keep all that comes after it.
                Err(SendError::Unprocessable(_)) => {
                    return Err(Failure::message(
                        "it can't be sent to its node: is it too long?",
                    ));
                }
                result => result.err().and_then(SendError::into_message),
            };
            if message.is_some() {
                self.cached = None;
                drop(route);
                sleep(RETRY_DELAY).await;
            }
        }
        Ok(())
    }
}
