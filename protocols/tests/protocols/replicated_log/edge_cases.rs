//! Misuse and edge cases, caused by clients or operators, that a replicated log must tolerate.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::System;
use greenroom::remote::Node;
use greenroom::testkit::{self, MemoryNetwork, run_cluster};
use greenroom_machine::NodeName;
use greenroom_protocols::journal::{
    JournalError, JournalStore, MemoryDisk, MemoryStorage, RecordKey,
};
use greenroom_protocols::replicated_log::{
    KeyValue, KvCommand, MemberKind, ProposeError, RaftConfig, ReplicatedLog, ReplicatedLogExt,
    StartError,
};
use tokio::time::{sleep, timeout};

use super::support::{Command, NODES, Registers, TestReplicas, start_node, start_sole_node};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[test]
fn leadership_transfer_never_yields_two_leaders() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
        let leader = replicas.wait_for_leader().await;
        let other = NODES.into_iter().find(|name| *name != leader);
        let other = other.expect("there are three nodes");
        let log = replicas.log(leader);
        let result = log.propose(&Command::Add(1, 1)).await;
        result.expect("the proposal commits");
        sleep(ms(100)).await; // Lets all followers replicate the entry.

        let raft = log.raft_handle().expect("the backend is embedded Raft");
        let status = raft.status().await.expect("the replica is running");
        let target = status
            .members
            .members()
            .find(|(replica, _)| replica.node.as_str() == other);
        let target = target.expect("the target is a member").0.clone();

        // Prevents the old leader from learning of its successor.
        let others = NODES.into_iter().filter(|name| *name != leader);
        others.for_each(|name| cluster.block(name, leader));
        raft.transfer_leader(target)
            .await
            .expect("the transfer starts");

        for _ in 0..200 {
            let is_leader = |name: &&str| replicas.log(name).leadership().is_some();
            let leaders: Vec<_> = NODES.iter().filter(|name| is_leader(name)).collect();
            assert!(leaders.len() <= 1, "multiple leaders: {leaders:?}");
            sleep(ms(5)).await;
        }

        assert!(replicas.log(other).leadership().is_some());
    });
}

