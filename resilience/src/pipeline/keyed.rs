//! [`KeyedPipeline`]: one pipeline per key, with bounded memory.
//!
//! # Design
//!
//! Apart from the keyed rate limiter, which needs much less memory per key, this is the only
//! per-key policy. A breaker, bulkhead or retry budget per key is a pipeline with one policy, so
//! the capacity and eviction rules are defined once. A pipeline that enforces a limit is never
//! evicted, because traffic on other keys could then lift that limit. A key that does not fit gets
//! a pipeline that rejects every call, so the rejection reaches callers, events and metrics in the
//! same way as any other.

use std::borrow::Borrow;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;

use super::builder::{Idempotency, PipelineBuilder};
use super::events::{EventBus, PipelineEvents};
use super::name::PipelineName;
use super::pipeline::{Pipeline, Shared};
use super::policy_state::{EvictionCost, Policy};
use super::reloadable::PolicyGuard;
use crate::clock::CachedNow;
use crate::config_error::ConfigError;
use crate::error_classifiers::ErrorClassifiers;
use crate::eviction::{LruMap, remove_cheapest, rotate_to_unused};
use crate::lock_backoff::lock_with_backoff;

/// The maximum capacity, which is also that of the keyed rate limiter.
const MAX_KEYS: usize = u32::MAX as usize - 1;

/// A bounded map with one pipeline per key, all built from one builder. Use it for a circuit
/// breaker per host, a bulkhead per tenant or a rate limit per client.
///
/// A key's pipeline is created on first use and keeps its state until it is evicted. It is never
/// evicted while it is *in use*: a clone of it exists, its rate limit is not fully replenished, or
/// its breaker is manually controlled or within its open duration. When the map is full, a new key
/// replaces one of the least recently used other pipelines, in this order of preference:
///
/// 1. An idle pipeline: its breaker is closed, neither its breaker nor its throttle has a failure
///    in its window, its retry budget is unused, its hedge has no history, and its adaptive limit
///    has its initial value.
/// 2. A pipeline that has statistics, such as failure counts, retry counts or a breaker that waits
///    for trial calls. They are lost, and [`evicted`](Self::evicted) counts the eviction.
///
/// If all pipelines are in use, or the 64 least recently used ones, calls for the new key are
/// rejected with [`TooManyKeys`](super::RejectReason::TooManyKeys), and
/// [`rejected`](Self::rejected) counts the lookup. If either count rises, more keys are active than
/// the capacity allows.
///
/// All pipelines have the builder's name, including in errors and metrics, because keys may contain
/// personal data. They share their counters, which `report_metrics` (feature `metrics`) reports. Do
/// not rely on the gauges of a single pipeline, because each overwrites those of the others.
///
/// Each key gets different jitter. If the builder has a seed, the pipelines use consecutive seeds
/// starting from it.
///
/// To share a `KeyedPipeline`, wrap it in an [`Arc`](std::sync::Arc).
///
/// # Examples
///
/// ```
/// use greenroom_resilience::pipeline::{CallError, KeyedPipeline, Pipeline};
/// use greenroom_resilience::{CircuitBreakerConfig, BulkheadConfig};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Pipeline::builder("shards")
///     .circuit_breaker(CircuitBreakerConfig::consecutive_failures(1))
///     .bulkhead(BulkheadConfig::max_concurrent_calls(16));
/// let shards = KeyedPipeline::<String>::new(builder, 1_000)?;
///
/// let failed = shards.get("north").call(|| async { Err::<u32, _>("down") }).await;
/// assert!(matches!(failed, Err(CallError::Inner("down", ..))));
///
/// let rejected = shards.get("north").call(|| async { Ok::<_, &str>(1) }).await;
/// assert!(matches!(rejected, Err(CallError::Rejected(..))));
/// assert_eq!(shards.get("south").call(|| async { Ok::<_, &str>(2) }).await, Ok(2));
/// # Ok(())
/// # }
/// ```
pub struct KeyedPipeline<K> {
    builder: PipelineBuilder,
    /// The event bus shared by the pipelines of all keys.
    event_bus: Arc<EventBus>,
    capacity: usize,
    /// The pipeline for keys that do not fit, which rejects every call.
    pub(super) rejecting: Pipeline,
    table: Mutex<Table<K>>,
}

struct Table<K> {
    entries: LruMap<K, Pipeline>,
    created: u64,
    evicted: u64,
    rejected: u64,
}

