//! The job on several worker processes (`--nodes`), and the check of its recovery from a crash.
//!
//! The input is divided into map partitions, and the words into reduce partitions. A map task keeps
//! its output in the memory of its worker. A reduce task fetches its part of every map output as a
//! `RemoteStream`, directly from the worker that has it, and streams its result to the scheduler.
//!
//! Map outputs are not replicated. As in Spark (Zaharia et al., "Resilient Distributed Datasets",
//! NSDI 2012), a lost one is recomputed from its lineage: the `MapTask` that produced it.

mod scheduler;
mod worker;

use std::error::Error;
use std::time::Duration;

use greenroom::System;
use greenroom::remote::Node;
use greenroom_launcher::ProcessCluster;

use crate::job::{JobConfig, JobResult};
use scheduler::{Scheduler, WorkerRef};
use worker::StoreCalls;
pub use worker::serve;

/// The time after which a disconnected node is considered lost.
const DOWN_AFTER: Duration = Duration::from_secs(3);

/// The time limit for a task, and for a request that waits behind one.
const TASK_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Runs the job on `nodes` new processes. With `should_kill`, kills the last of them during the
/// shuffle, after the first reduce tasks have finished.
pub async fn run(
    config: &JobConfig,
    nodes: usize,
    should_kill: bool,
) -> Result<JobResult, Box<dyn Error>> {
    let mut processes = ProcessCluster::<()>::start(nodes).await?;
    let system = System::new("scheduler");
    let node = Node::builder("scheduler", "127.0.0.1:0")
        .down_after(DOWN_AFTER)
        .start(&system)
        .await?;

    let mut workers = Vec::new();
    for index in 0..nodes {
        let peer = node.connect(processes.address(index)).await?;
        workers.push(WorkerRef::lookup(&peer).await?);
    }

    let mut scheduler = Scheduler::new(config, workers.clone())?;
    let mut lost = Vec::new();
    if should_kill {
        while scheduler.reduced_partitions() == 0 {
            scheduler.run_wave().await?;
        }

        // The scheduler is not told. It finds out when tasks fail.
        let victim = workers.pop().ok_or("there is no worker to kill")?;
        lost = victim.store.completed_maps().await?;
        processes.kill(nodes - 1).await?;
        println!("killed {}, which held map partitions {lost:?}", victim.name);
    }

    while scheduler.reduced_partitions() < config.reducers.get() {
        scheduler.run_wave().await?;
    }

    if should_kill {
        check_recomputation(config, &workers, &lost).await?;
    }

    system.shutdown().await?;
    Ok(scheduler.into_result()?)
}

/// Checks, from the workers' own records, that the `lost` map partitions were computed twice and
/// all others once.
async fn check_recomputation(
    config: &JobConfig,
    survivors: &[WorkerRef],
    lost: &[usize],
) -> Result<(), Box<dyn Error>> {
    let mut runs = lost.to_vec();
    for worker in survivors {
        runs.extend(worker.store.completed_maps().await?);
    }

    let total = config.mappers.get();
    let mut expected: Vec<_> = (0..total).chain(lost.iter().copied()).collect();
    expected.sort_unstable();
    runs.sort_unstable();

    if lost.is_empty() || runs != expected {
        return Err(
            format!("check: lost {lost:?}, but the map tasks that ran are {runs:?}").into(),
        );
    }

    let count = lost.len();
    println!("check: only the {count} lost of {total} map partitions were recomputed");
    Ok(())
}
