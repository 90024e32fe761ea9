//! Delivers the ticks of durable timers to entities.
//!
//! # Design
//!
//! Each node delivers the timers of the shards that it owns. The log's leader cannot do it, because
//! it may not host the entity type. Two nodes can deliver the same tick while a shard moves, which
//! at-least-once delivery allows, so no fencing is needed.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::{Duration, SystemTime};

use futures::future::select;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use greenroom::codec::{self, CodecError};
use greenroom::supervision::Backoff;
use greenroom::{Entities, Failure, Reply};
use greenroom_protocols::host::{Retry, WarningLimiter};
use greenroom_protocols::inspect::{Sample, Statistics};
use greenroom_protocols::replicated_log::ProposeError;
use greenroom_protocols::sharding::Sharding;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::clock::{self, millis, system_time};
use super::handle::DurableTimers;
use super::table::{Command, Timer, TimerTable};
use crate::node::LocalNode;

/// The minimum time between two reads of the timers, and their interval while any timer is due.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often a node that waits for a timer reads its clock, because a clock step is not an event.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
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

/// The delivery of the timers of one entity type on this node.
pub(crate) struct Delivery<K, M> {
    local: LocalNode,
    sharding: Sharding,
    timers: DurableTimers<K>,
    entities: Entities<K, M>,
    convert: Box<dyn Fn(Tick, Reply<()>) -> M + Send + Sync>,
    /// Limits the warnings about unacknowledged ticks, by timer ID.
    warnings: Mutex<WarningLimiter<u64>>,
    counts: DeliveryCounts,
}

/// The numbers of ticks that entities have and have not acknowledged.
#[derive(Clone, Default)]
struct DeliveryCounts(Arc<[AtomicU64; 2]>);

impl Statistics for DeliveryCounts {
    const KIND: &'static str = "timer_deliveries";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let [acknowledged, failed] = self.0.each_ref().map(|count| count.load(Ordering::Relaxed));
        Some(vec![
            Sample::new(
                "greenroom_timer_ticks_acknowledged_total",
                "Ticks of durable timers that this node delivered, and an entity acknowledged.",
                acknowledged,
            ),
            Sample::new(
                "greenroom_timer_ticks_failed_total",
                "Ticks of durable timers that this node failed to deliver.",
                failed,
            ),
        ])
    }
}

