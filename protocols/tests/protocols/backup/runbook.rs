//! The recovery procedures of the operations guide, in virtual time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use futures::FutureExt;
use futures::future::join_all;
use greenroom::System;
use greenroom::durable::store::EntityStoreState;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{TestCluster, run_cluster};
use greenroom_protocols::backup::{self, BackupError, Restore, force_new_cluster};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage, RecordKey};
use greenroom_protocols::journal::{Storage, WriteOp};
use greenroom_protocols::lock::LockCommand;
use greenroom_protocols::replicated_log::{GroupId, MemberKind, ReplicatedLog};
use greenroom_protocols::{Epoch, FenceGuard, Fenced};
use tokio::time::{sleep, timeout};

use super::service::{SECOND, Service, name, retry};
use crate::replicated_log::support::start_sole_node;

const OLD: &[&str] = &["ann", "bea", "cal"];
const NEW: &[&str] = &["dan", "eve", "fay"];

#[derive(Default)]
struct Hosts {
    disks: RefCell<BTreeMap<&'static str, MemoryDisk>>,
    services: RefCell<BTreeMap<&'static str, Service>>,
    /// An entity store that is not part of the cluster, and is never rolled back.
    external: Option<ReplicatedLog<EntityStoreState>>,
}

/// One of each kind of number that must never be issued twice.
#[derive(Debug)]
struct Tokens {
    leader: Epoch<GroupId>,
    others: [(&'static str, u64); 4],
}

impl Tokens {
    fn assert_above(&self, earlier: &Self) {
        let mut guard = FenceGuard::new(*earlier.leader.scope(), earlier.leader.number() + 1);
        assert_eq!(guard.admit(Fenced::new(self.leader, ())), Ok(()));
        for (now, before) in self.others.iter().zip(&earlier.others) {
            assert!(now.1 > before.1, "{now:?} should be above {before:?}");
        }
    }
}

impl Hosts {
    async fn with_external_store() -> Self {
        let system = System::new("database");
        let journals = JournalStore::open(&system, "journals", MemoryStorage::default());
        let journal = journals.await.expect("the store opens").journal("events");
        let log = ReplicatedLog::builder(&start_sole_node(&system, "db").await, "db");
        let log = log.initial_member(name("db"), MemberKind::Voter, "");
        Self {
            external: Some(log.start(&system, journal).await.expect("the log starts")),
            ..Self::default()
        }
    }

    fn disk(&self, node: &'static str) -> MemoryDisk {
        self.disks.borrow_mut().entry(node).or_default().clone()
    }

    fn storage(&self, node: &'static str) -> MemoryStorage {
        MemoryStorage::with_disk(&self.disk(node))
    }

    fn node(&self, node: &str) -> Service {
        self.services.borrow()[node].clone()
    }

    /// Starts or restarts `nodes`, each configured with the initial `members`.
    async fn start(
        self: &Rc<Self>,
        cluster: &TestCluster,
        nodes: &[&'static str],
        members: &'static [&'static str],
    ) {
        join_all(nodes.iter().map(async |&host| {
            if self.services.borrow().contains_key(host) {
                return cluster.restart(host).await;
            }
            let hosts = Rc::clone(self);
            let main = async move |system: System, node: NodeBuilder| {
                let node = node.start(&system).await.expect("the node starts");
                let (storage, external) = (hosts.storage(host), hosts.external.clone());
                let service = Service::start(
                    &system,
                    &node,
                    storage,
                    members,
                    external,
                    Default::default(),
                )
                .await;
                let service = service.expect("the service starts");
                hosts.services.borrow_mut().insert(host, service);
            };
            cluster.start(host, main).await;
        }))
        .await;
    }

    async fn leader(&self, nodes: &[&'static str]) -> (&'static str, Epoch<GroupId>) {
        let epoch = |node: &&'static str| Some((*node, self.node(node).kv.leadership()?.epoch()?));
        retry(async || nodes.iter().find_map(epoch).ok_or("no leader")).await
    }

    async fn tokens(&self, nodes: &[&'static str]) -> Tokens {
        let node = self.node(nodes[0]);
        let ticket = retry(async || node.locks.propose(&LockCommand::TakeTicket).await);
        let ticket = ticket.await.expect("a ticket is issued");
        // Makes the entity store record the current epoch.
        node.top_up(0).await;
        Tokens {
            others: [
                ("lock ticket", ticket),
                ("key version", node.put(0).await),
                ("lock token", node.lock_token().await),
                ("shard epoch", node.shard_epoch().await),
            ],
            leader: self.leader(nodes).await.1,
        }
    }

    /// Restarts `nodes` repeatedly, which raises all tokens, and returns the last ones.
    async fn churn(self: &Rc<Self>, cluster: &TestCluster, nodes: &[&'static str]) -> Tokens {
        for _ in 0..3 {
            self.start(cluster, nodes, OLD).await;
            self.tokens(nodes).await;
        }
        self.tokens(nodes).await
    }

    async fn backup(&self, node: &str) -> Vec<u8> {
        let (journals, mut bytes) = (self.node(node).journals, Vec::new());
        let info = backup::write(&journals, &mut bytes).await;
        let info = info.expect("the backup succeeds");
        assert_eq!(backup::verify(&bytes[..]).expect("it is valid"), info);
        assert_eq!(info.journals["kv"], format!("log \"kv\" on node {node}"));
        assert_eq!(info.current_logs.len(), 4);
        bytes
    }

    fn restore(&self, bytes: &[u8], cluster_id: u8, node: &'static str, members: &[&str]) {
        self.disk(node).wipe();
        let mut restore = Restore::new(cluster_id, name(node));
        for member in members {
            restore = restore.member(name(member), MemberKind::Voter);
        }
        let logs = restore.run(bytes, &mut self.storage(node));
        assert_eq!(logs.expect("the restore succeeds").len(), 4);
    }

    async fn assert_fails_as_foreign(&self, node: &str) {
        let failure = timeout(30 * SECOND, self.node(node).system.failed()).await;
        let failure = failure.expect("the node should fail").to_string();
        assert!(failure.contains("belong to a different log"), "{failure}");
    }
}

/// Starts the old cluster with 40 keys, enough for snapshots, and a balance of 10.
async fn populate(cluster: &TestCluster, hosts: Hosts) -> Rc<Hosts> {
    let hosts = Rc::new(hosts);
    hosts.start(cluster, OLD, OLD).await;
    for key in 0..40 {
        hosts.node("ann").put(key).await;
    }
    hosts.node("ann").top_up(10).await;
    hosts
}

#[test]
fn backup_is_restored_on_new_members_and_tokens_keep_rising() {
    run_cluster(1, async |cluster| {
        let hosts = populate(cluster, Hosts::default()).await;
        let bytes = hosts.backup("bea").await;
        hosts.node("ann").put(40).await;
        hosts.node("ann").top_up(20).await;
        let before = hosts.churn(cluster, OLD).await;
        OLD.iter().for_each(|node| cluster.kill(node));

        for node in NEW {
            hosts.restore(&bytes, 1, node, NEW);
        }
        // A majority suffices.
        hosts.start(cluster, &NEW[..2], NEW).await;
        assert_eq!(hosts.node("dan").first_missing_key().await, 40);
        assert_eq!(hosts.node("dan").top_up(30).await, 10);
        let after = hosts.tokens(&NEW[..2]).await;
        after.assert_above(&before);
        hosts.start(cluster, NEW, NEW).await;
        hosts.node("fay").wait_for_voters(NEW).await;
        assert_eq!(hosts.node("fay").top_up(30).await, 30);
        hosts.tokens(NEW).await.assert_above(&after);
    });
}

#[test]
fn entities_write_to_a_store_that_has_seen_later_epochs() {
    run_cluster(2, async |cluster| {
        let hosts = populate(cluster, Hosts::with_external_store().await).await;
        let bytes = hosts.backup("ann").await;
        // The second restore is from the same backup, so only the cluster ID tells them apart.
        for cluster_id in [1, u8::MAX] {
            let before = hosts.churn(cluster, OLD).await;
            let balance = 20 + u64::from(cluster_id);
            hosts.node("ann").top_up(balance).await;
            for node in OLD {
                cluster.kill(node);
                hosts.disk(node).wipe();
            }
            hosts.restore(&bytes, cluster_id, "cal", &[]);
            hosts.start(cluster, OLD, OLD).await;
            hosts.node("ann").wait_for_voters(OLD).await;
            assert_eq!(hosts.node("ann").top_up(balance + 1).await, balance);
            hosts.tokens(OLD).await.assert_above(&before);
            sleep(5 * SECOND).await;
        }
    });
}

#[test]
fn node_of_the_old_cluster_cannot_join_or_vote() {
    run_cluster(3, async |cluster| {
        let hosts = populate(cluster, Hosts::default()).await;
        let bytes = hosts.backup("ann").await;
        hosts.node("ann").put(40).await;
        OLD.iter().for_each(|node| cluster.kill(node));
        hosts.restore(&bytes, 1, "ann", OLD);
        hosts.restore(&bytes, 1, "bea", OLD);

        hosts.start(cluster, &["ann", "cal"], OLD).await;
        sleep(10 * SECOND).await;
        for node in ["ann", "cal"] {
            assert_eq!(hosts.node(node).kv.leader().await, Ok(None));
        }
        hosts.start(cluster, &["bea"], OLD).await;
        hosts.assert_fails_as_foreign("cal").await;
        assert_eq!(hosts.node("bea").first_missing_key().await, 40);

        cluster.kill("cal");
        hosts.disk("cal").wipe();
        hosts.start(cluster, &["cal"], OLD).await;
        assert_eq!(hosts.node("cal").first_missing_key().await, 40);
    });
}

#[test]
fn member_restored_from_another_backup_fails() {
    run_cluster(4, async |cluster| {
        let hosts = populate(cluster, Hosts::default()).await;
        let first = hosts.backup("ann").await;
        hosts.node("ann").put(40).await;
        let second = hosts.backup("ann").await;
        for (node, bytes) in NEW.iter().zip([&first, &first, &second]) {
            hosts.restore(bytes, 1, node, NEW);
        }
        hosts.start(cluster, NEW, NEW).await;
        hosts.assert_fails_as_foreign("fay").await;
        cluster.kill("fay");
        assert_eq!(hosts.node("dan").first_missing_key().await, 40);
    });
}

#[test]
fn survivor_becomes_a_new_cluster_that_empty_nodes_join() {
    run_cluster(5, async |cluster| {
        let hosts = populate(cluster, Hosts::default()).await;
        // The survivor misses the last writes and tokens.
        hosts.node("cal").first_missing_key().await;
        sleep(SECOND).await;
        cluster.kill("cal");
        let before = hosts.churn(cluster, &OLD[..2]).await;
        for node in &OLD[..2] {
            cluster.kill(node);
            hosts.disk(node).wipe();
        }

        let logs = force_new_cluster(1, &mut hosts.storage("cal")).unwrap();
        let names: Vec<_> = logs.iter().map(|log| &log.name).collect();
        assert_eq!(names, ["events", "kv", "locks", "shards"]);
        let repeated = force_new_cluster(1, &mut hosts.storage("cal")).unwrap_err();
        let expected = "cluster ID 1 is too low: the data is from cluster 1";
        assert!(repeated.to_string().contains(expected), "{repeated}");
        hosts.start(cluster, &["cal"], OLD).await;
        assert_eq!(hosts.node("cal").first_missing_key().await, 40);
        assert_eq!(hosts.node("cal").top_up(30).await, 10);
        let alone = hosts.tokens(&["cal"]).await;
        alone.assert_above(&before);

        hosts.start(cluster, &OLD[..2], OLD).await;
        sleep(10 * SECOND).await;
        hosts.node("cal").wait_for_voters(OLD).await;
        cluster.kill("cal");
        assert_eq!(hosts.node("ann").top_up(40).await, 30);
        hosts.tokens(&OLD[..2]).await.assert_above(&alone);
    });
}

#[test]
fn backup_of_a_lagging_follower_has_every_acknowledged_write() {
    run_cluster(6, async |cluster| {
        let hosts = populate(cluster, Hosts::default()).await;
        let (leader, _) = hosts.leader(OLD).await;
        let follower = *OLD.iter().find(|node| **node != leader).unwrap();
        cluster.isolate(&[follower]);
        hosts.node(leader).put(40).await;
        let error = backup::write(&hosts.node(follower).journals, Vec::new()).await;
        assert!(matches!(error, Err(BackupError::LogUnavailable { .. })));

        cluster.heal_all();
        let journals = hosts.node(follower).journals;
        let bytes = retry(async || {
            let mut bytes = Vec::new();
            backup::write(&journals, &mut bytes).await.map(|_| bytes)
        });
        hosts.restore(&bytes.await, 1, "dan", &[]);
        hosts.start(cluster, &["dan"], NEW).await;
        assert_eq!(hosts.node("dan").first_missing_key().await, 41);
    });
}

#[test]
fn stalled_destination_delays_neither_writes_nor_heartbeats() {
    run_cluster(7, async |cluster| {
        let hosts = populate(cluster, Hosts::default()).await;
        let leader = hosts.leader(OLD).await;
        let node = hosts.node(leader.0);
        let (writer, _reader) = tokio::io::duplex(1);
        let mut backup = Box::pin(backup::write(&node.journals, writer));
        for key in 40..60 {
            assert!(timeout(SECOND, &mut backup).await.is_err());
            timeout(SECOND, node.put(key)).await.unwrap();
        }
        assert_eq!(hosts.leader(OLD).await, leader);
        assert!(node.system.failed().now_or_never().is_none());
    });
}

#[test]
fn copy_of_a_disk_is_backed_up_without_a_quorum_and_restored() {
    run_cluster(9, async |cluster| {
        let hosts = populate(cluster, Hosts::default()).await;
        sleep(SECOND).await;
        hosts.disk("copy").copy_from(&hosts.disk("ann"));
        let before = hosts.churn(cluster, OLD).await;
        OLD.iter().for_each(|node| cluster.kill(node));

        let (system, mut bytes) = (System::new("tool"), Vec::new());
        let journals = JournalStore::open(&system, "journals", hosts.storage("copy")).await;
        let info = backup::write(&journals.unwrap(), &mut bytes).await.unwrap();
        assert!(info.current_logs.is_empty());
        hosts.restore(&bytes, 1, "dan", &[]);
        hosts.start(cluster, &["dan"], NEW).await;
        assert_eq!(hosts.node("dan").first_missing_key().await, 40);
        hosts.tokens(&["dan"]).await.assert_above(&before);
    });
}

#[test]
fn damaged_survivor_is_refused_and_left_unchanged() {
    run_cluster(8, async |cluster| {
        let hosts = populate(cluster, Hosts::default()).await;
        cluster.kill("ann");
        let all = RecordKey::new("kv", 0, 0);
        let contents = |storage: &mut MemoryStorage| {
            let [first, last] = [0, u64::MAX].map(|journal| RecordKey { journal, ..all });
            storage.read(first..=last, usize::MAX).unwrap()
        };
        for (keyspace, expected) in [(1, "records are missing"), (2, "snapshot at entry")] {
            hosts.disk("dan").copy_from(&hosts.disk("ann"));
            let mut storage = hosts.storage("dan");
            let keys = RecordKey::new("kv", keyspace, 0)..=RecordKey::new("kv", keyspace, u64::MAX);
            storage.write(vec![WriteOp::DeleteRange(keys)]).unwrap();
            let before = contents(&mut storage);
            let error = force_new_cluster(1, &mut storage).unwrap_err().to_string();
            assert!(error.contains("journal \"kv\""), "{error}");
            assert!(error.contains(expected), "{error}");
            assert!(contents(&mut storage) == before);
        }
        let error = force_new_cluster(1, &mut MemoryStorage::default()).unwrap_err();
        assert!(error.to_string().contains("no replicated log"), "{error}");
    });
}