#[test]
fn briefly_paused_leader_resumes_its_leader_task() {
    run_cluster(2, async |cluster| {
        let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
        let leader = replicas.wait_for_leader().await;
        let log = replicas.log(leader);
        let iterations = Cell::new(0);
        let work = log.while_leading(async |_| {
            loop {
                iterations.set(iterations.get() + 1);
                sleep(ms(10)).await;
            }
        });

        let pause_leader = async {
            sleep(ms(1_000)).await;

            // Longer than the leader lease, but too short for another node to be elected.
            cluster.pause(leader);
            sleep(ms(495)).await;
            cluster.resume(leader);
            sleep(ms(2_000)).await;

            let before = iterations.get();
            sleep(ms(1_000)).await;
            let is_leader = log.leadership().is_some();
            assert_eq!(
                iterations.get() > before,
                is_leader,
                "the task should run if and only if the node is the leader ({before} iterations)"
            );
        };

        let _ = timeout(ms(6_000), join(work, pause_leader)).await;
        assert!(iterations.get() > 0);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn replica_survives_panicking_read_and_read_flood() {
    run_cluster(3, async |cluster| {
        let replicas: TestReplicas<Registers> = TestReplicas::start(cluster).await;
        replicas.wait_for_leader().await;

        for name in NODES {
            let log = replicas.log(name);
            let panicked = log.read(|state| 1 / state.value(1)).await;
            assert_eq!(panicked, Err(ProposeError::QueryPanicked));

            let results = join_all((0..20_000).map(|_| log.read(|state| state.value(1)))).await;
            assert!(results.iter().any(Result::is_ok));
            assert_eq!(log.read(|state| state.value(1)).await, Ok(0), "{name}");
        }
    });
}

/// Starts a single-node log on `disk` and proposes `commands` commands.
fn run_single_node(disk: &MemoryDisk, commands: u64) -> Result<(), StartError> {
    testkit::run(7, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::with_disk(disk)).await;
        let journal = store.expect("the store opens").journal(1);
        let name: NodeName = "ann".parse().expect("valid name");
        let node = start_sole_node(&system, "ann").await;

        let log = ReplicatedLog::<Registers>::builder(&node, "registers");
        let log = log.initial_member(name, MemberKind::Voter, "");
        let log = log.snapshot_every(30).start(&system, journal).await?;
        for _ in 0..commands {
            let result = log.propose(&Command::Add(1, 1)).await;
            result.expect("the sole voter commits");
        }

        Ok(())
    })
}

#[test]
fn corrupt_or_incomplete_journal_fails_to_open() {
    let entry_key = |index| RecordKey::new("1", 1, index);
    let to_unused_keyspace = |key| RecordKey { keyspace: 9, ..key };
    let disk = MemoryDisk::default();
    run_single_node(&disk, 5).expect("an empty journal opens");
    run_single_node(&disk, 5).expect("an intact journal opens");
    assert!(disk.misdirect(entry_key(3), to_unused_keyspace(entry_key(3))));

    let error = run_single_node(&disk, 5).expect_err("an entry is missing");
    let error = error.to_string();
    assert!(error.contains("offsets 2 and 4"), "{error}");
    assert!(disk.misdirect(to_unused_keyspace(entry_key(3)), entry_key(3)));

    run_single_node(&disk, 5).expect("the repaired journal opens");

    // Removes the newest entry, which leaves no gap that a later entry would reveal.
    let mut entries = (1..100).rev().map(entry_key);
    assert!(entries.any(|key| disk.misdirect(key, to_unused_keyspace(key))));

    let error = run_single_node(&disk, 5).expect_err("an entry is missing");
    let error = error.to_string();
    assert!(error.contains("its newest records are missing"), "{error}");

    // Corrupts the replica's metadata, a log entry and the snapshot in turn.
    for (keyspace, index, expected) in [
        (0, 0, "record 0 of keyspace 0"),
        (1, 1, "keyspace 1"),
        (2, 0, "keyspace 2"),
    ] {
        let disk = MemoryDisk::default();
        run_single_node(&disk, 40).expect("an empty journal opens");
        assert!(disk.flip_bit(RecordKey::new("1", keyspace, index)));

        let error = run_single_node(&disk, 40)
            .expect_err("a record is corrupt")
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn truncated_snapshot_is_detected() {
    let disk = MemoryDisk::default();
    run_single_node(&disk, 40).expect("an empty journal opens");

    // Removes the only chunk of the latest snapshot, whatever its index.
    let chunk_key = |index: u64| RecordKey::new("1", 2, index << 20);
    let to_unused_keyspace = |key| RecordKey { keyspace: 9, ..key };
    let removed = (1..100)
        .rev()
        .map(chunk_key)
        .find(|key| disk.misdirect(*key, to_unused_keyspace(*key)));
    let removed = removed.expect("a snapshot exists");
    let error = run_single_node(&disk, 40)
        .expect_err("a snapshot chunk is missing")
        .to_string();
    assert!(
        error.contains("is incomplete: snapshot at entry"),
        "{error}"
    );
    assert!(disk.misdirect(to_unused_keyspace(removed), removed));

    run_single_node(&disk, 40).expect("the repaired journal opens");
}

#[test]
fn oversized_command_is_rejected_on_every_replica() {
    run_cluster(5, async |cluster| {
        let replicas: TestReplicas<KeyValue> = TestReplicas::start(cluster).await;
        replicas.wait_for_leader().await;

        for (name, size) in NODES
            .into_iter()
            .flat_map(|name| [(name, 2 << 20), (name, 5 << 20)])
        {
            let large = KvCommand::Put("film".to_owned(), vec![0; size]);
            let result = replicas.log(name).propose(&large).await;
            assert!(
                matches!(result, Err(ProposeError::TooLarge { .. })),
                "{result:?}"
            );
        }
    });
}

#[test]
fn journal_belongs_to_one_replica_of_one_log() {
    testkit::run(6, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let store = store.expect("the store opens");
        let ann = start_sole_node(&system, "ann").await;
        let bea = start_sole_node(&system, "bea").await;

        let start = |node: &Node, log: &str| {
            let name = node.name().parse().expect("valid name");
            let log = ReplicatedLog::<KeyValue>::builder(node, log);
            let log = log.initial_member(name, MemberKind::Voter, "");
            log.start(&system, store.journal(1))
        };
        start(&ann, "prices").await.expect("the journal is empty");

        for (node, log) in [(&ann, "stock"), (&bea, "prices")] {
            let error = start(node, log).await.expect_err("the journal is claimed");
            assert!(
                matches!(error, StartError::Journal(JournalError::Claimed { .. })),
                "{error}"
            );
        }
    });
}

#[test]
fn journal_from_another_cluster_halts_only_its_replica() {
    let disks: RefCell<Vec<MemoryDisk>> = RefCell::default();
    for (seed, extra_nodes) in [(7, &["dan", "eve"][..]), (8, &[])] {
        run_cluster(seed, async |cluster| {
            let replicas: TestReplicas<Registers> = TestReplicas::default();
            let names = NODES.iter().chain(extra_nodes);
            let kinds: Vec<_> = names
                .clone()
                .map(|name| (*name, MemberKind::Voter))
                .collect();
            join_all(names.map(|name| replicas.add(cluster, name, kinds.clone()))).await;
            assert_eq!(
                replicas.log("ann").propose(&Command::Add(2, 1)).await,
                Ok(1)
            );

            disks.replace([disks.take(), NODES.map(|name| replicas.disk(name)).into()].concat());
        });
    }

    // An operator gives ann a disk from the first cluster, and the others disks from the second.
    let disks = disks.take();
    run_cluster(9, async |cluster| {
        let replicas: TestReplicas<Registers> = TestReplicas::default();
        let kinds: Vec<_> = NODES.map(|name| (name, MemberKind::Voter)).into();
        for (name, disk) in NODES.into_iter().zip([0, 4, 5]) {
            let disk = disks[disk].clone();
            replicas
                .add_with_disk(cluster, name, kinds.clone(), disk, RaftConfig::default())
                .await;
        }

        assert_ne!(replicas.wait_for_leader().await, "ann");
        sleep(ms(1_000)).await;
        let add = async |name| replicas.log(name).propose(&Command::Add(1, 1)).await;
        assert_eq!(add("ann").await, Err(ProposeError::Stopped));
        assert_eq!(add("bea").await, Ok(1));

        // Ann's system has failed and cannot shut down cleanly.
        cluster.kill("ann");
    });
}

/// With its old ID, the replica would vote as if it still had the entries and votes that it
/// acknowledged before.
#[test]
fn empty_journal_gets_new_replica_id_despite_same_seed() {
    testkit::run(7, async |_| {
        let network = MemoryNetwork::default();
        let start_empty = async || {
            let system = System::builder("ann").seed([7; 32]).build();
            let node = Node::builder("ann", "ann")
                .with_network(&network)
                .start(&system)
                .await;
            let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;

            let log = ReplicatedLog::<KeyValue>::builder(&node.expect("the node starts"), "prices");
            let log = log.initial_member("ann".parse().expect("valid name"), MemberKind::Voter, "");
            let log = log.start(&system, store.expect("the store opens").journal(1));
            let log = log.await.expect("the log starts");
            let raft = log.raft_handle().expect("the backend is embedded Raft");
            raft.status().await.expect("the replica is running").members
        };
        assert_ne!(start_empty().await, start_empty().await);
    });
}

#[test]
fn duplicate_initial_member_is_rejected() {
    testkit::run(8, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let store = store.expect("the store opens");
        let ann: NodeName = "ann".parse().expect("valid name");
        let node = start_sole_node(&system, "ann").await;
        let log = ReplicatedLog::<KeyValue>::builder(&node, "prices");
        let log = log.initial_member(ann.clone(), MemberKind::Voter, "");
        let log = log.initial_member(ann, MemberKind::Learner, "");
        let error = log.start(&system, store.journal(1)).await;
        let error = error.expect_err("ann is listed twice");
        assert!(matches!(error, StartError::InvalidMembership(_)), "{error}");
    });
}

#[test]
fn bootstrap_rejects_even_voter_count() {
    testkit::run(8, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let store = store.expect("the store opens");

        let network = MemoryNetwork::default();
        let names = ["ann", "bea"];
        let nodes = join_all(names.map(|name| start_node(&system, &network, name))).await;
        let start = |index: usize| {
            let mut log = ReplicatedLog::<KeyValue>::builder(&nodes[index], "prices");
            for name in names {
                log =
                    log.initial_member(name.parse().expect("valid name"), MemberKind::Voter, name);
            }

            timeout(ms(5_000), log.start(&system, store.journal(index as u64)))
        };

        // The first node by name bootstraps the log, and the others wait for it.
        let (first, _) = join(start(0), start(1)).await;
        let error = first.expect("both nodes are up, so bootstrap does not time out");
        let error = error.expect_err("the voter count is even");
        assert!(matches!(error, StartError::EvenVoterCount(2)), "{error}");
    });
}

