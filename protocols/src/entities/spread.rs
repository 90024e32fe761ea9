//! [`spread`]: actors by key, each at the node that has its shard.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use futures::future::BoxFuture;
use greenroom::remote::RemoteMessage;
use greenroom::supervision::{OnFailure, Strategy};
use greenroom::{Actor, Entities, SpawnError, System};
use greenroom_protocols_core::placement::shard_of;

use super::envoy::{Envoy, Find};
use super::view::{Kind, View};

/// The entities of one kind that are at this node.
struct Here<K, M> {
    entities: Entities<K, M>,
    shards: u32,
}

impl<K, M> Kind for Here<K, M>
where
    K: Display + Send + Sync + 'static,
    M: Send + 'static,
{
    fn vacate(&self, shards: Vec<u32>) -> BoxFuture<'static, ()> {
        let (entities, count) = (self.entities.clone(), self.shards);
        Box::pin(async move {
            let which = move |key: &str| shards.binary_search(&shard_of(key, count)).is_ok();
            entities.vacate(which).await;
        })
    }

    fn evict(&self) {
        self.entities.evict();
    }
}

/// Finds the actor of a key wherever it is; `factory` makes those that are here.
pub(super) async fn spread<K, A>(
    system: &System,
    view: &Arc<View>,
    name: &str,
    factory: impl Fn(&K) -> A + Send + Sync + 'static,
) -> Result<Entities<K, A::Msg>, SpawnError>
where
    K: Display + FromStr + Clone + Send + Sync + 'static,
    A: Actor<Msg: RemoteMessage>,
{
    let entities = system.entities(format!("{name}-here"), factory).await?;
    let (own, found) = (Arc::clone(view), entities.clone());
    let find: Find<A::Msg> = Arc::new(move |key| {
        own.has(own.shard_of(key))?;
        found.get(&parse_key(key)?).ok()
    });
    let others = Arc::clone(&find);
    view.node.publish_each(name, move |key| others(key));
    let shards = view.settings.shards;
    let here = Arc::new(Here { entities, shards });
    view.kinds.lock().insert(name.to_owned(), here);
    let (view, kind): (_, Arc<str>) = (Arc::clone(view), name.into());
    let envoys = system.entities(name, move |key: &K| Envoy {
        view: Arc::clone(&view),
        kind: Arc::clone(&kind),
        shard: view.shard_of(key),
        is_readable: parse_key::<K>(&key.to_string()).is_some(),
        key: key.to_string(),
        here: Arc::clone(&find),
        known: None,
    });
    // What it can't hand on is lost, and what comes after that is not.
    let envoys = envoys.supervision(Strategy::independent().on_failure(|_| OnFailure::Resume));
    envoys.await
}

/// Parses an entity key. Returns `None` unless it displays as `text` again, because a lossy `FromStr`
/// would address a different entity.
pub(crate) fn parse_key<K: Display + FromStr>(text: &str) -> Option<K> {
    text.parse().ok().filter(|key: &K| key.to_string() == text)
}
