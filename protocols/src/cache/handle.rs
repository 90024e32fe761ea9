//! [`DistributedCache`]: the handle to a distributed cache.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use greenroom::codec;
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, Failure};
use greenroom_machine::NodeName;
use greenroom_protocols_core::cache::{DistributedCacheConfig, Input, LoadError};
use greenroom_resilience::{Deadline, logging};
use parking_lot::RwLock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::batcher::{Batchers, Lookup};
use super::error::CacheError;
use super::host::{CacheHost, HostMsg, Loaded, Loader, Node, Request, Shared, load_failed};
use super::store::SharedStore;
use crate::host::{Driver, DriverMsg};
use crate::membership::{Membership, PeerGroup, local_member_id};
use crate::statistics::{Sample, Statistics, samples};

/// The schema version of all values. They are not durable, so they are never migrated.
const VERSION: u32 = 1;

type DriverRef = ActorRef<DriverMsg<CacheHost>>;

/// A handle to a distributed cache with keys `K` and values `V`. Cheap to clone. The cache runs
/// until its system shuts down. The guide `docs/cluster/cache.md` has an example and the
/// guarantees.
pub struct DistributedCache<K, V> {
    shared: Arc<Shared>,
    driver: DriverRef,
    types: PhantomData<fn(K) -> V>,
}

impl<K, V> DistributedCache<K, V>
where
    K: Display + FromStr + PartialEq + 'static,
    V: Serialize + DeserializeOwned + 'static,
{
    /// Returns the value of `key`, which its owner loads if necessary.
    ///
    /// Waits for each owner for at most [`DistributedCacheConfig::request_timeout`], and loads the
    /// value on this node if none answers.
    ///
    /// # Errors
    ///
    /// Returns [`CacheError::Load`] if the load failed, [`KeyTooLong`](CacheError::KeyTooLong) or
    /// [`Codec`](CacheError::Codec) for an invalid key or value, and
    /// [`Unavailable`](CacheError::Unavailable) if this node's cache did not answer either, or the
    /// caller's [`Deadline`] has passed.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. A load that has started continues, and its value is stored.
    pub async fn get(&self, key: &K) -> Result<V, CacheError> {
        let key = encode_key(key)?;
        let bytes = fetch(&self.shared, &self.driver, key).await?;
        Ok(codec::decode(&bytes, VERSION, |value| value.unsupported())?)
    }

    /// Removes `key` from all hosts, and keeps the loads in progress from storing it. Call it
    /// after changing the source of truth. Waits for the confirmation of every host that this node
    /// knows, for at most [`DistributedCacheConfig::invalidation_timeout`]. A node that has just
    /// started knows no other [`hosts`](Self::hosts) yet, and reaches them only if it keeps
    /// running.
    ///
    /// At most [`DistributedCacheConfig::retained_invalidations`] calls run at a time on one node.
    /// Further calls first wait for their turn.
    ///
    /// # Errors
    ///
    /// Returns [`CacheError::Unconfirmed`] if a host did not confirm,
    /// [`KeyTooLong`](CacheError::KeyTooLong) or [`Codec`](CacheError::Codec) for an invalid key,
    /// and [`Unavailable`](CacheError::Unavailable) if this node's cache did not answer.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the key may or may not be invalidated.
    pub async fn invalidate(&self, key: &K) -> Result<(), CacheError> {
        let key = encode_key(key)?;

        let permit = self.shared.invalidation_permits.acquire();
        let _permit = match Deadline::current() {
            Some(deadline) => timeout(deadline.remaining(), permit).await,
            None => Ok(permit.await),
        }
        .map_err(|error| CacheError::Unavailable(error.to_string()))?;

        let invalidate = |reply| DriverMsg::Input(Input::Invalidate(key, reply));
        let limit = 2 * self.shared.config.invalidation_timeout();
        self.driver
            .ask(invalidate)
            .timeout(limit)
            .await
            .map_err(|error| CacheError::Unavailable(error.to_string()))?
    }

    /// Returns the names of the nodes that own `key` in this node's view, the primary first.
    #[must_use]
    pub fn owners(&self, key: &K) -> Vec<String> {
        let key = key.to_string();
        let placement = self.shared.placement.read();
        placement.owners(&key).map(NodeName::to_string).collect()
    }

    /// Returns the sorted names of the hosts in this node's view, including this node.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        let placement = self.shared.placement.read();
        placement.hosts().iter().map(NodeName::to_string).collect()
    }
}

