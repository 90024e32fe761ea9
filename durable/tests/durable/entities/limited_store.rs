//! [`Rig`]: one node whose store has a limited rate, and can stall.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom_durable::inspect::Statistics;
use greenroom_durable::store::{Page, ReplicatedEntityStore};
use greenroom_durable::{
    DurableConfig, DurableEntities, EntityContext, EntityRuntime, Schedule, entity,
};
use greenroom_protocols::journal::{MemoryDisk, StorageError};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Sum, start_log, start_sharding};
use crate::test_store::{Hooks, StoreCall, TestStore};

pub(super) const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Conditions {
    /// The time of each scan and of each event. The store does one at a time.
    pub(super) cost: Duration,
    /// The time of each other record that is written.
    pub(super) change_cost: Duration,
    /// The further time of each call.
    pub(super) latency: Duration,
    /// The store does nothing until then.
    pub(super) busy_until: Instant,
    /// Reads fail at once until then.
    pub(super) failing_until: Instant,
    /// The number of reads that will never be answered.
    pub(super) hanging_reads: usize,
    /// Each write with a multiple of this number is applied, but fails.
    pub(super) failure_period: Option<usize>,
    pub(super) writes: usize,
    pub(super) scans: usize,
}

/// Makes a store behave as its conditions say.
#[derive(Debug)]
struct Limits {
    conditions: Arc<Mutex<Conditions>>,
}

impl Limits {
    async fn work(&self, count: usize, changes: usize) {
        let done_at = {
            let mut conditions = self.conditions.lock();
            let start = conditions.busy_until.max(Instant::now());
            conditions.busy_until =
                start + conditions.cost * count as u32 + conditions.change_cost * changes as u32;
            conditions.busy_until + conditions.latency
        };
        sleep_until(done_at).await;
    }

    async fn before_read(&self, scans: usize) -> Result<(), StorageError> {
        let hangs = {
            let mut conditions = self.conditions.lock();
            if Instant::now() < conditions.failing_until {
                return Err(StorageError::new("the connection is refused"));
            }

            conditions.scans += scans;
            let hangs = conditions.hanging_reads > 0;
            conditions.hanging_reads -= usize::from(hangs);
            hangs
        };
        if hangs {
            std::future::pending::<()>().await;
        }

        self.work(scans, 0).await;
        Ok(())
    }
}

impl Hooks for Limits {
    const MAX_CONCURRENT_WRITES: Option<usize> = Some(3);

    async fn before(&self, call: StoreCall<'_>) -> Result<(), StorageError> {
        match call {
            StoreCall::Claim(_) => {}
            StoreCall::Write(writes) => {
                let events = writes.iter().map(|write| write.inserts.len());
                let changes = writes.iter().map(|write| write.changes.len());
                self.work(events.sum(), changes.sum()).await;
            }
            StoreCall::Read(scans) => self.before_read(scans.len()).await?,
        }
        Ok(())
    }

    async fn after(&self, call: StoreCall<'_>, _: &mut [Page]) -> Result<(), StorageError> {
        let StoreCall::Write(_) = call else {
            return Ok(());
        };

        let mut conditions = self.conditions.lock();
        conditions.writes += 1;
        match conditions.failure_period {
            Some(period) if conditions.writes.is_multiple_of(period) => {
                Err(StorageError::new("the connection is lost"))
            }
            _ => Ok(()),
        }
    }
}

/// Counts its events, and keeps the text of the last.
#[derive(Clone)]
pub(super) struct Pad {
    handled: Arc<AtomicUsize>,
}

#[entity(pub(super), name = "pads", key = u32, state = (u64, String), event = String)]
impl Pad {
    fn apply((count, text): &mut (u64, String), event: &String) {
        *count += 1;
        text.clone_from(event);
    }

    #[message]
    fn write(&self, text: String, ctx: &mut EntityContext<Self>) -> u64 {
        self.handled.fetch_add(1, Ordering::Relaxed);
        ctx.persist(text).0
    }

