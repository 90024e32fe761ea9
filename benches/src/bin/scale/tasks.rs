//! What the waiting tasks of one tenant cost: the delay of another tenant's, and memory.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use greenroom::durable::{StepError, TaskOutcome, Update};
use greenroom::prelude::*;
use greenroom_benches::{BoxError, clock};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use crate::ledger;
use crate::load::WAIT_TIMEOUT;
use crate::node::Request;
use crate::report::{self, Row, number, row};
use crate::testbed::{Layout, Testbed, pause};

const BUSY_TENANT: u8 = 0;
const QUIET_TENANT: u8 = 1;

/// How long a task of the busy tenant takes.
const CALL_TIME: Duration = Duration::from_millis(100);
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const TASKS_PER_ENTITY: u64 = 100;

#[derive(clap::Args)]
pub struct Options {
    /// The number of waiting tasks while the delay is measured.
    #[arg(long, default_value_t = 100_000)]
    backlog: u64,
    /// The number of waiting tasks when the memory is measured.
    #[arg(long, default_value_t = 1_000_000)]
    waiting: u64,
    /// The number of tasks in each measurement of the delay.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    probes: u32,
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    let measure = |backlog| measure_delay(backlog, options.probes);
    let rows = report::rounds(options.rounds, &[0, options.backlog], measure)?;
    let [steady, takeover] = ["p99_ms", "takeover_p99_ms"]
        .map(|column| (number(&rows[0], column), number(&rows[1], column)));
    let mut testbed = start(1, options.waiting)?;
    let size = Request::Size(testbed.data_dir(0));
    let [rss, _]: [f64; 2] = testbed.nodes[0].call(&size)?;
    testbed.nodes.clear();
    testbed.spawn_next()?;

    testbed.nodes[0].call::<f64>(&Request::ProbeTasks(0..options.probes))?;
    let [restarted_rss, _]: [f64; 2] = testbed.nodes[0].call(&size)?;
    Ok(vec![row! {
        "backlog": options.backlog,
        "p99_ms": steady.1,
        "ratio": steady.1 / steady.0,
        "takeover_p99_ms": takeover.1,
        "takeover_ratio": takeover.1 / takeover.0,
        "waiting": options.waiting,
        "rss_mb": rss / 1e6,
        "restarted_rss_mb": restarted_rss / 1e6,
    }])
}

fn start(nodes: usize, backlog: u64) -> Result<Testbed, BoxError> {
    let testbed = Testbed::start(Layout::new(nodes, 0))?;
    for node in &testbed.nodes {
        node.call::<()>(&Request::QueueTasks(0))?;
    }

    testbed.settle()?;
    testbed.nodes[0].call::<()>(&Request::QueueTasks(backlog))?;
    Ok(testbed)
}

fn measure_delay(backlog: u64, probes: u32) -> Result<Row, BoxError> {
    let mut testbed = start(3, backlog)?;
    let probe = |round| Request::ProbeTasks(round * probes..(round + 1) * probes);

    // The shards of the new type spread over the nodes meanwhile.
    testbed.nodes[0].call::<f64>(&probe(0))?;
    let steady: f64 = testbed.nodes[0].call(&probe(1))?;
    testbed.nodes[0].send(&probe(2))?;
    pause(PROBE_INTERVAL * probes / 10);
    testbed.nodes.pop();

    Ok(row! {
        "backlog": backlog,
        "p99_ms": steady,
        "takeover_p99_ms": testbed.nodes[0].receive::<f64>()?,
    })
}

/// The state is the time at which the task of a probe has begun.
pub struct Webhook;

#[entity(pub, name = "webhooks", state = Option<SystemTime>)]
impl Webhook {
    #[message]
    fn queue(&self, numbers: Range<u64>, ctx: &mut EntityContext<Self>) {
        for number in numbers {
            ctx.run().post(BUSY_TENANT, ledger::event(number));
        }
    }

    #[message]
    fn probe(&self, ctx: &mut EntityContext<Self>) {
        let task = ctx.run().post(QUIET_TENANT, ledger::event(0));
        task.then().probed();
    }

    #[task(max_concurrent = 32, key = tenant, max_per_key = 16)]
    async fn post(&self, tenant: u8, _body: Bytes) -> Result<SystemTime, StepError> {
        if tenant == BUSY_TENANT {
            sleep(CALL_TIME).await;
        }
        Ok(wall_time())
    }

    #[message]
    fn probed(&self, began: TaskOutcome<SystemTime>, ctx: &mut EntityContext<Self>) {
        if let TaskOutcome::Done(began) = began {
            *ctx.state_mut() = Some(began);
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the processes of one host share this clock"
)]
fn wall_time() -> SystemTime {
    SystemTime::now()
}

/// Starts `count` tasks of the busy tenant.
pub async fn queue(webhooks: DurableEntities<Webhook>, count: u64) -> Result<(), BoxError> {
    let calls = (0..count)
        .step_by(TASKS_PER_ENTITY as usize)
        .map(move |first| {
            let webhook = webhooks.get(&format!("busy-{first}"));
            webhook.queue(first..count.min(first + TASKS_PER_ENTITY))
        });

    Ok(stream::iter(calls)
        .buffer_unordered(16)
        .try_collect()
        .await?)
}

/// Starts tasks of the quiet tenant in an open loop. Returns the p99 of the milliseconds from the
/// call that starts one until its attempt begins.
pub async fn probe(
    webhooks: DurableEntities<Webhook>,
    numbers: Range<u32>,
) -> Result<f64, BoxError> {
    let mut ticks = interval(PROBE_INTERVAL);
    let mut calls = JoinSet::new();
    for number in numbers {
        let due = ticks.tick().await.into_std();
        let due = wall_time() - clock::now().saturating_duration_since(due);
        let webhook = webhooks.get(&format!("quiet-{number}"));
        let call = webhook.probe().timeout(Duration::from_secs(55));
        calls.spawn(async move { call.await.map(|()| (webhook, due)) });
    }

    let mut delays = Vec::new();
    for call in calls.join_all().await {
        let (webhook, due) = call?;
        let mut updates = webhook.subscribe();
        delays.push(loop {
            if let Update::State(Some(began)) = timeout(WAIT_TIMEOUT, updates.next()).await?? {
                break began.duration_since(due)?;
            }
        });
    }

    delays.sort();
    Ok(delays[delays.len() * 99 / 100].as_secs_f64() * 1e3)
}