/// Starts a [`DistributedCache`] without a `Cluster`.
pub trait DistributedCacheExt<K, V>: Sized {
    /// Makes this node a host of the cache `name`, without waiting for other hosts. `loader` reads
    /// the value of a key from the source of truth, and must do the same on all nodes.
    ///
    /// # Errors
    ///
    /// Returns [`CacheError::Config`] or [`CacheError::Spawn`].
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the cache may still start.
    fn start<F>(
        membership: &Membership,
        name: &str,
        config: DistributedCacheConfig,
        loader: impl FnOnce(K) -> F + Clone + Send + Sync + 'static,
    ) -> impl Future<Output = Result<Self, CacheError>> + Send
    where
        F: Future<Output = Result<V, Failure>> + Send + 'static;
}

#[doc(hidden)]
impl<K, V> DistributedCacheExt<K, V> for DistributedCache<K, V>
where
    K: Display + FromStr + PartialEq + 'static,
    V: Serialize + DeserializeOwned + 'static,
{
    async fn start<F>(
        membership: &Membership,
        name: &str,
        config: DistributedCacheConfig,
        loader: impl FnOnce(K) -> F + Clone + Send + Sync + 'static,
    ) -> Result<Self, CacheError>
    where
        F: Future<Output = Result<V, Failure>> + Send + 'static,
    {
        let limit = config.values().max_value_bytes;
        let loader: Loader = Arc::new(move |key: &str| match codec::decode_key(key) {
            Ok(key) => loader.clone()(key)
                .map(move |value| encode(value, limit))
                .boxed(),
            Err(error) => ready(Err(LoadError::Codec(error.to_string()))).boxed(),
        });

        let (shared, driver) = spawn(membership, name, config, loader).await?;
        Ok(Self {
            shared,
            driver,
            types: PhantomData,
        })
    }
}

fn encode_key<K: Display + FromStr + PartialEq>(key: &K) -> Result<String, CacheError> {
    let key = codec::encode_key(key)?;
    if key.len() > DistributedCacheConfig::MAX_KEY_BYTES {
        return Err(CacheError::KeyTooLong(key.len()));
    }
    Ok(key)
}

fn encode<V: Serialize + DeserializeOwned>(value: Result<V, Failure>, limit: usize) -> Loaded {
    let value = value.map_err(|failure| load_failed(&failure))?;
    let bytes =
        codec::encode(VERSION, &value).map_err(|error| LoadError::Codec(error.to_string()))?;

    let size = bytes.len();
    if size > limit {
        return Err(LoadError::TooLarge { size, limit });
    }

    // Spare capacity would not count toward the byte limit.
    Ok(bytes.into_boxed_slice().into())
}

fn spawn<'a>(
    membership: &'a Membership,
    name: &'a str,
    config: DistributedCacheConfig,
    loader: Loader,
) -> BoxFuture<'a, Result<(Arc<Shared>, DriverRef), CacheError>> {
    Box::pin(async move {
        let id = local_member_id(&membership.node);
        let store = SharedStore::new(config.values().max_bytes);
        let machine = Node::new(id.name.clone(), id.generation.nonce(), config, store)?;

        let shared = Arc::new(Shared {
            name: name.to_owned(),
            node: id.name,
            config,
            started_at: Instant::now(),
            store: machine.store().clone(),
            placement: RwLock::new(Arc::clone(machine.placement())),
            servers: PeerGroup::new(membership, format!("greenroom.cache-get.{name}")),
            batchers: Batchers::default(),
            runtime: OnceLock::new(),
            peers: PeerGroup::new(membership, format!("greenroom.cache.{name}")),
            invalidation_permits: Semaphore::new(config.values().retained_invalidations),
            hits: AtomicU64::new(0),
            failovers: AtomicU64::new(0),
        });

        let host = CacheHost::new(Arc::clone(&shared), loader);
        let mut driver = Some(Driver::with_start_time(shared.started_at, machine, host));
        let factory = move || driver.take().expect("a temporary actor is created once");
        let driver = membership
            .system
            .spawn(format!("cache-{name}"), factory)
            .restart(RestartType::Temporary)
            .essential()
            .await?;

        Ok((shared, driver))
    })
}

