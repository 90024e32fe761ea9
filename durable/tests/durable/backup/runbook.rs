//! The recovery of one replicated log, in ways that a `Cluster` does not offer or does not allow.

use std::time::Duration;

use greenroom::System;
use greenroom::testkit::{TestCluster, run_cluster};
use greenroom_durable::backup::{self, Restore, force_new_cluster, token_floor};
use greenroom_protocols::journal::{MemoryDisk, MemoryStorage, RecordKey, Storage, WriteOp};
use greenroom_protocols::replicated_log::{GroupId, MemberKind, RaftConfig};
use greenroom_protocols::{Epoch, FenceGuard, Fenced};
use greenroom_support::wait::Wait;
use tokio::time::{sleep, timeout};

use super::online::{SECOND, name, open};
use crate::replicas::{Command, NODES, Registers, TestReplicas};

const NEW: [&str; 3] = ["dan", "eve", "fay"];

/// The value of the register in a backup. The commands suffice for a snapshot and later entries.
const COUNT: u64 = 50;

type Replicas = TestReplicas<Registers>;

const WAIT: Wait = Wait::up_to(Duration::from_secs(60));

async fn increment(replicas: &Replicas, node: &str) {
    let result = replicas.log(node).propose(&Command::Add(0, 1)).await;
    result.expect("the command commits");
}

async fn count(replicas: &Replicas, node: &str) -> u64 {
    let log = replicas.log(node);
    WAIT.until_ok(async || log.read(|registers| registers.value(0)).await)
        .await
}

async fn leader_epoch(replicas: &Replicas, nodes: &[&str]) -> Epoch<GroupId> {
    let epoch = |node: &&str| replicas.log(node).leadership()?.epoch();
    WAIT.until_ok(async || nodes.iter().find_map(epoch).ok_or("no leader"))
        .await
}

/// Starts the old cluster, and waits until each of its replicas has stored [`COUNT`].
async fn populate(cluster: &TestCluster) -> Replicas {
    let replicas = Replicas::start(cluster).await;
    let leader = replicas.wait_for_leader().await;
    for _ in 0..COUNT {
        increment(&replicas, leader).await;
    }

    sleep(SECOND).await;
    replicas
}

async fn take_backup(replicas: &Replicas, node: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let info = backup::write(&replicas.journals(node), &mut bytes).await;
    let info = info.expect("the backup succeeds");
    assert_eq!(backup::verify(&bytes[..]).expect("it is valid"), info);
    assert_eq!(
        info.journals["1"],
        format!("log \"registers\" on node {node}")
    );
    assert_eq!(info.current_logs.len(), 1);

    bytes
}

/// Returns the disk of `node` in a new cluster of `members`.
fn restore(bytes: &[u8], node: &str, members: &[&str]) -> MemoryDisk {
    let disk = MemoryDisk::default();
    let mut restore = Restore::new(1, name(node));
    for member in members {
        restore = restore.member(name(member), MemberKind::Voter);
    }

    let logs = restore.run(bytes, &mut MemoryStorage::with_disk(&disk));
    assert_eq!(logs.expect("the restore succeeds").len(), 1);

    disk
}

/// Starts `node`, one of [`NEW`], on `disk`.
async fn start_new(
    cluster: &TestCluster,
    replicas: &Replicas,
    node: &'static str,
    disk: MemoryDisk,
) {
    let members = NEW.map(|name| (name, MemberKind::Voter)).into();
    let start = replicas.add_with_disk(cluster, node, members, disk, RaftConfig::default());
    start.await;
}

async fn assert_fails_as_foreign(replicas: &Replicas, node: &str) {
    let failure = timeout(30 * SECOND, replicas.system(node).failed()).await;
    let failure = failure.expect("the node should fail").to_string();
    assert!(failure.contains("belong to a different log"), "{failure}");
}

