//! Measures greenroom's leader failover time, in virtual time.

use std::time::Duration;

use ::greenroom::replicated_log::ReplicatedLog;
use ::greenroom::testkit::{TestCluster, run_cluster};
use ::greenroom::unstable::journal::{JournalStore, MemoryStorage};
use ::greenroom::unstable::replicated_log::{MemberKind, ReplicatedLogExt};
use futures::future::try_join_all;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::NODE_NAMES;
use super::greenroom::{CommandCounter, wait_for_leader};
use crate::measurement::{BoxError, Measurement, RoundResult};
use crate::scenario::Load;

/// Divisor that converts a load in commands to a number of elections.
const COMMANDS_PER_ELECTION: u64 = 100;

/// Measures failover in a series of clusters, each with a different seed.
pub(in super::super) async fn bench_failover(load: Load) -> RoundResult {
    let count = load.count().div_ceil(COMMANDS_PER_ELECTION);
    let elections = spawn_blocking(move || {
        let elect = |seed| run_cluster(seed, async |cluster| measure_failover(cluster, seed).await);
        (0..count).map(elect).collect::<Result<Vec<_>, _>>()
    });
    let mut times = elections.await??;
    times.sort_unstable();

    let percentiles = [0.5, 0.99, 0.999].map(|quantile| {
        let time = times[(times.len() as f64 * quantile) as usize];
        time.as_nanos() as f64
    });
    Ok(Measurement::time(times.iter().sum(), count).with_percentiles(percentiles))
}

async fn measure_failover(cluster: &TestCluster, seed: u64) -> Result<Duration, BoxError> {
    let logs = try_join_all(NODE_NAMES.map(|name| start_replica(cluster, name))).await?;
    let old_leader = wait_for_leader(&logs).await;

    // Vary the time of the crash within the heartbeat interval.
    sleep(Duration::from_secs(1) + Duration::from_millis(seed % 50)).await;
    cluster.kill(NODE_NAMES[old_leader]);
    let killed_at = Instant::now();
    let mut survivors = logs;
    survivors.remove(old_leader);
    wait_for_leader(&survivors).await;

    Ok(killed_at.elapsed())
}

async fn start_replica(
    cluster: &TestCluster,
    name: &str,
) -> Result<ReplicatedLog<CommandCounter>, BoxError> {
    let start = async |system, node: ::greenroom::remote::NodeBuilder| {
        let node = node.start(&system).await?;
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await?;

        let mut log = ReplicatedLog::builder(&node, "commands");
        for member in NODE_NAMES {
            log = log.initial_member(member.parse()?, MemberKind::Voter, member);
        }

        Ok(log.start(&system, store.journal(1)).await?)
    };

    cluster.start(name, start).await
}