#[test]
fn invalid_config_is_rejected_without_waiting_for_peers() {
    testkit::run(9, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let store = store.expect("the store opens");
        let [ann, bea] = ["ann", "bea"].map(|name| name.parse::<NodeName>().expect("valid name"));

        let node = start_sole_node(&system, "ann").await;
        let log = ReplicatedLog::<KeyValue>::builder(&node, "prices");
        let log = log
            .initial_member(ann, MemberKind::Voter, "")
            .initial_member(bea, MemberKind::Voter, "");
        let log = log.config(
            RaftConfig::default()
                .election_timeout_min(ms(500))
                .election_timeout_max(ms(400)),
        );

        let started = timeout(ms(100), log.start(&system, store.journal(1))).await;
        let error = started.expect("no timeout").expect_err("invalid config");
        assert!(matches!(error, StartError::Replica(_)), "{error}");
    });
}

#[test]
fn restarted_follower_gets_the_first_entries_of_a_new_leader_without_a_retransmission() {
    run_cluster(1, async |cluster| {
        let replicas = TestReplicas::<Registers>::start(cluster).await;
        // The followers look each other up once per second, and the rounds miss that differently.
        for round in 1..=4 {
            let leader = replicas.wait_for_leader().await;
            let [next, restarted] = [0, 1].map(|index| {
                NODES
                    .into_iter()
                    .filter(|node| *node != leader)
                    .nth(index)
                    .unwrap()
            });
            replicas.system(restarted).shutdown().await.unwrap();

            cluster.restart(restarted).await;
            sleep(ms(600)).await;
            let status = replicas.log(next).raft_handle().unwrap().status().await;
            let old = replicas.log(leader);
            let transfer = old
                .raft_handle()
                .unwrap()
                .transfer_leader(status.unwrap().id);
            transfer.await.unwrap();

            replicas.log(next).wait_for_leadership().await.unwrap();
            assert_eq!(old.propose(&Command::Add(1, 1)).await, Ok(round));

            let log = replicas.log(restarted);
            let read = timeout(ms(200), log.read(|state| state.value(1))).await;
            assert_eq!(read, Ok(Ok(round)));
        }
    });
}

