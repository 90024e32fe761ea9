//! Journals that are corrupted while their replicas are running.

use std::time::Duration;

use greenroom::testkit::run_cluster;
use greenroom_protocols::journal::{MemoryDisk, RecordKey};
use greenroom_protocols::replicated_log::ProposeError;
use tokio::time::sleep;

use super::support::{Command, NODES, Registers, TestReplicas};

const fn to_unused_keyspace(key: RecordKey) -> RecordKey {
    RecordKey { keyspace: 9, ..key }
}

/// Moves the first chunk of each snapshot to an unused keyspace, and returns the original keys.
fn remove_first_snapshot_chunks(disk: &MemoryDisk) -> Vec<RecordKey> {
    let chunks = (1..1_000_u64).map(|index| RecordKey::new("1", 2, index << 20));
    chunks
        .filter(|key| disk.misdirect(*key, to_unused_keyspace(*key)))
        .collect()
}

/// Another replica has an intact snapshot, which it can send once it is the leader.
#[test]
fn leader_with_corrupt_snapshot_halts_and_is_replaced() {
    for is_missing in [false, true] {
        run_cluster(1, async |cluster| {
            let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
            let leader = replicas.wait_for_leader().await;
            let lagging = NODES.into_iter().find(|name| *name != leader);
            let lagging = lagging.expect("there are three nodes");
            cluster.kill(lagging);

            for sum in 1..=100 {
                let result = replicas.log(leader).propose(&Command::Add(1, 1)).await;
                assert_eq!(result, Ok(sum));
                // The leader retains entries for lagging followers for a short time.
                sleep(Duration::from_millis(50)).await;
            }

            // The lagging replica can now catch up only from a snapshot.
            let disk = replicas.disk(leader);
            let removed = remove_first_snapshot_chunks(&disk);
            assert!(!removed.is_empty());

            if !is_missing {
                for chunk in removed {
                    assert!(
                        disk.misdirect(to_unused_keyspace(chunk), chunk) && disk.flip_bit(chunk)
                    );
                }
            }

            cluster.restart(lagging).await;
            assert_eq!(
                replicas.log(lagging).read(|state| state.value(1)).await,
                Ok(100)
            );

            sleep(Duration::from_secs(1)).await;
            let result = replicas.log(leader).propose(&Command::Add(1, 1)).await;
            assert_eq!(result, Err(ProposeError::Stopped));

            // The leader's system has failed and cannot shut down cleanly.
            cluster.kill(leader);
        });
    }
}
