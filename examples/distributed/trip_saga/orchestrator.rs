//! The orchestrator process, which runs the saga and may be killed.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::journal::FileStorage;
use greenroom::prelude::*;
use greenroom::saga::{IdempotencyKey, SagaDefinition, StepContext, StepError};
use greenroom_support::processes::{CrashingStorage, run_job};
use serde::{Deserialize, Serialize};

use crate::service::{ServiceCalls as _, ServiceMsg};

/// The work for one orchestrator process.
#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub dir: PathBuf,
    /// The address of each service, by name.
    pub services: BTreeMap<String, String>,
    /// The crash point at which the process is killed, if any.
    pub crash_point: Option<u64>,
}

impl Job {
    /// Runs this job in a child process. Returns the saga's outcome, or `None` if the process was
    /// killed.
    pub async fn run(&self) -> Result<Option<String>, Box<dyn Error>> {
        let output = run_job(self).await?;
        Ok(output
            .stdout_lines
            .into_iter()
            .next()
            .filter(|_| !output.was_killed))
    }
}

type ServiceRef = ActorRef<ServiceMsg>;
type StepFuture<R> = BoxFuture<'static, Result<R, StepError>>;

/// Creates a saga action that calls `ask` with `service` and the step's idempotency key.
fn step<A, R, F>(
    service: &ServiceRef,
    ask: A,
) -> impl Fn(StepContext<()>) -> StepFuture<R> + use<A, R, F>
where
    A: Fn(ServiceRef, IdempotencyKey) -> F,
    F: Future<Output = Result<R, StepError>> + Send + 'static,
{
    let service = service.clone();
    move |ctx| ask(service.clone(), ctx.idempotency_key().clone()).boxed()
}

pub async fn run(job: &Job) -> Result<(), Box<dyn Error>> {
    let system = System::new("trips");
    let storage = CrashingStorage::open(&job.dir.join("replicated"), job.crash_point)?;
    let count_crash_points = storage.pause();
    let cluster = Cluster::builder()
        .storage(storage, FileStorage::open(job.dir.join("local"))?)
        // After a crash, the next process waits until the lease of this one has expired.
        .toml("sharding = { shard_count = 1, lease_duration = '500ms' }");
    let cluster = cluster.start(&system).await?;
    let node = cluster.node();
    let lookup = async |name: &str| -> Result<ServiceRef, Box<dyn Error>> {
        Ok(node
            .connect(&job.services[name])
            .await?
            .lookup("service")
            .await?)
    };
    let (hotel, flight) = (lookup("hotel").await?, lookup("flight").await?);
    let (car, payment) = (lookup("car").await?, lookup("payment").await?);
    let reserve =
        |service: &ServiceRef| step(service, async |actor, key| Ok(actor.reserve(key).await??));
    let cancel =
        |service: &ServiceRef| step(service, async |actor, key| Ok(actor.cancel(key).await??));
    let resolve =
        |service: &ServiceRef| step(service, async |actor, key| Ok(actor.resolve(key).await??));
    let trip = SagaDefinition::builder("trip")
        .compensatable("hotel", [], reserve(&hotel), cancel(&hotel))
        .compensatable("flight", ["hotel"], reserve(&flight), cancel(&flight))
        .compensatable("car", ["hotel"], reserve(&car), cancel(&car))
        .pivot(
            "payment",
            ["flight", "car"],
            reserve(&payment),
            resolve(&payment),
        )
        .build()?;
    let trips = cluster.sagas("trips", trip).await?;
    // Returns once all partitions have started.
    trips.in_flight().await?;
    count_crash_points();
    match trips.run("ann's trip", ()).await? {
        Ok(_) => println!("completed"),
        Err(aborted) => println!("compensated, because {aborted}"),
    }
    Ok(())
}