/// Returns the encoded value from this node's store, or else from the first owner that answers.
async fn fetch(shared: &Shared, driver: &DriverRef, key: String) -> Result<Bytes, CacheError> {
    let placement = Arc::clone(&shared.placement.read());
    let owners = placement.owners(&key);

    let is_owner = owners.clone().any(|owner| *owner == shared.node);
    // A node that has stopped no longer applies invalidations.
    if is_owner
        && !driver.is_stopped()
        && let Some(value) = shared.lookup(&key)
    {
        return Ok(value);
    }

    for owner in owners {
        if *owner == shared.node {
            break;
        }

        match ask_owner(shared, owner, &key).await {
            Ok(loaded) => return Ok(loaded?),
            // The owner is not at fault, and no time is left to ask another.
            Err(error) if Deadline::current().is_some_and(Deadline::is_expired) => {
                return Err(CacheError::Unavailable(error.to_string()));
            }
            Err(error) => {
                shared.failovers.fetch_add(1, Ordering::Relaxed);
                logging::debug!(cache = shared.name, %owner, %error, "cache owner did not answer");
            }
        }
    }

    let get = |reply| DriverMsg::Host(HostMsg::Request(Request::Get(key, reply)));
    let loaded = driver
        .ask(get)
        .timeout(shared.config.request_timeout())
        .await
        .map_err(|error| CacheError::Unavailable(error.to_string()))?;
    Ok(loaded?)
}

async fn ask_owner(shared: &Shared, owner: &NodeName, key: &str) -> Result<Loaded, Failure> {
    let mut limit = shared.config.request_timeout();
    // A connected owner resolves at once, without the cost of a timer.
    let server = match shared.servers.resolve(owner).now_or_never() {
        Some(server) => server?,
        None => {
            let started_at = Instant::now();
            let server = Box::pin(timeout(limit, shared.servers.resolve(owner))).await??;
            limit = limit.saturating_sub(started_at.elapsed());
            server
        }
    };

    let batcher = shared.batchers.get(owner);
    // A batch has one timeout, so a get that has less time than the others is sent individually.
    if batcher.is_busy()
        && limit == shared.config.request_timeout()
        && Deadline::current().is_none()
        && let Some(runtime) = shared.runtime.get()
    {
        let answer = batcher.push(runtime, &server, key.to_owned(), limit);
        match answer.await?? {
            Lookup::Hit(value) => return Ok(Ok(value)),
            Lookup::Miss(remaining) => limit = remaining,
        }
    }

    let get = server.ask(|reply| Request::Get(key.to_owned(), reply));
    Ok(get.timeout(limit).await?)
}

impl<K: 'static, V: 'static> Statistics for DistributedCache<K, V> {
    const KIND: &'static str = "caches";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let query = DriverMsg::query(|node: &Node, _| node.stats());
        let stats = self.driver.ask(query).await.ok()?;

        let shared = &self.shared;
        let (entries, bytes) = shared.store.usage();
        let hosts = shared.placement.read().hosts().len();

        Some(samples! {
            /// The hosts in this node's view.
            "greenroom_cache_hosts" => hosts,
            /// The entries on this node, including expired ones.
            "greenroom_cache_entries" => entries,
            /// The size of the entries on this node.
            "greenroom_cache_size_bytes" => bytes,
            /// Gets that this node answered from its store.
            "greenroom_cache_hits_total" => shared.hits.load(Ordering::Relaxed),
            /// Loads that this node started.
            "greenroom_cache_loads_total" => stats.loads,
            /// Loads that produced no value.
            "greenroom_cache_failed_loads_total" => stats.failed_loads,
            /// Gets that joined a load in progress.
            "greenroom_cache_coalesced_total" => stats.coalesced,
            /// Gets that were refused because of overload.
            "greenroom_cache_refused_total" => stats.refused,
            /// Values whose lease ended before they arrived.
            "greenroom_cache_discarded_total" => stats.discarded,
            /// Requests that an owner did not answer.
            "greenroom_cache_failovers_total" => shared.failovers.load(Ordering::Relaxed),
            /// Invalidations started on this node.
            "greenroom_cache_invalidations_total" => stats.invalidations,
            /// Invalidations that timed out.
            "greenroom_cache_unconfirmed_invalidations_total" => stats.unconfirmed_invalidations,
            /// Clears of the store after missed invalidations.
            "greenroom_cache_clears_total" => stats.clears,
        })
    }
}

impl<K, V> Clone for DistributedCache<K, V> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            driver: self.driver.clone(),
            types: PhantomData,
        }
    }
}

impl<K, V> fmt::Debug for DistributedCache<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DistributedCache")
            .field("name", &self.shared.name)
            .field("config", &self.shared.config)
            .finish_non_exhaustive()
    }
}
