//! Journals that are restored from a backup.

use greenroom::testkit::run_cluster;
use greenroom_protocols::journal::MemoryDisk;
use tokio::time::sleep;

use super::deployment::{Deployment, SECOND};
use crate::replicated_log::support::NODES;

#[test]
fn restored_follower_halts_until_its_journal_is_emptied() {
    run_cluster(1, async |cluster| {
        let nodes = Deployment::start(cluster, &NODES).await;
        let [leader, restored, other] = nodes.by_role();
        let (disk, backup) = (nodes.host(restored).disk, MemoryDisk::default());
        backup.copy_from(&disk);
        assert_eq!(nodes.increment(leader).await, Some(1));
        sleep(SECOND).await;
        cluster.kill(restored);
        disk.copy_from(&backup);
        cluster.restart(restored).await;
        sleep(3 * SECOND).await;
        let failure = nodes.failure(restored).expect("the rollback is detected");
        assert!(failure.contains("restored from an old copy"), "{failure}");

        cluster.restart(restored).await;
        let failure = nodes.failure(restored).expect("the journal is refused");
        assert!(failure.contains("with an empty journal"), "{failure}");

        cluster.kill(restored);
        disk.wipe();
        cluster.restart(restored).await;
        nodes.assert_recovers(&NODES).await;
        cluster.kill(other);
        assert_eq!(nodes.increment(restored).await, Some(2));
    });
}

#[test]
fn journal_that_was_replaced_by_an_empty_one_halts_when_it_is_restored() {
    for changes_leader in [false, true] {
        run_cluster(1, async |cluster| {
            let nodes = Deployment::start(cluster, &NODES).await;
            let [leader, restored, _] = nodes.by_role();
            let (disk, backup) = (nodes.host(restored).disk, MemoryDisk::default());
            backup.copy_from(&disk);
            cluster.kill(restored);
            disk.wipe();
            cluster.restart(restored).await;
            sleep(5 * SECOND).await;
            nodes.assert_recovers(&NODES).await;

            cluster.kill(restored);
            disk.copy_from(&backup);
            if changes_leader {
                cluster.restart(leader).await;
            }
            cluster.restart(restored).await;
            sleep(10 * SECOND).await;
            let failure = nodes.failure(restored).expect("the old copy is detected");
            assert!(failure.contains("expects a different journal"), "{failure}");

            cluster.kill(restored);
            disk.wipe();
            cluster.restart(restored).await;
            nodes.assert_recovers(&NODES).await;
        });
    }
}

#[test]
fn whole_cluster_is_restored_from_one_backup() {
    run_cluster(1, async |cluster| {
        let nodes = Deployment::start(cluster, &NODES).await;
        assert_eq!(nodes.increment("ann").await, Some(1));
        let backups = NODES.map(|name| (name, MemoryDisk::default()));
        for (name, backup) in &backups {
            backup.copy_from(&nodes.host(name).disk);
        }
        assert_eq!(nodes.increment("ann").await, Some(2));
        for (name, backup) in &backups {
            cluster.kill(name);
            nodes.host(name).disk.copy_from(backup);
        }
        for name in NODES {
            cluster.restart(name).await;
        }
        nodes.assert_recovers(&NODES).await;
        assert_eq!(nodes.increment("ann").await, Some(2));
    });
}
