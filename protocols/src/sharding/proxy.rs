//! [`EntityProxy`]: the local actor that forwards messages to a sharded entity on any node.
//!
//! # Design
//!
//! Every node that references an entity reaches it through a local proxy actor. The reference
//! therefore stays valid when the entity moves, messages wait in an ordinary mailbox during a
//! handoff, and neither `ActorRef` nor the message loop has to know about sharding. The cost is one
//! extra message per send, even on the entity's own node.

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::pin;
use std::str::FromStr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use greenroom::codec::{decode_key, encode_key};
use greenroom::prelude::*;
use greenroom::remote::{ReconnectingRef, RemoteLookupError, RemoteMessage, ResolveError};
use greenroom::supervision::{OnFailure, Strategy};
use greenroom::{Actor, Entities, SpawnError, System};
use greenroom_protocols_core::sharding::shard_of;
use greenroom_resilience::deadline::Deadline;
use tokio::time::timeout;

use super::routing::{AnyLocalEntities, RouteGuard, RoutingTable};
use crate::host::Retry;

/// The fraction of an ask's remaining time that it may spend waiting for its entity. With all of
/// it, an overloaded entity would handle only asks whose callers are about to time out.
const QUEUE_SHARE: f64 = 0.8;

/// The entities of one type that this node hosts.
struct LocalEntities<K, M> {
    entities: Entities<K, M>,
    shard_count: u32,
}

impl<K, M> AnyLocalEntities for LocalEntities<K, M>
where
    K: Display + Send + Sync + 'static,
    M: Send + 'static,
{
    fn drain(&self, shards: Vec<u32>) -> BoxFuture<'static, ()> {
        let (entities, shard_count) = (self.entities.clone(), self.shard_count);
        Box::pin(async move {
            let in_shards =
                move |key: &str| shards.binary_search(&shard_of(key, shard_count)).is_ok();
            entities.drain_where(in_shards).await;
        })
    }

    fn kill_all(&self) {
        self.entities.kill_all();
    }
}

/// Spawns the locally hosted entities of one type, built by `factory`, and the proxies that forward
/// each key's messages to the node that owns its shard. Returns the proxies.
pub(super) async fn spawn_sharded_entities<K, A>(
    system: &System,
    routing: &Arc<RoutingTable>,
    name: &str,
    factory: impl Fn(&K) -> A + Send + Sync + 'static,
) -> Result<Entities<K, A::Msg>, SpawnError>
where
    K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
    A: Actor<Msg: RemoteMessage>,
{
    let entities = system.entities(format!("{name}-local"), factory).await?;
    let (lookup_routing, local_entities) = (Arc::clone(routing), entities.clone());
    let lookup: LocalLookup<A::Msg> = Arc::new(move |key| {
        lookup_routing.owned_epoch(lookup_routing.shard_of(key))?;
        local_entities.get(&decode_key(key).ok()?).ok()
    });
    let published_lookup = Arc::clone(&lookup);
    routing
        .node
        .publish_prefix(name, move |key| published_lookup(key));
    let shard_count = routing.config.shard_count;
    let local = Arc::new(LocalEntities {
        entities,
        shard_count,
    });
    routing.entity_types.lock().insert(name.to_owned(), local);
    let (routing, entity_type): (_, Arc<str>) = (Arc::clone(routing), name.into());
    let proxies = system.entities(name, move |key: &K| EntityProxy {
        routing: Arc::clone(&routing),
        entity_type: Arc::clone(&entity_type),
        shard: routing.shard_of(key),
        key: key.to_string(),
        local_lookup: Arc::clone(&lookup),
        cached: None,
    });
    // A failure loses only the message that could not be forwarded; resume with the next one.
    let proxies = proxies.supervision(Strategy::independent().on_failure(|_| OnFailure::Resume));
    proxies.validate_keys(|key| encode_key(key).map(drop)).await
}

/// A function that returns the local entity for a key, if this node owns its shard.
type LocalLookup<M> = Arc<dyn Fn(&str) -> Option<ActorRef<M>> + Send + Sync>;

/// Forwards messages in order to the entity for one key. During a handoff, they are buffered in
/// this actor's mailbox.
struct EntityProxy<M: RemoteMessage> {
    routing: Arc<RoutingTable>,
    entity_type: Arc<str>,
    key: String,
    shard: u32,
    local_lookup: LocalLookup<M>,
    /// The cached reference to the entity, with its shard's ownership epoch at the time of the
    /// lookup.
    cached: Option<(u64, Target<M>)>,
}

