//! Benchmarks sagas of four steps, each of which completes immediately.

use std::time::Duration;

use ::greenroom::cluster::Cluster;
use ::greenroom::saga::{AdmissionConfig, SagaDefinition, Sagas, StepContext, StepError};
use ::greenroom::unstable::journal::{FileStorage, MemoryStorage, Storage};
use greenroom::System;
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom_benches::{BoxError, check_eq};

use greenroom_benches::cases::{Summary, measure};

/// The step names, in execution order.
const STEPS: [&str; 4] = ["hotel", "flight", "car", "payment"];

pub async fn in_memory(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    run(tasks, duration, MemoryStorage::default()).await
}

pub async fn in_file(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let dir = tempfile::tempdir()?;
    run(
        tasks,
        duration,
        FileStorage::open(dir.path().join("sagas"))?,
    )
    .await
}

async fn run(tasks: usize, duration: Duration, storage: impl Storage) -> Result<Summary, BoxError> {
    let system = System::new("bench");
    let cluster = Cluster::builder().storage(storage, MemoryStorage::default());
    let cluster = cluster.start(&system).await?;

    let reserve = async |ctx: StepContext<u64>| Ok::<_, StepError>(*ctx.input());
    let cancel = async |_: StepContext<u64>| Ok(());
    let mut definition =
        SagaDefinition::builder("trip").compensatable(STEPS[0], [], reserve, cancel);
    for pair in STEPS.windows(2) {
        definition = definition.compensatable(pair[1], [pair[0]], reserve, cancel);
    }

    let trips = cluster.sagas("trips", definition.build()?).await?;
    trips.set_admission(&AdmissionConfig::default().concurrency(tasks..=tasks))?;

    // Waits for the buckets.
    trips.in_flight().await?;
    let book = async |trips: Sagas<u64, u64>, task, iteration| {
        let result = trips
            .run(format!("{task}/{iteration}"), iteration)
            .await??;
        check_eq("result of a saga", result, iteration)
    };

    let summary = measure(tasks, duration, STEPS.len() as u64, trips, book).await;
    system.shutdown().await?;
    summary
}
