//! Disk baseline: appends and syncs one record at a time to three files in parallel.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::Barrier;
use std::thread;

use greenroom_benches::clock;

use super::NODE_NAMES;
use crate::measurement::{BoxError, Measurement, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::systems::{Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio};

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "disk",
    kind: SystemKind::ReplicatedLog,
    capacity: || Capacity::None,
    setup: "baseline; appends and syncs 64 bytes per task to three files in parallel",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::RaftFsync, |load| {
            Box::pin(async move { bench_fsync(load, 1) })
        }),
        (Scenario::RaftFsync64, |load| {
            Box::pin(async move { bench_fsync(load, 64) })
        }),
    ],
    single_task_only: &[],
    policies: &[],
};

/// Times the appends. The writes of `tasks` clients share one sync, as in group commit.
fn bench_fsync(load: Load, tasks: u64) -> RoundResult {
    let dir = tempfile::tempdir()?;
    let records = load.count().div_ceil(tasks);
    let barrier = Barrier::new(NODE_NAMES.len());
    let started = clock::now();

    thread::scope(|scope| {
        let write = |name| write(dir.path().join(name), records, tasks, &barrier);
        let writers = NODE_NAMES.map(|name| scope.spawn(move || write(name)));
        let mut results = writers.into_iter().map(|writer| writer.join());
        results.try_for_each(|result| result.map_err(|_| "a writer thread panicked")?)
    })?;

    Ok(Measurement::time(started.elapsed(), load.count()))
}

fn write(
    path: impl AsRef<Path>,
    records: u64,
    tasks: u64,
    barrier: &Barrier,
) -> Result<(), BoxError> {
    let record = vec![7; 64 * usize::try_from(tasks)?];
    let mut file = File::create(path)?;
    for _ in 0..records {
        barrier.wait();
        file.write_all(&record)?;
        file.sync_data()?;
    }

    Ok(())
}
