//! Journal baseline: appends and syncs one record at a time to three greenroom journals in
//! parallel. This is a lower bound on the commit latency of a replicated log that uses them.

use ::greenroom::System as Greenroom;
use ::greenroom::unstable::journal::{FileStorage, JournalExt, JournalStore, WriteBatch};
use futures::future::try_join_all;
use greenroom_benches::clock;

use super::NODE_NAMES;
use crate::measurement::{Measurement, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::systems::{Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio};

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "journals",
    kind: SystemKind::ReplicatedLog,
    capacity: || Capacity::None,
    setup: "baseline; appends and syncs 64 bytes to three file-backed journals in parallel",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[(Scenario::RaftFsync, |load| Box::pin(bench_fsync(load)))],
    single_task_only: &[],
    policies: &[],
};

async fn bench_fsync(load: Load) -> RoundResult {
    let dir = tempfile::tempdir()?;
    let system = Greenroom::new("bench");
    let mut journals = Vec::new();
    for name in NODE_NAMES {
        let storage = FileStorage::open(dir.path().join(name))?;
        let store = JournalStore::open(&system, name, storage).await?;
        journals.push(store.journal(1));
    }

    let started = clock::now();
    for index in 0..load.count() {
        let writes = journals.iter().map(|journal| {
            let mut batch = WriteBatch::default();
            batch.put(0, index, vec![7; 64]);
            journal.write(batch)
        });
        try_join_all(writes).await?;
    }

    Ok(Measurement::time(started.elapsed(), load.count()))
}
