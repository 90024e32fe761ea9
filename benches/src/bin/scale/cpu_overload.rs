//! Goodput and recovery of three nodes whose callers offer more than the CPUs can take.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use greenroom::durable::CommandError;
use greenroom::prelude::*;
use greenroom_benches::{BoxError, clock};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::callers::TIMEOUT;
use crate::ledger::{self, ACTIVE, Ledger, LedgerCalls as _};
use crate::load::Outcomes;
use crate::node::Request;
use crate::quota::Quota;
use crate::report::{self, Row, row};
use crate::testbed::{Layout, Testbed, pause};

const NODES: usize = 3;

/// The number of callers that measure the capacity. Fewer make smaller batches, and get less.
const CALLERS: u64 = 768;

/// The CPUs of each node in the rounds with a quota.
const QUOTA: f64 = 0.25;

/// The loads during a burst and after it, as multiples of the capacity.
const BURST_LOAD: f64 = 3.0;
const USUAL_LOAD: f64 = 0.5;

/// The time between two groups of arrivals.
const TICK: Duration = Duration::from_millis(2);

#[derive(clap::Args)]
pub struct Options {
    /// The number of rounds. The table shows the medians.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// The duration of the burst. Its first half fills the queues, and its second is measured.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

/// The load that one node offers: a burst, and then the usual load for half as long.
#[derive(Serialize, Deserialize)]
pub struct Burst {
    /// The node's share of the capacity, in calls per second.
    capacity: f64,
    duration: Duration,
}

/// What the calls of a [`Burst`] have got.
#[derive(Default, Serialize, Deserialize)]
pub struct Counts {
    appended: AtomicU64,
    refused: AtomicU64,
    unknown: AtomicU64,
    /// The answers during the second half of the burst.
    measured: AtomicU64,
    /// When the last failed call was due, in milliseconds from the start.
    last_failed_ms: AtomicU64,
    /// The longest time that a caller's task has waited for its first turn, in milliseconds.
    latest_start_ms: AtomicU64,
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    let layouts = [Layout::new(NODES, 0), Layout::on_postgres_alone(NODES)];
    let quotas = [None, Some(QUOTA)];
    let setups = quotas.map(|cpus| layouts.map(|layout| (layout, cpus)));
    report::rounds(options.rounds, setups.as_flattened(), |(layout, cpus)| {
        round(layout, cpus, options.seconds)
    })
}

/// Returns the leader and the term of each log, as each node sees them.
fn leaders(testbed: &Testbed) -> Result<Vec<BTreeMap<String, Value>>, BoxError> {
    let views = testbed.nodes.iter();
    let views = views.map(|node| node.call(&Request::Leaders));
    let views: Vec<BTreeMap<_, Value>> = views.collect::<Result<_, _>>()?;

    if views[0].is_empty() || views[0].values().any(Value::is_null) {
        return Err(format!("a leader is missing: {views:?}").into());
    }
    Ok(views)
}

fn round(layout: Layout, cpus: Option<f64>, seconds: u64) -> Result<Row, BoxError> {
    let duration = Duration::from_secs(seconds);
    let mut testbed = Testbed::start(layout)?;
    let processes = Vec::from_iter(testbed.nodes.iter().map(|node| node.process.pid()));
    let quota = cpus.map(|cpus| Quota::start(processes, cpus));

    let owners = |testbed: &Testbed| testbed.nodes[0].call::<Vec<Option<String>>>(&Request::Owners);
    let owners_before = owners(&testbed)?;
    let leaders_before = leaders(&testbed)?;

    testbed.load_for(1.0, CALLERS)?;
    let capacity = testbed.load_for(seconds as f64 / 3.0, CALLERS)?.per_second;

    for node in &testbed.nodes {
        let capacity = capacity / NODES as f64;
        node.send(&Request::Burst(Burst { capacity, duration }))?;
    }
    let counts = testbed.nodes.iter().map(|node| node.receive());
    let counts: Vec<Counts> = counts.collect::<Result<_, _>>()?;
    quota.map(Quota::end).transpose()?;

    let each = |field: fn(&Counts) -> &AtomicU64| {
        let fields = counts.iter().map(field);
        fields.map(|field| field.load(Ordering::Relaxed))
    };
    let unknown = each(|counts| &counts.unknown).sum();
    testbed.total.add(Outcomes {
        appended: each(|counts| &counts.appended).sum(),
        failed: unknown,
    });
    testbed.verify()?;

    // As columns, the median of the rounds could hide these.
    if leaders(&testbed)? != leaders_before {
        return Err("the burst has caused an election".into());
    }
    if owners(&testbed)? != owners_before {
        return Err("the burst has moved shards".into());
    }

    let goodput = each(|counts| &counts.measured).sum::<u64>() as f64 / (seconds as f64 / 2.0);
    let last_failed = each(|counts| &counts.last_failed_ms).max().unwrap_or(0);
    let recovery = Duration::from_millis(last_failed).saturating_sub(duration);
    let latest_start = each(|counts| &counts.latest_start_ms).max().unwrap_or(0);

    Ok(row! {
        "store": if layout.databases == 0 { "Embedded" } else { "PostgreSQL alone" },
        "quota": cpus.map_or_else(|| "none".to_owned(), |cpus| format!("{cpus} CPU")),
        "capacity_per_s": capacity,
        "load": BURST_LOAD,
        "goodput_per_s": goodput,
        "ratio": goodput / capacity,
        "refused": each(|counts| &counts.refused).sum::<u64>(),
        "unknown": unknown,
        "recovery_s": recovery.as_secs_f64(),
        "latest_start_s": latest_start as f64 / 1e3,
    })
}

impl Burst {
    /// Makes the calls on this node, and waits until all have ended.
    pub async fn offer(self, ledgers: DurableEntities<Ledger>) -> Result<Counts, BoxError> {
        let counts = Arc::<Counts>::default();
        let callers = Callers {
            ledgers,
            counts: Arc::clone(&counts),
            start: clock::now(),
            duration: self.duration,
        };

        // A task would fall behind the calls that it has spawned, and prolong the burst.
        let runtime = Handle::current();
        spawn_blocking(move || self.generate(&Arc::new(callers), &runtime)).await?;

        while Arc::strong_count(&counts) > 1 {
            sleep(TICK).await;
        }
        Ok(Arc::into_inner(counts).ok_or("a call is still running")?)
    }

