//! Backups of a running cluster and their restore, in virtual time.

use std::rc::Rc;
use std::time::Duration;

use greenroom::KeyedActors;
use greenroom::cluster::backup::{ClusterBackupError, Store};
use greenroom::lock::{LockCommand, Locks};
use greenroom::prelude::*;
use greenroom::replicated_log::{KeyValue, KvCommand, ReplicatedLog};
use greenroom::sharding::ShardLease;
use greenroom::testkit::ClusterFault::Partition;
use greenroom::testkit::SimulatedCluster;
use greenroom::unstable::backup::{BackupError, Contents, Restore, token_floor};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::journal::MemoryStorage;
use tokio::time::{sleep, timeout};

use crate::shop::{
    Counters, Deployment, add, counters, number, simulation, start, stop, wait_until_ready,
};

const SECOND: Duration = Duration::from_secs(1);

/// Reveals the epoch of its shard, which a durable entity does not see.
struct Tenant(ShardLease);

#[actor(remote = "test/tenant@1")]
impl Tenant {
    #[message]
    fn epoch(&mut self) -> Option<u64> {
        self.0.epoch().map(|epoch| epoch.number())
    }
}

/// A node with every component that issues fencing tokens.
struct Member {
    cluster: Cluster,
    kv: ReplicatedLog<KeyValue>,
    tickets: ReplicatedLog<Locks>,
    tenants: KeyedActors<u32, TenantMsg>,
    counters: Counters,
}

impl Member {
    async fn start(cluster: Cluster) -> Self {
        let tenants = cluster.sharded_actors("tenants", |_: &u32, lease| Tenant(lease));
        let tenants = tenants.await.expect("start the tenants");

        let kv = cluster.log("kv").await.expect("start the log");
        let tickets = cluster.log("tickets").await.expect("start the log");
        let counters = counters(&cluster).await;
        Self {
            cluster,
            kv,
            tickets,
            tenants,
            counters,
        }
    }

    /// Starts the node `name` as the only voter of the cluster with ID `id`.
    async fn start_alone(deployment: &mut Deployment, name: &str, id: u8) -> Self {
        let builder = deployment
            .builder(name)
            .toml("sharding.shard_count = 16")
            .cluster_id(id);
        let cluster = start(builder.voters([(name, format!("{name}:7000"))])).await;
        let member = Self::start(cluster).await;
        wait_until_ready(std::slice::from_ref(&member.cluster)).await;

        member
    }

    /// Restores `backup` in memory, as the only node of the cluster with ID `id`.
    async fn restore(backup: &[u8], id: u8) -> Self {
        let mut deployment = Deployment::default();
        let disks = deployment.disks.entry("new".to_owned()).or_default();
        let mut storage = MemoryStorage::with_disk(&disks.0);

        // The other journals record the name of the old node and the ID of the old cluster.
        let restore = Restore::new(id, "new".parse().expect("a valid name"));
        let logs = restore.contents(Contents::Logs).run(backup, &mut storage);
        logs.expect("the restore succeeds");
        Self::start_alone(&mut deployment, "new", id).await
    }

    async fn backup(&self) -> Result<Vec<u8>, ClusterBackupError> {
        let mut bytes = Vec::new();
        self.cluster.backup(Store::Replicated, &mut bytes).await?;
        Ok(bytes)
    }

    /// Writes `key`, and returns its version.
    async fn put(&self, key: &str) -> u64 {
        let put = KvCommand::Put(key.to_owned(), vec![7]);
        let version = self.kv.propose(&put).await.expect("the write commits");
        version.expect("a put has no conflict")
    }

    fn term(&self) -> Option<u64> {
        Some(self.kv.leadership()?.epoch()?.number())
    }

