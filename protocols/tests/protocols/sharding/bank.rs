//! [`Nodes`]: a cluster of sharded accounts, backed by a bank that outlives every node.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{NodeBuilder, RemoteMessage};
use greenroom::testkit::TestCluster;
use greenroom::{Entities, Outcome, System};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog};
use greenroom_protocols::sharding::{ShardLease, Sharding};
use greenroom_protocols::{FenceGuard, Fenced};
use parking_lot::Mutex;
use tokio::time::sleep;

pub(crate) const NODES: [&str; 3] = ["ann", "bea", "cal"];

/// The stored state of an account.
struct StoredAccount {
    guard: FenceGuard<u32>,
    balance: u64,
}

/// Fenced account storage shared by all nodes.
#[derive(Clone, Default)]
pub(crate) struct Bank {
    accounts: Arc<Mutex<BTreeMap<u32, StoredAccount>>>,
    /// Total number of account loads.
    pub(crate) load_count: Arc<Mutex<u32>>,
}

impl Bank {
    pub(crate) fn balance(&self, account: u32) -> u64 {
        let accounts = self.accounts.lock();
        accounts.get(&account).map_or(0, |stored| stored.balance)
    }

    fn store(&self, account: u32, balance: Fenced<u64, u32>) -> ActorResult {
        let mut accounts = self.accounts.lock();
        let scope = *balance.epoch().scope();
        let stored = accounts.entry(account).or_insert_with(|| StoredAccount {
            guard: FenceGuard::new(scope, 0),
            balance: 0,
        });
        stored.balance = stored.guard.admit(balance)?;
        Ok(())
    }
}

pub(crate) struct Account {
    id: u32,
    lease: ShardLease,
    bank: Bank,
    balance: u64,
    /// The last sequence number received from each client.
    last_seq: BTreeMap<u32, u64>,
}

#[actor(pub(crate), remote = "test/account@1")]
impl Account {
    #[started]
    fn load(&mut self) {
        *self.bank.load_count.lock() += 1;
        self.balance = self.bank.balance(self.id);
    }

    #[message]
    fn deposit(&mut self, amount: u64, reply: Reply<u64>) -> ActorResult {
        let balance = self.balance + amount;
        let fenced = self.lease.fence(balance);
        let fenced = fenced.ok_or_else(|| Failure::message("the shard lease is lost"))?;
        self.bank.store(self.id, fenced)?;
        self.balance = balance;
        reply.send(balance);
        Ok(())
    }

    /// Deposits 1, and fails unless `seq` follows the client's previous sequence number. Each new
    /// instance of the entity accepts any first number.
    #[message]
    fn deposit_in_order(&mut self, client: u32, seq: u64) -> ActorResult {
        if let Some(last_seq) = self.last_seq.insert(client, seq)
            && last_seq + 1 != seq
        {
            return Err(Failure::message(format!("{seq} after {last_seq}")));
        }
        let balance = Fenced::new(
            self.lease
                .epoch()
                .ok_or_else(|| Failure::message("no lease"))?,
            self.balance + 1,
        );
        self.bank.store(self.id, balance)?;
        self.balance += 1;
        Ok(())
    }
}

/// Handles to the latest generation of a node.
#[derive(Clone)]
pub(crate) struct TestNode {
    pub(crate) system: System,
    pub(crate) sharding: Sharding,
    pub(crate) accounts: Entities<u32, AccountMsg>,
}

/// The nodes of a test.
#[derive(Clone, Default)]
pub(crate) struct Nodes {
    by_name: Rc<RefCell<BTreeMap<&'static str, TestNode>>>,
    pub(crate) bank: Bank,
}

impl Nodes {
    pub(crate) async fn start(cluster: &TestCluster) -> Self {
        let nodes = Self::default();
        let start = NODES.map(|name| nodes.add(cluster, name));
        futures::future::join_all(start).await;
        nodes
    }

    /// Registers another entity type on the first three nodes, and returns each node's handle.
    pub(crate) async fn shard_entities<A: Actor<Msg: RemoteMessage>>(
        &self,
        entity_type: &str,
        factory: impl Fn(&u32) -> A + Clone + Send + Sync + 'static,
    ) -> Vec<Entities<u32, A::Msg>> {
        let mut per_node = Vec::new();
        for name in NODES {
            let (sharding, factory) = (self.node(name).sharding, factory.clone());
            let entities = sharding.entities(entity_type, move |id: &u32, _| factory(id));
            per_node.push(entities.await.expect("the name is free"));
        }
        per_node
    }

    /// Starts a node. Only the first three nodes run a replica of the shard log.
    pub(crate) async fn add(&self, cluster: &TestCluster, name: &'static str) {
        let (nodes, disk) = (self.clone(), MemoryDisk::default());
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("the node starts");
            let mut sharding = Sharding::builder(&node, "shards");
            if NODES.contains(&name) {
                let storage = MemoryStorage::with_disk(&disk);
                let store = JournalStore::open(&system, "journals", storage).await;
                let mut log = ReplicatedLog::builder(&node, "shards");
                for name in NODES {
                    log = log.initial_member(
                        name.parse().expect("valid node name"),
                        MemberKind::Voter,
                        name,
                    );
                }
                let journal = store.expect("the store opens").journal(1);
                let log = log.start(&system, journal).await.expect("the log starts");
                sharding = sharding.coordinator_log(&log);
            } else {
                for other in NODES {
                    node.connect(other).await.expect("connect succeeds");
                }
            }
            let sharding = sharding.start(&system).await.expect("sharding starts");
            let bank = nodes.bank.clone();
            let accounts = sharding.entities("accounts", move |id: &u32, lease| Account {
                id: *id,
                lease,
                bank: bank.clone(),
                balance: 0,
                last_seq: BTreeMap::new(),
            });
            let accounts = accounts.await.expect("the name is free");
            let test_node = TestNode {
                system,
                accounts,
                sharding,
            };
            nodes.by_name.borrow_mut().insert(name, test_node);
        };
        cluster.start(name, start).await;
    }

    pub(crate) fn node(&self, name: &str) -> TestNode {
        self.by_name.borrow()[name].clone()
    }

    /// Returns the reference to account `id` as resolved on the node `node_name`.
    pub(crate) fn account(&self, node_name: &str, id: u32) -> ActorRef<AccountMsg> {
        let account = self.node(node_name).accounts.get(&id);
        account.expect("the system is running")
    }

    /// Retries a deposit until it is acknowledged, and returns the number of attempts with an
    /// unknown outcome.
    pub(crate) async fn deposit(&self, node_name: &str, id: u32) -> u64 {
        let mut unknown = 0;
        loop {
            // The lookup fails while the node is down.
            if let Ok(account) = self.node(node_name).accounts.get(&id) {
                match account.deposit(1).await {
                    Ok(_) => return unknown,
                    Err(error) if error.outcome() == Outcome::Refused => {}
                    Err(_) => unknown += 1,
                }
            }
            sleep(Duration::from_millis(50)).await;
        }
    }
}

struct Idle;

#[actor(remote = "test/idle@1")]
impl Idle {
    #[message]
    fn ping(&mut self) {}
}

/// Makes the node a host of the entity type `idle`, for tests that need only shards.
pub(crate) async fn host_idle(sharding: Sharding) -> Result<Sharding, SpawnError> {
    sharding.entities("idle", |_: &u32, _| Idle).await?;
    Ok(sharding)
}