    fn generate(&self, callers: &Arc<Callers>, runtime: &Handle) {
        let burst = (Duration::ZERO, self.duration, BURST_LOAD);
        let usual = (self.duration, self.duration / 2, USUAL_LOAD);

        for (offset, duration, load) in [burst, usual] {
            let count = (duration.as_secs_f64() * load * self.capacity) as u32;
            for number in 0..count {
                let due = offset + duration * number / count;
                if callers.start.elapsed() < due {
                    pause(TICK);
                }
                runtime.spawn(Arc::clone(callers).call(number.into(), due));
            }
        }
    }
}

struct Callers {
    ledgers: DurableEntities<Ledger>,
    counts: Arc<Counts>,
    start: Instant,
    /// The duration of the burst.
    duration: Duration,
}

impl Callers {
    /// The timeout starts at `due`, so a late caller cannot hide a delay.
    async fn call(self: Arc<Self>, number: u64, due: Duration) {
        let counts = &self.counts;
        let delay = self.start.elapsed().saturating_sub(due);
        counts
            .latest_start_ms
            .fetch_max(delay.as_millis() as u64, Ordering::Relaxed);

        let remaining = TIMEOUT.saturating_sub(delay);
        let ledger = self.ledgers.get(&ledger::key(number % ACTIVE));
        let append = ledger.append(ledger::event(number)).timeout(remaining);

        let count = |field: &AtomicU64| _ = field.fetch_add(1, Ordering::Relaxed);
        let Err(error) = append.await else {
            count(&counts.appended);
            if (self.duration / 2..self.duration).contains(&self.start.elapsed()) {
                count(&counts.measured);
            }
            return;
        };

        match error {
            CommandError::Unknown(_) => count(&counts.unknown),
            _ => count(&counts.refused),
        }
        let due_ms = due.as_millis() as u64;
        counts.last_failed_ms.fetch_max(due_ms, Ordering::Relaxed);
    }
}
