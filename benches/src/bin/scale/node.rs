//! The process of one node. It answers each line of JSON on standard input with one line.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use greenroom::durable::DurableEntity as _;
use greenroom::prelude::*;
use greenroom::unstable::cluster::ClusterExt;
use greenroom_benches::{BenchRuntime, BoxError, rss};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tracing_subscriber::filter::LevelFilter;

use crate::cpu_overload::Burst;
use crate::inbox;
use crate::ledger::{LOADS, Ledger};
use crate::load::{self, Load, Running};
use crate::projection::Observer;
use crate::restate;
use crate::sagas::{Work, Workload};
use crate::states::States;
use crate::tasks::{self, Webhook};
use crate::usage::{self, Usage};
use crate::workload::{Run, Workloads};

#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Returns why the node is not ready, if it is not.
    Readiness,
    /// Returns the owner of each shard.
    Owners,
    /// Returns the leader and the term of each log.
    Leaders,
    /// Returns the fields of [`Usage`].
    Usage,
    /// Returns the RSS, and the disk space of this directory.
    Size(PathBuf),
    Start(Load),
    /// Waits for the load, after stopping it or not, and returns its outcomes.
    Finish {
        stop: bool,
    },
    /// Runs an open loop, and returns what its calls have got.
    Burst(Burst),
    /// Returns the number of events in this many ledgers.
    CountEvents(u64),
    /// Returns [`LOADS`].
    CountLoads,
    /// Starts the projection, and returns the seconds for a rebuild of this many events.
    Rebuild(u64),
    /// Runs an open loop, and returns the lag of the projection.
    Lag {
        numbers: Range<u64>,
        rate: f64,
    },
    /// Works on the sagas with these numbers with this many callers. Returns how many then wait.
    Sagas(Work, Range<u64>, usize),
    /// Starts this many tasks that have to wait for each other.
    QueueTasks(u64),
    /// Starts tasks of another tenant, and returns the p99 of their delay in milliseconds.
    ProbeTasks(Range<u32>),
    /// Serves the ledgers, the sagas of four steps and the loops over HTTP, and returns the port.
    ServeHttp,
    StartWorkloads {
        has_many_types: bool,
    },
    Run(Run),
    StartStates {
        is_projected: bool,
    },
    /// Changes this many states, and returns the number of items that their projection has got.
    SetStates(u64),
    /// Measures loads of this many transactions on the database with this URL.
    InboxCallers(String, u64),
    /// Sends this many jobs through the inbox at this URL, and returns their rate.
    InboxJobs(String, u64),
}

struct Node {
    cluster: Cluster,
    ledgers: DurableEntities<Ledger>,
    load: Option<Running>,
    observer: Observer,
    sagas: Option<Workload>,
    states: Option<States>,
    webhooks: Option<DurableEntities<Webhook>>,
    workloads: Option<Arc<Workloads>>,
}

/// Runs a node with the TOML document `config` until standard input ends.
pub fn serve(config: String) -> Result<(), BoxError> {
    let logs = tracing_subscriber::fmt().with_max_level(LevelFilter::WARN);
    logs.with_writer(io::stderr).try_init()?;

    let runtime = BenchRuntime::new();
    let mut node = runtime.run(async move {
        let system = System::new("bench");
        let cluster = Cluster::builder().toml(&config).start(&system).await?;
        Ok(Node {
            ledgers: cluster.durable(|_| Ledger).await?,
            cluster,
            load: None,
            sagas: None,
            states: None,
            webhooks: None,
            workloads: None,
            observer: Observer::default(),
        })
    });

    for line in io::stdin().lines() {
        let request = serde_json::from_str(&line?)?;
        node = runtime.run(async move {
            println!("{}", node.answer(request).await?);
            Ok(node)
        });
    }

    Ok(())
}

impl Node {
    async fn webhooks(&mut self) -> Result<DurableEntities<Webhook>, BoxError> {
        Ok(match &mut self.webhooks {
            Some(webhooks) => webhooks.clone(),
            empty => empty
                .insert(self.cluster.durable(|_| Webhook).await?)
                .clone(),
        })
    }

    async fn answer(&mut self, request: Request) -> Result<Value, BoxError> {
        let cluster = &self.cluster;
        let ledgers = &self.ledgers;
        Ok(match request {
            Request::Readiness => {
                let problem = cluster.readiness().await.err();
                json!(problem.map(|error| error.to_string()))
            }
            Request::Owners => {
                let owners = cluster.inspect().await.shards.remove(Ledger::NAME);
                json!(owners.unwrap_or_default())
            }
            Request::Leaders => json!(cluster.inspect().await.logs),
            Request::Usage => {
                let usage = Usage::now()?;
                json!([usage.cpu_seconds, usage.written, usage.dirtied])
            }
            Request::Size(directory) => json!([rss::bytes()?, usage::disk_space(&directory)?]),
            Request::Start(load) => {
                self.load = Some(Running::start(ledgers, &load));
                Value::Null
            }
            Request::Finish { stop } => {
                let load = self.load.take().ok_or("no load is running")?;
                if stop {
                    load.stop();
                }
                json!(load.finish().await)
            }
            Request::Burst(burst) => json!(burst.offer(ledgers.clone()).await?),
            Request::CountEvents(len) => json!(load::count_events(ledgers.clone(), len).await?),
            Request::CountLoads => json!(LOADS.load(Ordering::Relaxed)),
            Request::Rebuild(events) => json!(self.observer.rebuild(cluster, events).await?),
            Request::Sagas(work, numbers, callers) => {
                let sagas = match &mut self.sagas {
                    Some(sagas) => sagas,
                    empty => empty.insert(Workload::start(cluster).await?),
                };
                json!(sagas.run(cluster, (work, numbers, callers)).await?)
            }
            Request::QueueTasks(count) => json!(tasks::queue(self.webhooks().await?, count).await?),
            Request::ProbeTasks(range) => json!(tasks::probe(self.webhooks().await?, range).await?),
            Request::ServeHttp => {
                let [four_steps, _] = Workload::start(cluster).await?.0;
                json!(restate::serve(cluster, ledgers, four_steps).await?)
            }
            Request::StartWorkloads { has_many_types } => {
                self.workloads =
                    Some(Workloads::start(cluster, ledgers.clone(), has_many_types).await?);
                Value::Null
            }
            Request::Run(run) => {
                let workloads = self.workloads.as_ref().ok_or("no workloads are started")?;
                json!(workloads.run(run).await?)
            }
            Request::StartStates { is_projected } => {
                self.states = Some(States::start(cluster, is_projected).await?);
                Value::Null
            }
            Request::SetStates(count) => {
                let states = self.states.as_ref().ok_or("no states are started")?;
                json!(states.set(count).await?)
            }
            Request::InboxCallers(url, len) => json!(inbox::run_callers(cluster, &url, len).await?),
            Request::InboxJobs(url, count) => json!(inbox::run_jobs(cluster, &url, count).await?),
            Request::Lag { numbers, rate } => {
                json!(self.observer.lag(ledgers, numbers, rate).await?)
            }
        })
    }
}
