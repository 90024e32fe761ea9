//! Benchmarks sagas of four steps, each of which completes immediately.

use std::time::Duration;

use ::greenroom::journal::{FileStorage, JournalStore, MemoryStorage, Storage};
use ::greenroom::saga::{Orchestrator, SagaDefinition, SagaOutcome, StepContext, StepError};
use greenroom::System;
use greenroom_benches::{BoxError, check_eq};

use greenroom_benches::cases::{Summary, measure};

/// The step names, in execution order.
pub const STEPS: [&str; 4] = ["hotel", "flight", "car", "payment"];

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
    let store = JournalStore::open(&system, "journals", storage).await?;
    let reserve = async |ctx: StepContext<u64>| Ok::<_, StepError>(*ctx.input());
    let cancel = async |_: StepContext<u64>| Ok(());
    let mut definition = SagaDefinition::builder("trip");
    let mut previous = None;
    for step in STEPS {
        definition = definition.compensatable(step, previous, reserve, cancel);
        previous = Some(step);
    }
    let orchestrator = Orchestrator::open(&system, definition.build()?, store.journal(1)).await?;
    let book = async |orchestrator: Orchestrator<u64>, task, iteration| {
        let outcome = orchestrator
            .run(format!("{task}/{iteration}"), iteration)
            .await?;
        check_eq(
            "completed sagas",
            u64::from(outcome == SagaOutcome::Completed),
            1,
        )
    };
    measure(tasks, duration, STEPS.len() as u64, orchestrator, book).await
}