    /// Writes much more than its command has.
    #[message]
    fn fill(&self, size: usize, ctx: &mut EntityContext<Self>) -> u64 {
        self.write("x".repeat(size), ctx)
    }

    #[message]
    fn mail(&self, to: u32, size: usize, ctx: &mut EntityContext<Self>) {
        ctx.send::<Self>(&to).write("x".repeat(size));
    }

    #[message]
    fn count(&self, ctx: &mut EntityContext<Self>) -> u64 {
        self.handled.fetch_add(1, Ordering::Relaxed);
        ctx.state().0
    }

    #[message]
    async fn wait(&self, duration: Duration, ctx: &mut EntityContext<Self>) -> u64 {
        sleep(duration).await;
        self.count(ctx)
    }

    /// Sends a message to the pad `to` after `delay`, and then again each `delay`.
    #[message]
    fn remind(&self, to: u32, delay: Duration, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("reminder", Schedule::after(delay).every(delay))
            .ring(to);
    }

    #[message]
    fn ring(&self, to: u32, ctx: &mut EntityContext<Self>) {
        ctx.send::<Self>(&to).note();
    }

    #[message]
    fn note(&self, ctx: &mut EntityContext<Self>) {
        ctx.persist(String::new());
    }
}

pub(super) struct Rig {
    pub(super) conditions: Arc<Mutex<Conditions>>,
    pub(super) pads: DurableEntities<Pad>,
    pub(super) sums: DurableEntities<Sum>,
    pub(super) runtime: EntityRuntime,
    handled: Arc<AtomicUsize>,
}

impl Rig {
    /// Starts the node with a store that has no limit yet. `config` is that of the pads.
    pub(super) async fn start(system: &System, budget: usize, config: DurableConfig) -> Self {
        let conditions = Arc::new(Mutex::new(Conditions {
            cost: Duration::ZERO,
            change_cost: Duration::ZERO,
            latency: Duration::from_millis(2),
            busy_until: Instant::now(),
            failing_until: Instant::now(),
            hanging_reads: 0,
            failure_period: None,
            writes: 0,
            scans: 0,
        }));
        let (_, log) = start_log(system, "events", &MemoryDisk::default()).await;
        let limits = Limits {
            conditions: Arc::clone(&conditions),
        };
        let store = Arc::new(TestStore::new(
            Arc::new(ReplicatedEntityStore::new(&log)),
            limits,
        ));
        let sharding = start_sharding(system, 16).await;
        let runtime = EntityRuntime::with_memory_budget(system, &sharding, store, budget);

        let handled = Arc::<AtomicUsize>::default();
        let pad = Pad {
            handled: Arc::clone(&handled),
        };
        let pads = runtime.start(config, move |_| pad.clone()).await;
        let sums = runtime.start(DurableConfig::default(), |_| Sum).await;
        sleep(SECOND).await;

        Self {
            conditions,
            pads: pads.expect("the name is free"),
            sums: sums.expect("the name is free"),
            runtime,
            handled,
        }
    }

    /// Returns the number of calls whose handlers have run since this was last called.
    pub(super) fn take_handled(&self) -> usize {
        self.handled.swap(0, Ordering::Relaxed)
    }

    /// Returns the number of scans since this was last called.
    pub(super) fn take_scans(&self) -> usize {
        std::mem::take(&mut self.conditions.lock().scans)
    }

    /// Returns the sample of the metric `name` whose label has `value`.
    pub(super) async fn metric(&self, name: &str, value: &str) -> usize {
        let samples = self.runtime.samples().await.expect("the node runs");
        let sample = samples.iter().find(|sample| {
            let label = sample.label.as_ref();
            sample.name == name && label.is_some_and(|(_, label)| label == value)
        });
        sample.expect("the metric exists").value as usize
    }
}
