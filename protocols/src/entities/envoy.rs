//! [`Envoy`]: stands for an entity, wherever that is.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{FindError, PeerRef, RemoteMessage, ResolveError};
use greenroom_resilience::deadline::Deadline;
use tokio::time::{sleep, timeout};

use super::view::{View, Way};

/// Finds an entity at this node.
pub(super) type Find<M> = Arc<dyn Fn(&str) -> Option<ActorRef<M>> + Send + Sync>;

/// Hands on what it gets to the entity of a key, one message after the other, and keeps it while
/// the entity is on its way from one node to another.
pub(super) struct Envoy<M: Send + 'static> {
    pub(super) view: Arc<View>,
    /// Of the entities.
    pub(super) kind: Arc<str>,
    pub(super) key: String,
    /// Whether its node can make a key of that text.
    pub(super) is_readable: bool,
    pub(super) shard: u32,
    pub(super) here: Find<M>,
    /// The entity, and the epoch of its shard.
    pub(super) known: Option<(u64, ActorRef<M>)>,
}

impl<M: RemoteMessage> Envoy<M> {
    /// The entity, where it is now; nothing, if its node does not know yet that it has it.
    async fn find(&mut self, way: &Way<'_>) -> Result<Option<ActorRef<M>>, FindError> {
        let epoch = way.owner.epoch;
        if let Some((of, entity)) = &self.known
            && *of == epoch
            && !entity.is_stopped()
        {
            return Ok(Some(entity.clone()));
        }
        let found = if way.owner.node == self.view.me {
            (self.here)(&self.key)
        } else {
            let name = format!("{}/{}", self.kind, self.key);
            let entity = PeerRef::new(&self.view.node, way.owner.node.name(), &name);
            match entity.resolve().await {
                Err(ResolveError::Find(error @ FindError::OtherMessages { .. })) => {
                    return Err(error);
                }
                found => found.ok(),
            }
        };
        self.known = found.clone().map(|entity| (epoch, entity));
        Ok(found)
    }
}

impl<M: RemoteMessage> Actor for Envoy<M> {
    type Msg = M;

    async fn handle(&mut self, message: M, _: &mut Context<Self>) -> ActorResult {
        /// Before it is tried again.
        const PAUSE: Duration = Duration::from_millis(10);
        /// Before it is looked again where the entity is.
        const PATIENCE: Duration = Duration::from_secs(1);
        if !self.is_readable {
            let key = &self.key;
            return Err(Failure::message(format!(
                "the key {key:?} is for nobody: its `FromStr` has to read what its `Display` writes"
            )));
        }
        let mut message = Some(message);
        let view = Arc::clone(&self.view);
        while let Some(next) = message.take() {
            let way = view.way(self.shard).await;
            if Deadline::current().is_some_and(Deadline::is_expired) {
                return Err(Failure::message("it was on its way for too long"));
            }
            // Not for longer: its node may be gone, and others know that by then.
            let found = timeout(PATIENCE, self.find(&way)).await;
            let Some(entity) = found.unwrap_or(Ok(None))? else {
                message = Some(next);
                drop(way);
                sleep(PAUSE).await;
                continue;
            };
            // What is lost on the way is counted there.
            let mut tell = entity.tell(next).timeout(PATIENCE);
            if let Some(deadline) = Deadline::current() {
                // Who has asked does not count on it after that.
                tell = tell.deadline(deadline.remaining());
            }
            message = match tell.await {
                // It would be the same each time, and keep all that comes after it.
                Err(SendError::Policy(_)) => {
                    return Err(Failure::message(
                        "it can't be sent to its node: is it too long?",
                    ));
                }
                told => told.err().and_then(SendError::into_message),
            };
            if message.is_some() {
                self.known = None;
                drop(way);
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }
}
