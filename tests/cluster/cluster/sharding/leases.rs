//! The leases of shards and of their coordinator under faults.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::prelude::*;
use greenroom::sharding::ShardLease;
use greenroom::testkit::ClusterFault::OneWayPartition;
use greenroom::testkit::Simulation;
use greenroom::unstable::cluster::ClusterExt;
use greenroom::{FenceGuard, KeyedActors};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::shop::{counters, number, simulation};

const SECOND: Duration = Duration::from_secs(1);

/// The stored state of an account.
struct StoredAccount {
    guard: FenceGuard<u32>,
    balance: u64,
}

/// Fenced storage that outlives every node.
type Bank = Arc<Mutex<BTreeMap<u32, StoredAccount>>>;

type Accounts = KeyedActors<u32, AccountMsg>;

struct Account {
    id: u32,
    lease: ShardLease,
    bank: Bank,
    balance: u64,
}

#[actor(remote = "test/account@1")]
impl Account {
    #[started]
    fn load(&mut self) {
        let bank = self.bank.lock();
        self.balance = bank.get(&self.id).map_or(0, |stored| stored.balance);
    }

    /// Deposits 1 and replies with the new balance, unless the lease is lost.
    #[message]
    fn deposit(&mut self) -> Option<u64> {
        self.store(self.balance + 1)
    }
}

impl Account {
    fn store(&mut self, balance: u64) -> Option<u64> {
        let fenced = self.lease.fence(balance)?;
        let mut bank = self.bank.lock();
        let shard = *fenced.epoch().scope();
        let stored = bank.entry(self.id).or_insert_with(|| StoredAccount {
            guard: FenceGuard::new(shard, 0),
            balance: 0,
        });
        let admitted = stored.guard.admit(fenced);
        stored.balance = admitted.expect("a valid lease has the highest epoch");

        self.balance = balance;
        Some(balance)
    }
}

async fn start_accounts(cluster: Cluster, bank: Bank) -> Result<Accounts, Failure> {
    let accounts = cluster.sharded_actors("accounts", move |id: &u32, lease| Account {
        id: *id,
        lease,
        bank: Arc::clone(&bank),
        balance: 0,
    });
    Ok(accounts.await?)
}

#[test]
fn acknowledged_deposits_survive_under_random_faults() {
    let bank = Bank::default();
    let shared = Arc::clone(&bank);
    let setup = async move |cluster: Cluster| start_accounts(cluster, Arc::clone(&shared)).await;
    let nodes = Simulation::new(3, setup).repeat_every(0);
    nodes.run(0..1, async |sim| {
        bank.lock().clear();
        let started_at = Instant::now();
        let duration = 20 * SECOND;
        let clients = join_all((0..6_u32).map(async |id| {
            let mut acknowledged = 0;
            let attempts = Cell::new(0_u64);
            while started_at.elapsed() < duration {
                let deposit = async |accounts: &Accounts| {
                    attempts.set(attempts.get() + 1);
                    let balance = accounts.get(&id)?.deposit().await?;
                    let balance = balance.ok_or_else(|| Failure::message("the lease is lost"))?;
                    Ok::<u64, Failure>(balance)
                };

                let balance = sim.retry(deposit).await;
                assert!(balance > acknowledged, "a deposit was lost");
                assert!(balance <= attempts.get(), "a deposit was repeated");

                acknowledged = balance;
                sleep(SECOND / 10).await;
            }
        }));

        join(sim.inject_random_faults(duration), clients).await;
    });
}

/// A new coordinator would wait for a full lease before reassigning the shards of a dead node.
#[test]
fn coordinator_survives_a_brief_leader_lease_lapse() {
    let setup = async |cluster: Cluster| counters(&cluster).await;
    let nodes = simulation(3, setup);
    nodes.run(0..1, async |sim| {
        sleep(3 * SECOND).await;
        let logs = sim.cluster(0).await.inspect().await.logs;
        let leader = number(&logs["greenroom.shards"].as_ref().unwrap().node);
        let cluster = sim.cluster(leader).await;
        let last_entry = async || {
            let replicas = cluster.inspect().await.replicas;
            replicas["greenroom.shards"].commit_index
        };
        let before = last_entry().await;

        // Longer than the leader lease, but too short for the leader to step down.
        let block = |step: usize| {
            let fault = OneWayPartition((leader + step) % 3, leader);
            sim.inject_for(fault, SECOND * 6 / 10)
        };
        join(block(1), block(2)).await;
        sleep(2 * SECOND).await;

        // Each new coordinator first claims the shard map.
        assert_eq!(last_entry().await, before, "the coordinator has restarted");
    });
}
