//! Replicas under power loss, in which unsynced writes are lost or torn.

use futures::future::{join, join_all};
use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_protocols::journal::FileStorage;
use greenroom_support::effort;

use super::support::{Command, NODES, Registers, TestDisk, TestReplicas};
use crate::disk::FaultyDisk;
use crate::storage_wrapper::NonBlocking;

impl Default for FaultyDisk {
    fn default() -> Self {
        Self::new(1)
    }
}

impl TestDisk for FaultyDisk {
    type Storage = NonBlocking<FileStorage>;

    fn storage(&self) -> Self::Storage {
        NonBlocking::new(self.open().expect("the storage is not corrupt"))
    }
}

#[test]
fn acknowledged_writes_survive_power_loss_under_random_faults() {
    for_seeds(effort::seeds(0..2), |seed| {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Registers, FaultyDisk> = TestReplicas::start(cluster).await;
            let mut acknowledged = 0;
            let mut unknown = 0;
            for round in 0..12 {
                let name = NODES[(seed + round) as usize % 3];
                replicas.disk(name).schedule_power_loss();

                for i in 0..40 {
                    let log = replicas.log(NODES[i % 3]);
                    match log.propose(&Command::Add(1, 1)).await {
                        Ok(sum) => {
                            assert!((acknowledged + 1..=acknowledged + unknown + 1).contains(&sum));
                            acknowledged += 1;
                        }
                        Err(_) => unknown += 1,
                    }
                }

                cluster.kill(name);
                replicas.disk(name).power_on();
                cluster.restart(name).await;
            }

            let value = replicas.log("ann").read(|state| state.value(1)).await;
            let value = value.expect("the cluster has recovered");
            assert!(
                (acknowledged..=acknowledged + unknown).contains(&value),
                "value is {value}, but {acknowledged} writes were acknowledged"
            );
            assert!(
                acknowledged > 200 && unknown > 0,
                "too few outcomes: {acknowledged} acknowledged, {unknown} unknown"
            );
        });
    });
}

#[test]
fn log_recovers_after_all_replicas_lose_power_during_a_write() {
    for_seeds(effort::seeds(0..3), |seed| {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Registers, FaultyDisk> = TestReplicas::start(cluster).await;
            for round in 0..6 {
                let log = replicas.log(replicas.wait_for_leader().await);
                let mut acknowledged = log.propose(&Command::Add(1, 1)).await.unwrap();

                // A commit takes three operations, so the rounds interrupt each of them.
                for name in NODES {
                    replicas.disk(name).fail_after(30 + seed % 20 + round);
                }

                while let Ok(sum) = log.propose(&Command::Add(1, 1)).await {
                    acknowledged = sum;
                }

                for name in NODES {
                    cluster.kill(name);
                    replicas.disk(name).power_on();
                }

                join_all(NODES.map(|name| cluster.restart(name))).await;
                let value = replicas.log("ann").read(|state| state.value(1)).await;
                let value = value.expect("the cluster has recovered");
                assert!((acknowledged..=acknowledged + 1).contains(&value));
            }
        });
    });
}

/// Only the leader and one follower have an entry. If that follower lost it and still voted, it
/// would elect the third replica, and the entry would be gone.
#[test]
fn replica_that_lost_an_acknowledged_entry_does_not_vote() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Registers, FaultyDisk> = TestReplicas::start(cluster).await;
        let leader = replicas.wait_for_leader().await;
        let followers: Vec<_> = NODES.into_iter().filter(|name| *name != leader).collect();
        let damaged = followers[0];
        let behind = followers[1];
        cluster.kill(behind);

        let before = replicas.disk(damaged).files();
        let log = replicas.log(leader);
        assert_eq!(log.propose(&Command::Add(1, 7)).await, Ok(7));

        cluster.kill(leader);
        cluster.kill(damaged);

        // The segments are rolled back to before the entry, so the replica cannot start.
        let mut files = replicas.disk(damaged).files();
        files.retain(|name, _| name == "manifest");
        files.extend(before.into_iter().filter(|(name, _)| name != "manifest"));

        let error = FaultyDisk::with_files(1, files).open().unwrap_err();
        assert!(
            error.to_string().contains("is corrupt at offset"),
            "{error}"
        );

        // The operator empties its disk, which does not give it its vote back.
        cluster.restart(behind).await;
        replicas.disk(damaged).wipe();

        let read = async || replicas.log(behind).read(|state| state.value(1)).await;
        let recover = async {
            assert!(
                read().await.is_err(),
                "a leader without the entry is elected"
            );
            cluster.restart(leader).await;
        };
        join(cluster.restart(damaged), recover).await;
        assert_eq!(read().await, Ok(7));
    });
}