    /// Returns one of each kind of number that must never be issued twice.
    async fn tokens(&self) -> [(&'static str, u64); 5] {
        let ticket = self.tickets.propose(&LockCommand::TakeTicket).await;
        let ticket = ticket.expect("the command commits");
        let lock = self.cluster.lock("report").await.expect("the node runs");
        let fenced = lock.run(5 * SECOND, async |lease| lease.fence(())).await;

        let fenced = fenced.expect("the lock is free").expect("it is held");
        let tenant = self.tenants.get(&0).expect("the key is valid");
        let epoch = tenant.epoch().await.expect("the tenant replies");
        [
            ("lock ticket", ticket.expect("a ticket is issued")),
            ("lock token", fenced.epoch().number()),
            ("shard epoch", epoch.expect("the tenant has its lease")),
            ("key version", self.put("token").await),
            ("leader epoch", self.term().expect("the node leads")),
        ]
    }
}

/// The old cluster may have issued any token below the floor of the next ID after the backup, and
/// an external store may have seen it.
#[tokio::test(start_paused = true)]
async fn restored_cluster_issues_tokens_above_all_earlier_ones() {
    let old = Member::start_alone(&mut Deployment::default(), "old", 0).await;
    assert_eq!(add(&old.counters, "savings", 10).await, 10);

    let mut earlier = old.tokens().await;
    let backup = old.backup().await.unwrap();
    assert_eq!(add(&old.counters, "savings", 10).await, 20);

    stop(&old.cluster).await;

    // The second restore is from the same backup, so only the cluster ID tells them apart.
    for id in [1, u8::MAX] {
        let new = Member::restore(&backup, id).await;
        assert_eq!(add(&new.counters, "savings", 1).await, 11);

        let tokens = new.tokens().await;
        let floor = token_floor(id);
        for ((kind, before), (_, after)) in earlier.into_iter().zip(tokens) {
            assert!(before < floor, "the earlier {kind} is {before}");
            assert!(after >= floor, "the {kind} is {after}, below {floor}");
        }

        earlier = tokens;
        stop(&new.cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn log_that_the_backup_lacks_issues_tokens_above_all_earlier_ones() {
    let mut member = Member::start_alone(&mut Deployment::default(), "old", 0).await;

    // The second backup has the log that was created after the first restore.
    for (id, names) in [(1, &["late"][..]), (2, &["late", "later"])] {
        let backup = member.backup().await.unwrap();
        stop(&member.cluster).await;
        member = Member::restore(&backup, id).await;

        for name in names {
            let log = member.cluster.log::<Locks>(name).await.unwrap();
            let ticket = log.propose(&LockCommand::TakeTicket).await;
            assert!(ticket.unwrap().unwrap() > token_floor(id), "{name}");

            let epoch = log.wait_for_leadership().await.unwrap().epoch().unwrap();
            assert!(epoch.number() > token_floor(id), "{name}");
        }
    }
}

/// Returns the number and the handles of the leader of the log `kv`.
async fn leader(sim: &SimulatedCluster<Member>) -> (usize, Rc<Member>) {
    let logs = sim.cluster(0).await.inspect().await.logs;
    let leader = number(&logs["kv"].as_ref().expect("a leader").node);
    (leader, sim.node(leader).await)
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn backup_of_a_lagging_follower_has_every_acknowledged_write() {
    let nodes = simulation(3, Member::start);
    nodes.run(0..1, async |sim| {
        let (node, leader) = leader(sim).await;
        let follower = sim.node((node + 1) % 3).await;
        let partition = Partition(vec![(node + 1) % 3]);
        sim.inject(partition.clone());
        leader.put("late").await;

        let error = follower.backup().await.err();
        let is_refused = matches!(
            error,
            Some(ClusterBackupError::Backup(
                BackupError::LogUnavailable { .. }
            ))
        );
        assert!(is_refused, "{error:?}");

        sim.heal(&partition);
        let backup = loop {
            match follower.backup().await {
                Ok(backup) => break backup,
                Err(_) => sleep(SECOND / 10).await,
            }
        };

        let restored = Member::restore(&backup, 1).await;
        let has_write = restored.kv.read(|kv| kv.get("late").is_some()).await;
        assert!(has_write.unwrap(), "the backup lacks an acknowledged write");

        stop(&restored.cluster).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn stalled_destination_delays_neither_writes_nor_heartbeats() {
    let nodes = simulation(3, Member::start);
    nodes.run(0..1, async |sim| {
        let (_, leader) = leader(sim).await;
        let term = leader.term().unwrap();
        let (writer, _reader) = tokio::io::duplex(1);
        let mut backup = Box::pin(leader.cluster.backup(Store::Replicated, writer));

        // Longer than a replica waits for a disk that has stalled.
        for _ in 0..12 {
            assert!(timeout(SECOND, &mut backup).await.is_err());
            timeout(SECOND, leader.put("key")).await.unwrap();
        }

        assert_eq!(leader.term(), Some(term));
    });
}
