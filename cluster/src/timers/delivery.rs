//! Delivers the ticks of durable timers to entities.
//!
//! # Design
//!
//! Each node delivers the timers of the shards that it owns. The log's leader cannot do it, because
//! it may not host the entity type. Two nodes can deliver the same tick while a shard moves, which
//! at-least-once delivery allows, so no fencing is needed.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::panic::AssertUnwindSafe;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use greenroom::codec::{self, CodecError};
use greenroom::supervision::Backoff;
use greenroom::{Entities, Failure, Reply, System};
use greenroom_protocols::replicated_log::ProposeError;
use greenroom_protocols::sharding::Sharding;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::clock::{millis, system_time};
use super::handle::DurableTimers;
use super::table::{Command, Timer, TimerTable};
use crate::cluster::Cluster;
use crate::error::ClusterError;

/// The time between two reads of the due timers. Polling also notices clock steps and shard moves.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The most concurrent deliveries, so that the backlog after an outage does not overload the node.
const MAX_CONCURRENT_DELIVERIES: usize = 256;
/// The time after which a delivery no longer counts as concurrent, so that slow entities cannot
/// block the others.
const SLOW_DELIVERY: Duration = Duration::from_secs(1);
/// How long an entity has to acknowledge a tick, including its activation.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(60);

/// The message that an entity receives when one of its [durable timers](crate::timers) fires.
///
/// A redelivered tick has the same `id` and `due`, so that pair is an idempotency key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Tick {
    /// The name of the timer.
    pub name: String,
    /// The ID that [`DurableTimers::set`] returned.
    pub id: u64,
    /// The time at which the tick was scheduled.
    pub due: SystemTime,
    /// The number of later ticks of a periodic timer that are also due, and that this one replaces.
    /// It can be higher in a redelivery.
    pub missed: u64,
    #[serde(with = "serde_bytes")]
    payload: Vec<u8>,
}

impl Tick {
    /// Decodes the payload that was passed to [`DurableTimers::set_with_payload`].
    ///
    /// # Errors
    ///
    /// Returns [`CodecError`] if the payload does not match `T`.
    pub fn decode<T: Serialize + DeserializeOwned>(&self) -> Result<T, CodecError> {
        codec::decode(&self.payload, 1, |stored| stored.unsupported())
    }
}

impl Cluster {
    /// Delivers the ticks of `timers` to `entities` until the node shuts down. `convert` makes the
    /// actor's message from a tick and the reply that acknowledges it. Call this on every node that
    /// hosts the entities. The [module documentation](crate::timers) has an example.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if this node already delivers these timers, or has stopped.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the delivery is not started.
    pub async fn deliver_timers<K, M>(
        &self,
        timers: &DurableTimers<K>,
        entities: &Entities<K, M>,
        convert: impl Fn(Tick, Reply<()>) -> M + Send + Sync + 'static,
    ) -> Result<(), ClusterError>
    where
        K: Display + FromStr + Send + Sync + 'static,
        M: Send + 'static,
    {
        let start = async {
            let delivery = Arc::new(Delivery {
                system: self.system().clone(),
                sharding: self.services().await?.sharding,
                timers: timers.clone(),
                entities: entities.clone(),
                convert: Box::new(convert),
            });
            let cluster = self.clone();
            tokio::spawn(async move {
                cluster
                    .registry()
                    .until_shutdown(delivery.run(&cluster))
                    .await
            });
            Ok(())
        };
        self.registry()
            .start_named("timer delivery", &timers.entity_type, start)
            .await
    }
}

struct Delivery<K, M> {
    system: System,
    sharding: Sharding,
    timers: DurableTimers<K>,
    entities: Entities<K, M>,
    convert: Box<dyn Fn(Tick, Reply<()>) -> M + Send + Sync>,
}