impl<K: Hash + Eq> KeyedPipeline<K> {
    /// Creates a map that builds pipelines from `builder` and holds at most `capacity` keys.
    ///
    /// Memory is allocated as keys are added. The size per key depends on the policies, from a few
    /// hundred bytes for a bulkhead to a few kilobytes for a retry with a budget.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if [`PipelineBuilder::build`] would, or if `capacity` is not 1 to
    /// `u32::MAX - 1`.
    pub fn new(builder: PipelineBuilder, capacity: usize) -> Result<Self, ConfigError> {
        if !(1..=MAX_KEYS).contains(&capacity) {
            return Err(ConfigError::new(
                "capacity",
                &format!("must be 1 to `u32::MAX - 1` keys, but is {capacity}"),
            ));
        }

        // Build once, so that an invalid builder fails here and its lints are logged only once.
        builder.clone().build()?;

        let table = Table {
            entries: LruMap::default(),
            created: 0,
            evicted: 0,
            rejected: 0,
        };

        let event_bus = Arc::new(EventBus::new(builder.name()));
        let rejecting = Pipeline::from(Shared {
            name: PipelineName::new(builder.name()),
            event_bus: Arc::clone(&event_bus),
            policies: Box::new([Policy::TooManyKeys { capacity }]),
            idempotency: Idempotency::Unspecified,
            error_classifiers: ErrorClassifiers::default(),
            lints: Box::default(),
            needs_queue_delay: false,
            needs_start_time: false,
            retrier: None,
            reloadable_id: None,
        });

        Ok(Self {
            event_bus,
            rejecting,
            builder,
            capacity,
            table: Mutex::new(table),
        })
    }

    /// Returns the pipeline for `key`, creating it if the key is not present.
    ///
    /// Never waits for capacity. If there is no room for the key, returns a pipeline that has no
    /// policies and rejects every call with [`TooManyKeys`](super::RejectReason::TooManyKeys). Call
    /// this method for each call instead of storing the result. For a key that is present, the cost
    /// is one short lock and a lookup.
    pub fn get<Q>(&self, key: &Q) -> Pipeline
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
    {
        let seed_offset = {
            let mut table = lock_with_backoff(&self.table);
            if let Some(pipeline) = table.find(key) {
                return pipeline;
            }

            let seed_offset = table.created;
            table.created += 1;
            seed_offset
        };

        let key = key.to_owned();
        let pipeline = self.build_pipeline(seed_offset);

        let mut table = lock_with_backoff(&self.table);
        // Another thread may have inserted the key while the lock was released.
        if let Some(pipeline) = table.find(key.borrow()) {
            return pipeline;
        }

        let mut evicted = None;
        if table.entries.len() >= self.capacity {
            evicted = table.evict();
            if evicted.is_none() {
                table.rejected += 1;
                return self.rejecting.clone();
            }
        }

        table.entries.insert(key, pipeline.clone());

        // Dropping a key runs user code, so release the lock first.
        drop(table);
        drop(evicted);
        pipeline
    }

    /// Subscribes to future events of the pipelines of all keys; see [`events`](super::events).
    /// Events do not include the key.
    pub fn subscribe(&self) -> PipelineEvents {
        self.event_bus.subscribe()
    }

    /// Returns the number of keys present, which never exceeds the capacity.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.lock().entries.len()
    }

    /// Returns `true` if no key is present.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of evictions that lost statistics. Evictions of idle pipelines are not
    /// counted.
    #[must_use]
    pub fn evicted(&self) -> u64 {
        self.table.lock().evicted
    }

    /// Returns how often [`get`](Self::get) had no room for a key.
    #[must_use]
    pub fn rejected(&self) -> u64 {
        self.table.lock().rejected
    }

    fn build_pipeline(&self, seed_offset: u64) -> Pipeline {
        self.builder
            .clone()
            .with_seed_offset(seed_offset)
            .build_with_event_bus(&self.event_bus)
            .expect("the builder was validated in `new`")
    }
}

impl<K: Hash + Eq> Table<K> {
    fn find<Q>(&mut self, key: &Q) -> Option<Pipeline>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        self.entries.to_back(key).cloned()
    }

    /// Evicts and returns one entry, or returns `None` if it finds none that is not in use.
    fn evict(&mut self) -> Option<(K, Pipeline)> {
        let is_in_use = |pipeline: &Pipeline| eviction_cost(pipeline) == EvictionCost::ActiveState;
        if !rotate_to_unused(&mut self.entries, is_in_use) {
            return None;
        }

        // The candidate costs no more than the oldest entry, so it is not in use either.
        let (entry, cost) = remove_cheapest(&mut self.entries, eviction_cost)?;
        if cost != EvictionCost::Free {
            self.evicted += 1;
        }
        Some(entry)
    }
}

/// Returns how much state evicting `pipeline` would lose. Locks its policies one at a time.
fn eviction_cost(pipeline: &Pipeline) -> EvictionCost {
    // No new clone can appear after this check: cloning needs the table lock or an existing clone.
    if pipeline.is_shared() {
        return EvictionCost::ActiveState;
    }

    let mut now = CachedNow::default();
    let mut guard = PolicyGuard::default();
    let policies = &guard.load(pipeline).policies;
    policies
        .iter()
        .map(|policy| policy.eviction_cost(&mut now))
        .max()
        .unwrap_or_default()
}

/// Omits the keys, because they may contain addresses or personal data.
impl<K> fmt::Debug for KeyedPipeline<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyedPipeline")
            .field("builder", &self.builder)
            .field("capacity", &self.capacity)
            .finish_non_exhaustive()
    }
}