#[test]
fn resignation_ends_once_another_node_leads() {
    run_cluster(1, async |cluster| {
        let replicas = TestReplicas::<Registers>::start(cluster).await;
        let leader = replicas.wait_for_leader().await;
        let log = replicas.log(leader);
        log.resign().await;

        let successor = log.leader().await.unwrap().expect("the election is over");
        assert_ne!(successor.node, leader);
    });
}

#[test]
fn replicas_with_different_timeouts_keep_one_leader_with_a_lease() {
    run_cluster(1, async |cluster| {
        let replicas: TestReplicas<Registers> = TestReplicas::default();
        let kinds: Vec<_> = NODES
            .into_iter()
            .map(|name| (name, MemberKind::Voter))
            .collect();

        let start = NODES.map(|name| {
            // The heartbeats of the others are too rare for cal, unless they adapt.
            let factor = if name == "cal" { 1 } else { 20 };
            let config = RaftConfig::default()
                .heartbeat_interval(ms(50 * factor))
                .election_timeout_min(ms(500 * factor))
                .election_timeout_max(ms(1_000 * factor));
            replicas.add_with_disk(cluster, name, kinds.clone(), MemoryDisk::default(), config)
        });

        join_all(start).await;
        let ann = replicas.log("ann");
        let cal = replicas.log("cal");
        replicas.wait_for_leader().await;

        for name in ["cal", NODES[1]] {
            replicas.log(name).resign().await;
        }

        let leadership = ann.wait_for_leadership().await.unwrap();
        assert_eq!(cal.propose(&Command::Add(1, 1)).await, Ok(1));
        assert!(timeout(ms(30_000), leadership.lost()).await.is_err());
        assert_eq!(cal.read(|state| state.value(1)).await, Ok(1));

        // The lease is no longer than cal's timeout.
        NODES[1..]
            .iter()
            .for_each(|other| cluster.partition("ann", other));
        assert!(timeout(ms(500), leadership.lost()).await.is_ok());
    });
}
