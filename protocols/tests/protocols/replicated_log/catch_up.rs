//! Followers that catch up while clients saturate the log.

use std::cell::Cell;
use std::time::Duration;

use futures::future::{Either, join_all, select};
use greenroom::testkit;
use greenroom_protocols::journal::MemoryDisk;
use greenroom_protocols::replicated_log::{
    KeyValue, KvCommand, MemberKind, RaftConfig, ReplicatedLogExt,
};
use tokio::time::sleep;

use super::support::{NODES, TestReplicas};

const SECOND: Duration = Duration::from_secs(1);

/// All disks are equally slow, and the clients keep the windows of all followers full. One
/// follower's disk then takes `latency` per write, or pauses for a second if that is `None`.
/// Returns the commands in one second before and after that, and the follower's least lag.
fn run(max_follower_lag: Option<usize>, latency: Option<Duration>) -> ([u64; 2], u64) {
    const LATENCY: Duration = Duration::from_millis(20);

    testkit::run_cluster(1, async |cluster| {
        let config = RaftConfig::default()
            .max_size_per_msg(2 << 10)
            .max_inflight_msgs(2)
            .max_follower_lag(max_follower_lag);
        let replicas = TestReplicas::<KeyValue>::default();

        let kinds = NODES.map(|name| (name, MemberKind::Voter));
        let disk = MemoryDisk::default;
        let add =
            |name| replicas.add_with_disk(cluster, name, kinds.into(), disk(), config.clone());
        join_all(NODES.map(add)).await;

        let leader = replicas.wait_for_leader().await;
        let follower = NODES
            .into_iter()
            .find(|node| *node != leader)
            .expect("three nodes");

        for name in NODES {
            replicas.disk(name).set_latency(LATENCY);
        }

        let log = replicas.log(leader);
        let count = Cell::new(0);
        let clients = join_all((0..32).map(async |_| {
            loop {
                let command = KvCommand::Put(String::new(), vec![0; 900]);
                let stored = log.propose(&command).await.expect("the log is available");
                stored.expect("the put has no condition");
                count.set(count.get() + 1);
            }
        }));

        let rate = async || {
            count.set(0);
            sleep(SECOND).await;
            count.get()
        };

        let status = async |name| {
            let log = replicas.log(name);
            let status = log.raft_handle().expect("it uses Raft").status().await;
            status.expect("the replica runs")
        };

        let scenario = Box::pin(async {
            let before = rate().await;
            replicas
                .disk(follower)
                .set_latency(latency.unwrap_or(SECOND));
            sleep(SECOND / 2).await;
            replicas
                .disk(follower)
                .set_latency(latency.unwrap_or(LATENCY));
            sleep(SECOND).await;

            let mut lag = u64::MAX;
            for _ in 0..50 {
                sleep(SECOND / 10).await;
                let committed = status(leader).await.commit_index;
                lag = lag.min(committed.saturating_sub(status(follower).await.last_index));
            }

            ([before, rate().await], lag)
        });

        match select(clients, scenario).await {
            Either::Left(_) => unreachable!("the clients never stop"),
            Either::Right((result, _)) => result,
        }
    })
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn follower_catches_up_with_a_saturated_log_only_if_the_leader_throttles() {
    let (_, lag) = run(None, None);
    assert!(lag > 100, "the clients do not saturate the log: {lag}");
    let ([before, after], lag) = run(Some(32 << 10), None);
    assert!(lag < 10, "the follower lacks {lag} entries");
    assert!(after > before * 9 / 10, "{before} commands, then {after}");
}

#[test]
fn follower_that_cannot_catch_up_leaves_a_quarter_of_the_rate() {
    let ([before, after], lag) = run(Some(32 << 10), Some(SECOND));
    assert!(lag > 100, "the follower is not slow: {lag}");
    let expected = before / 4..before * 6 / 10;
    assert!(expected.contains(&after), "{before} commands, then {after}");
}