impl<K, M> Delivery<K, M>
where
    K: Display + FromStr + Send + Sync + 'static,
    M: Send + 'static,
{
    pub(crate) fn start(
        local: &LocalNode,
        sharding: Sharding,
        timers: &DurableTimers<K>,
        entities: &Entities<K, M>,
        convert: impl Fn(Tick, Reply<()>) -> M + Send + Sync + 'static,
    ) {
        let delivery = Self {
            local: local.clone(),
            sharding,
            timers: timers.clone(),
            entities: entities.clone(),
            convert: Box::new(convert),
            warnings: Mutex::default(),
            counts: DeliveryCounts::default(),
        };
        let (name, counts) = (&timers.entity_type, &delivery.counts);
        let registry = &local.registry;
        registry.inspect(|inspector| inspector.statistics(name, counts));
        local.tasks.spawn("timer delivery", delivery.run());
    }

    async fn run(self) {
        let (mut deliveries, mut finished) = (FuturesUnordered::new(), Vec::new());
        // The start of each running delivery, by timer ID.
        let mut running = BTreeMap::new();
        let mut warnings = WarningLimiter::default();
        let mut next_read = self.wait(self.timers.log.changed(), Some(0));
        loop {
            drive(&mut deliveries, &mut finished, next_read).await;
            let changed = self.timers.log.changed();
            // Deliveries are forgotten only before a read, which then sees their outcomes.
            for id in finished.drain(..) {
                running.remove(&id);
            }
            if self.local.is_shutting_down() {
                next_read = self.wait(changed, None);
                continue;
            }
            let now = clock::now(&self.local.system);
            let read = self.read_due(now, running.clone());
            let due = drive(&mut deliveries, &mut finished, read).await;
            if let Err(error) = &due
                && warnings.admit().is_some()
            {
                tracing::warn!(
                    entity_type = self.timers.entity_type, %error,
                    "failed to read the durable timers; ticks are delayed until their log recovers"
                );
            }
            let (due, earliest) = due.unwrap_or((Vec::new(), Some(0)));
            next_read = self.wait(changed, earliest);
            for (id, timer) in due {
                running.insert(id, Instant::now());
                deliveries.push(self.deliver(id, timer, now));
            }
        }
    }

    /// Waits until the timers have `changed`, or the clock has reached `earliest`.
    async fn wait(&self, changed: impl Future<Output = ()>, earliest: Option<u64>) {
        sleep(POLL_INTERVAL).await;
        let Some(earliest) = earliest else {
            return changed.await;
        };
        let due = async {
            while let remaining @ 1.. = earliest.saturating_sub(clock::now(&self.local.system)) {
                sleep(CLOCK_CHECK_INTERVAL.min(Duration::from_millis(remaining))).await;
            }
        };
        select(pin!(changed), pin!(due)).await;
    }

    /// Returns the timers that this node should start to deliver, and the earliest time of any
    /// timer. That includes those of other nodes, because their shards can move here.
    async fn read_due(
        &self,
        now: u64,
        running: BTreeMap<u64, Instant>,
    ) -> Result<(Vec<(u64, Timer)>, Option<u64>), ProposeError> {
        let concurrent = running
            .values()
            .filter(|start| start.elapsed() < SLOW_DELIVERY);
        let limit = MAX_CONCURRENT_DELIVERIES.saturating_sub(concurrent.count());
        let (entity_type, sharding) = (self.timers.entity_type.clone(), self.sharding.clone());
        let hosted = self.entities.name().to_owned();
        let query = move |table: &TimerTable| {
            let due = table.deliverable(&entity_type, now).filter(|(id, timer)| {
                !running.contains_key(id) && sharding.is_local(&hosted, &timer.address.key)
            });
            let due = due.take(limit).map(|(id, timer)| (id, timer.clone()));
            (due.collect(), table.earliest_delivery(&entity_type))
        };
        self.timers.log.read(query).await
    }

    /// Delivers one tick and records the outcome. Returns `id`.
    async fn deliver(&self, id: u64, timer: Timer, now: u64) -> u64 {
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
        self.counts.0[usize::from(result.is_err())].fetch_add(1, Ordering::Relaxed);
        let outcome = match result {
            Ok(()) => Command::Acknowledge {
                id,
                due: *due,
                missed,
            },
            Err(failure) => self.postpone(id, &timer, &failure),
        };
        // Giving up would deliver the tick again on every poll while the log refuses writes.
        let mut retry = Retry::fixed(*RETRY_DELAY.start());
        while let Err(error) = self.timers.log.propose(&outcome).await {
            tracing::debug!(id, %error, "failed to record the outcome of a tick; retrying");
            retry.wait().await;
        }
        id
    }

    async fn ask(&self, key: &str, tick: Tick) -> Result<(), Failure> {
        let entity = self.entities.get(&codec::decode_key(key)?)?;
        let ask = entity.ask(|reply| (self.convert)(tick, reply));
        Ok(ask.timeout(ACKNOWLEDGE_TIMEOUT).await?)
    }

    fn postpone(&self, id: u64, timer: &Timer, failure: &Failure) -> Command {
        let jitter = f64::from(self.local.system.random() as u32) / f64::from(u32::MAX);
        let delay = Backoff::exponential(RETRY_DELAY).delay(timer.failures, None, jitter);
        let failures = timer.failures.saturating_add(1);
        if self.warnings.lock().admit_key(id).is_some() {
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
        let until = clock::now(&self.local.system).saturating_add(millis(delay));
        Command::Postpone {
            id,
            due: timer.due,
            failures,
            until,
        }
    }
}

/// Waits for `future`. Meanwhile, runs `deliveries` and adds their results to `finished`.
async fn drive<F: Future>(
    deliveries: &mut FuturesUnordered<impl Future<Output = u64>>,
    finished: &mut Vec<u64>,
    future: F,
) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| {
        while let Poll::Ready(Some(id)) = deliveries.poll_next_unpin(cx) {
            finished.push(id);
        }
        future.as_mut().poll(cx)
    })
    .await
}
