//! The CPU time of a saga, and the memory of those that wait.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::prelude::*;
use greenroom::saga::{AdmissionConfig, SagaDefinition, SagaError, SagaSignal, Sagas, StepContext};
use greenroom::unstable::cluster::ClusterExt;
use greenroom_benches::{BoxError, clock};
use serde::{Deserialize, Serialize};

use crate::ledger::EVENT_SIZE;
use crate::node::Request;
use crate::report::{self, Row, row};
use crate::testbed::{Layout, Testbed};

const APPROVED: SagaSignal<()> = SagaSignal::new("approved");

/// The callers that start the waiting sagas, which is not timed.
const FILL_CALLERS: usize = 1_000;

const MAX_ATTEMPTS: u32 = 10;

#[derive(clap::Args)]
pub struct Options {
    /// The number of sagas in each round.
    #[arg(long, default_value_t = 50_000)]
    sagas: u64,
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    #[arg(long, default_value = "64")]
    callers: NonZeroUsize,
    /// The number of sagas that are left waiting.
    #[arg(long, default_value_t = 1_000_000)]
    waiting: u64,
}

/// What the callers in a node do with each saga.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Work {
    Run,
    StartWaiting,
    Approve,
}

impl Work {
    /// Repeats a refused call, as a client would. The first calls wait for their shards, which
    /// admission control takes for a slow store.
    async fn apply(self, sagas: &Sagas<String>, number: u64) -> Result<(), BoxError> {
        for _ in 0..MAX_ATTEMPTS {
            let id = format!("order-{number}");
            let input = format!("{number:EVENT_SIZE$}");
            let result = match self {
                Self::Run => sagas.run(id, input).await,
                Self::StartWaiting => sagas.start(id, input).await.map(Ok),
                Self::Approve => sagas.signal(id, APPROVED, ()).await.map(Ok),
            };

            let Err(SagaError::Overloaded { retry_after }) = result else {
                return Ok(result??);
            };

            tokio::time::sleep(retry_after).await;
        }

        Err(format!("saga {number} was refused {MAX_ATTEMPTS} times; use fewer --callers").into())
    }
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    let mut row = report::rounds(options.rounds, &[()], |()| measure_cost(options))?.remove(0);
    let mut testbed = Testbed::start(Layout::new(1, 0))?;
    let start = Request::Sagas(Work::StartWaiting, 0..options.waiting, FILL_CALLERS);
    testbed.nodes[0].call::<u64>(&start)?;

    let size = Request::Size(testbed.data_dir(0));
    let [rss, disk]: [f64; 2] = testbed.nodes[0].call(&size)?;
    testbed.nodes.clear();
    testbed.spawn_next()?;

    let approved = options.waiting.min(1_000);
    let approve = Request::Sagas(Work::Approve, 0..approved, options.callers.get());
    let waiting: u64 = testbed.nodes[0].call(&approve)?;
    greenroom_benches::check_eq("waiting sagas", waiting, options.waiting - approved)?;

    row.extend(row! {
        "waiting": options.waiting,
        "waiting_rss_mb": rss / 1e6,
        "waiting_disk_mb": disk / 1e6,
        "restart_cpu_ms": testbed.nodes[0].usage()?.cpu_seconds * 1e3,
    });

    Ok(vec![row])
}

fn measure_cost(options: &Options) -> Result<Row, BoxError> {
    let testbed = Testbed::start(Layout::new(1, 0))?;
    let count = options.sagas;
    let node = &testbed.nodes[0];
    let run =
        |numbers| node.call::<u64>(&Request::Sagas(Work::Run, numbers, options.callers.get()));
    run(count..count + count / 10)?;

    let before = node.usage()?;
    let started = clock::now();
    run(0..count)?;

    let elapsed = started.elapsed();
    let usage = node.usage()?.per(count, before);
    Ok(row! {
        "callers": options.callers,
        "sagas_per_s": count as f64 / elapsed.as_secs_f64(),
        "saga_cpu_us": usage.cpu_seconds * 1e6,
    })
}

/// The sagas of a node: four steps that complete at once, and one step and a wait for a signal.
pub struct Workload(pub [Sagas<String>; 2]);

impl Workload {
    pub async fn start(cluster: &Cluster) -> Result<Self, BoxError> {
        let step = async |_: StepContext<String>| Ok(());
        let first = |name| SagaDefinition::builder(name).compensatable("a", [], step, step);
        let four = first("four")
            .compensatable("b", ["a"], step, step)
            .pivot("c", ["b"], step, step)
            .retriable("d", ["c"], step);
        let waits = first("waits").wait_for(APPROVED, ["a"], Duration::from_hours(24));
        Ok(Self([
            cluster.sagas("four", four.build()?).await?,
            cluster.sagas("waits", waits.build()?).await?,
        ]))
    }

    /// Does `work` for each of `numbers`, and returns how many sagas then wait.
    pub async fn run(
        &self,
        cluster: &Cluster,
        (work, numbers, callers): (Work, Range<u64>, usize),
    ) -> Result<u64, BoxError> {
        let sagas = &self.0[usize::from(!matches!(work, Work::Run))];
        if matches!(work, Work::StartWaiting) {
            sagas.set_admission(&AdmissionConfig::default().concurrency(callers..=callers))?;
        }

        let caller = |index| {
            let sagas = sagas.clone();
            let numbers = numbers.clone();
            tokio::spawn(async move {
                for number in numbers.skip(index).step_by(callers) {
                    work.apply(&sagas, number).await?;
                }
                Ok::<_, BoxError>(())
            })
        };

        for result in try_join_all((0..callers).map(caller)).await? {
            result?;
        }
        while !sagas.in_flight().await?.is_empty() {}

        Ok(cluster.inspect().await.sagas["waits"].waiting)
    }
}
