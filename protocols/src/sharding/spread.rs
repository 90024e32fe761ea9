//! [`spread`]: actors by key, each at the node that has its shard.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use futures::future::BoxFuture;
use greenroom::remote::RemoteMessage;
use greenroom::supervision::{OnFailure, Strategy};
use greenroom::{Actor, Entities, SpawnError, System};
use greenroom_protocols_core::sharding::shard_of;

use super::proxy::{EntityProxy, LocalLookup};
use super::routing::{AnyLocalEntities, RoutingTable};

/// The entities of one kind that are at this node.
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

/// Finds the actor of a key wherever it is; `factory` makes those that are here.
pub(super) async fn spawn_sharded_entities<K, A>(
    system: &System,
    routing: &Arc<RoutingTable>,
    name: &str,
    factory: impl Fn(&K) -> A + Send + Sync + 'static,
) -> Result<Entities<K, A::Msg>, SpawnError>
where
    K: Display + FromStr + Clone + Send + Sync + 'static,
    A: Actor<Msg: RemoteMessage>,
{
    let entities = system.entities(format!("{name}-here"), factory).await?;
    let (lookup_routing, local_entities) = (Arc::clone(routing), entities.clone());
    let lookup: LocalLookup<A::Msg> = Arc::new(move |key| {
        lookup_routing.owned_epoch(lookup_routing.shard_of(key))?;
        local_entities.get(&parse_key(key)?).ok()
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
        is_valid_key: parse_key::<K>(&key.to_string()).is_some(),
        key: key.to_string(),
        local_lookup: Arc::clone(&lookup),
        cached: None,
    });
    // What it can't hand on is lost, and what comes after that is not.
    let proxies = proxies.supervision(Strategy::independent().on_failure(|_| OnFailure::Resume));
    proxies.await
}

/// Parses an entity key. Returns `None` unless it displays as `text` again, because a lossy `FromStr`
/// would address a different entity.
pub(crate) fn parse_key<K: Display + FromStr>(text: &str) -> Option<K> {
    text.parse().ok().filter(|key: &K| key.to_string() == text)
}