/// An entity on the node that owns its shard.
enum Target<M: RemoteMessage> {
    Local(ActorRef<M>),
    /// Does not resolve while the owner is disconnected. Messages therefore wait in the proxy,
    /// from where they can still go to the next owner, and not in the connection's buffer.
    Remote(ReconnectingRef<M>),
}

impl<M: RemoteMessage> EntityProxy<M> {
    /// Resolves the entity on the shard's current owner. Returns `None` if the lookup should be
    /// retried, for example because the owner has not yet learned of its assignment.
    async fn resolve(
        &mut self,
        route: &RouteGuard<'_>,
    ) -> Result<Option<ActorRef<M>>, RemoteLookupError> {
        let epoch = route.owner.epoch;
        self.cached.take_if(|(cached_epoch, target)| {
            *cached_epoch != epoch || matches!(target, Target::Local(entity) if entity.is_stopped())
        });
        if self.cached.is_none() {
            let target = if route.owner.node == self.routing.local_id {
                (self.local_lookup)(&self.key).map(Target::Local)
            } else {
                let name = format!("{}/{}", self.entity_type, self.key);
                let owner = route.owner.node.name();
                let entity = ReconnectingRef::new(&self.routing.node, owner, &name);
                Some(Target::Remote(entity))
            };
            self.cached = target.map(|target| (epoch, target));
        }
        let entity = match &self.cached {
            None => return Ok(None),
            Some((_, Target::Local(entity))) => return Ok(Some(entity.clone())),
            Some((_, Target::Remote(entity))) => entity,
        };
        let reassigned = self.routing.reassigned(self.shard, Some(epoch));
        match select(pin!(entity.resolve()), pin!(reassigned)).await {
            Either::Left((
                Err(ResolveError::Lookup(error @ RemoteLookupError::TypeMismatch { .. })),
                _,
            )) => Err(error),
            Either::Left((resolved, _)) => Ok(resolved.ok()),
            Either::Right(_) => Ok(None),
        }
    }
}

impl<M: RemoteMessage> Actor for EntityProxy<M> {
    type Msg = M;

    async fn handle(&mut self, message: M, _: &mut Context<Self>) -> ActorResult {
        /// The delay between forwarding attempts.
        const RETRY_DELAY: Duration = Duration::from_millis(10);
        /// The time limit for one lookup or send, after which the route is looked up again.
        const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
        if Deadline::current().is_none() {
            // An ask with the default timeout gets its deadline when its handler first suspends.
            suspend_once().await;
        }
        let (mut message, mut retry) = (Some(message), Retry::fixed(RETRY_DELAY));
        let routing = Arc::clone(&self.routing);
        while let Some(next) = message.take() {
            let route = routing.route(self.shard).await;
            if Deadline::current().is_some_and(Deadline::is_expired) {
                return Err(Failure::message(
                    "message deadline expired before it could be forwarded to the sharded entity",
                ));
            }
            // Bound the lookup: it holds the route, for which a handoff would wait.
            let resolved = timeout(ATTEMPT_TIMEOUT, self.resolve(&route)).await;
            let Some(entity) = resolved.unwrap_or(Ok(None))? else {
                message = Some(next);
                drop(route);
                retry.wait().await;
                continue;
            };
            // The remoting layer records messages lost in transit as dead letters.
            let mut tell = entity.tell(next).timeout(ATTEMPT_TIMEOUT);
            if let Some(deadline) = Deadline::current() {
                // Propagate the deadline, because the caller stops waiting after it.
                tell = tell.deadline(deadline.remaining().mul_f64(QUEUE_SHARE));
            }
            message = match tell.await {
                // A retry would fail in the same way and block all later messages.
                Err(SendError::Unprocessable(_)) => {
                    return Err(Failure::message(
                        "cannot send the message to the sharded entity's node; it may be too large",
                    ));
                }
                result => result.err().and_then(SendError::into_message),
            };
            if message.is_some() {
                self.cached = None;
                drop(route);
                retry.wait().await;
            }
        }
        Ok(())
    }
}

/// Suspends the task and wakes it at once. Unlike `yield_now`, it does not wait for an I/O poll.
async fn suspend_once() {
    let mut has_suspended = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_suspended, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