impl<K, M> Delivery<K, M>
where
    K: Display + FromStr + Send + Sync + 'static,
    M: Send + 'static,
{
    async fn run(self: Arc<Self>, cluster: &Cluster) {
        let mut tasks = JoinSet::new();
        // The start of each running delivery, by timer ID.
        let mut running = BTreeMap::new();
        let mut is_failing = false;
        loop {
            sleep(POLL_INTERVAL).await;
            // Deliveries are forgotten only before a read, which then sees their outcomes.
            while let Some(Ok(id)) = tasks.try_join_next() {
                running.remove(&id);
            }
            if cluster.is_shutting_down() {
                continue;
            }
            let now = self.timers.clock.now();
            let due = self.read_due(now, running.clone()).await;
            if let (Err(error), false) = (&due, is_failing) {
                tracing::warn!(
                    entity_type = self.timers.entity_type, %error,
                    "failed to read the durable timers; ticks are delayed until their log recovers"
                );
            }
            is_failing = due.is_err();
            for (id, timer) in due.unwrap_or_default() {
                running.insert(id, Instant::now());
                tasks.spawn(Arc::clone(&self).deliver(id, timer, now));
            }
        }
    }

    /// Returns the timers that this node should start to deliver.
    async fn read_due(
        &self,
        now: u64,
        running: BTreeMap<u64, Instant>,
    ) -> Result<Vec<(u64, Timer)>, ProposeError> {
        let concurrent = running
            .values()
            .filter(|start| start.elapsed() < SLOW_DELIVERY);
        let limit = MAX_CONCURRENT_DELIVERIES.saturating_sub(concurrent.count());
        let (entity_type, sharding) = (self.timers.entity_type.clone(), self.sharding.clone());
        let query = move |table: &TimerTable| {
            let due = table.deliverable(&entity_type, now).filter(|(id, timer)| {
                !running.contains_key(id) && sharding.is_local(&timer.address.key)
            });
            due.take(limit)
                .map(|(id, timer)| (id, timer.clone()))
                .collect()
        };
        self.timers.log.read(query).await
    }

    /// Delivers one tick and records the outcome. Returns `id`.
    async fn deliver(self: Arc<Self>, id: u64, timer: Timer, now: u64) -> u64 {
        let Timer { address, due, .. } = &timer;
        let missed = timer
            .period
            .map_or(0, |period| now.saturating_sub(*due) / period);
        let tick = Tick {
            name: address.name.clone(),
            id,
            due: system_time(*due),
            missed,
            payload: timer.payload.clone(),
        };
        // The application's `convert` and key parser may panic.
        let result = AssertUnwindSafe(self.ask(&address.key, tick))
            .catch_unwind()
            .await;
        let result = result.unwrap_or_else(|_| Err(Failure::message("the conversion panicked")));
        #[cfg(feature = "metrics")]
        crate::metrics::count_tick(&self.system, &address.entity_type, result.is_ok());
        let outcome = match result {
            Ok(()) => Command::Acknowledge {
                id,
                due: *due,
                missed,
            },
            Err(failure) => self.postpone(id, &timer, &failure),
        };
        // Giving up would deliver the tick again on every poll while the log refuses writes.
        while let Err(error) = self.timers.log.propose(&outcome).await {
            tracing::debug!(id, %error, "failed to record the outcome of a tick; retrying");
            sleep(*RETRY_DELAY.start()).await;
        }
        id
    }

    async fn ask(&self, key: &str, tick: Tick) -> Result<(), Failure> {
        let entity = self.entities.get(&codec::decode_key(key)?)?;
        let ask = entity.ask(|reply| (self.convert)(tick, reply));
        Ok(ask.timeout(ACKNOWLEDGE_TIMEOUT).await?)
    }

    fn postpone(&self, id: u64, timer: &Timer, failure: &Failure) -> Command {
        let jitter = f64::from(self.system.random() as u32) / f64::from(u32::MAX);
        let delay = Backoff::exponential(RETRY_DELAY).delay(timer.failures, None, jitter);
        let failures = timer.failures.saturating_add(1);
        if failures.is_power_of_two() {
            let address = &timer.address;
            tracing::warn!(
                entity_type = address.entity_type,
                key = address.key,
                timer = address.name,
                failures,
                failure = format_args!("{failure:#}"),
                "the entity did not acknowledge the tick of a durable timer; retrying with backoff"
            );
        }
        let until = self.timers.clock.now().saturating_add(millis(delay));
        Command::Postpone {
            id,
            due: timer.due,
            failures,
            until,
        }
    }
}