#[test]
fn backup_is_restored_on_several_members_whose_leader_passes_old_fences() {
    run_cluster(1, async |cluster| {
        let replicas = populate(cluster).await;
        let bytes = take_backup(&replicas, "bea").await;
        increment(&replicas, "ann").await;

        let before = leader_epoch(&replicas, &NODES).await;
        NODES.into_iter().for_each(|node| cluster.kill(node));

        // A majority suffices.
        for node in ["dan", "eve"] {
            start_new(cluster, &replicas, node, restore(&bytes, node, &NEW)).await;
        }

        assert_eq!(count(&replicas, "dan").await, COUNT);
        let after = leader_epoch(&replicas, &["dan", "eve"]).await;
        let mut guard = FenceGuard::new(*before.scope(), token_floor(1));
        assert_eq!(guard.admit(Fenced::new(after, ())), Ok(()));

        increment(&replicas, "dan").await;
        start_new(cluster, &replicas, "fay", restore(&bytes, "fay", &NEW)).await;
        assert_eq!(count(&replicas, "fay").await, COUNT + 1);

        // The remaining quorum needs the vote of the last member.
        cluster.kill("dan");
        assert_eq!(count(&replicas, "eve").await, COUNT + 1);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn node_of_the_old_cluster_cannot_join_or_vote() {
    run_cluster(3, async |cluster| {
        let replicas = populate(cluster).await;
        let bytes = take_backup(&replicas, "ann").await;
        increment(&replicas, "ann").await;
        NODES.into_iter().for_each(|node| cluster.kill(node));

        for node in ["ann", "bea"] {
            replicas
                .disk(node)
                .copy_from(&restore(&bytes, node, &NODES));
        }

        for node in ["ann", "cal"] {
            cluster.restart(node).await;
        }

        sleep(10 * SECOND).await;
        for node in ["ann", "cal"] {
            assert_eq!(replicas.log(node).leader().await, Ok(None));
        }

        cluster.restart("bea").await;
        assert_fails_as_foreign(&replicas, "cal").await;
        assert_eq!(count(&replicas, "bea").await, COUNT);

        cluster.kill("cal");
        replicas.disk("cal").wipe();
        cluster.restart("cal").await;
        assert_eq!(count(&replicas, "cal").await, COUNT);
    });
}

#[test]
fn member_restored_from_another_backup_fails() {
    run_cluster(4, async |cluster| {
        let replicas = populate(cluster).await;
        let first = take_backup(&replicas, "ann").await;
        increment(&replicas, "ann").await;

        let second = take_backup(&replicas, "ann").await;
        for (node, bytes) in NEW.into_iter().zip([&first, &first, &second]) {
            start_new(cluster, &replicas, node, restore(bytes, node, &NEW)).await;
        }

        assert_fails_as_foreign(&replicas, "fay").await;
        cluster.kill("fay");
        assert_eq!(count(&replicas, "dan").await, COUNT);
    });
}

#[test]
fn copy_of_a_disk_is_backed_up_without_a_quorum_and_restored() {
    run_cluster(9, async |cluster| {
        let replicas = populate(cluster).await;
        let copy = MemoryDisk::default();
        copy.copy_from(&replicas.disk("ann"));
        NODES.into_iter().for_each(|node| cluster.kill(node));

        let system = System::new("tool");
        let mut bytes = Vec::new();
        let journals = open(&system, &copy).await;
        let info = backup::write(&journals, &mut bytes).await.unwrap();
        assert!(info.current_logs.is_empty());

        start_new(cluster, &replicas, "dan", restore(&bytes, "dan", &[])).await;
        assert_eq!(count(&replicas, "dan").await, COUNT);
        assert!(leader_epoch(&replicas, &["dan"]).await.number() > token_floor(1));
    });
}

#[test]
fn damaged_survivor_is_refused_and_left_unchanged() {
    run_cluster(8, async |cluster| {
        let replicas = populate(cluster).await;
        cluster.kill("ann");
        let all = RecordKey::new("1", 0, 0);
        let contents = |storage: &mut MemoryStorage| {
            let [first, last] = [0, u64::MAX].map(|journal| RecordKey { journal, ..all });
            storage.read(first..=last, usize::MAX).unwrap()
        };

        for (keyspace, expected) in [(1, "records are missing"), (2, "snapshot at entry")] {
            let disk = MemoryDisk::default();
            disk.copy_from(&replicas.disk("ann"));
            let mut storage = MemoryStorage::with_disk(&disk);
            let keys = RecordKey::new("1", keyspace, 0)..=RecordKey::new("1", keyspace, u64::MAX);
            storage.write(vec![WriteOp::DeleteRange(keys)]).unwrap();

            let before = contents(&mut storage);
            let error = force_new_cluster(1, &mut storage).unwrap_err().to_string();
            assert!(error.contains("journal \"1\""), "{error}");
            assert!(error.contains(expected), "{error}");
            assert!(contents(&mut storage) == before);
        }

        let error = force_new_cluster(1, &mut MemoryStorage::default()).unwrap_err();
        assert!(error.to_string().contains("no replicated log"), "{error}");
    });
}
