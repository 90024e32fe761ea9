//! [`Nodes`]: accounts that are spread over a cluster, and the bank that outlives all of them.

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

/// What is stored of an account.
struct StoredAccount {
    guard: FenceGuard<u32>,
    balance: u64,
}

/// Where accounts are stored, for all nodes.
#[derive(Clone, Default)]
pub(crate) struct Bank {
    accounts: Arc<Mutex<BTreeMap<u32, StoredAccount>>>,
    /// How often an account was loaded.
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
    /// The last number of each client.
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
        let fenced = fenced.ok_or_else(|| Failure::message("it is elsewhere by now"))?;
        self.bank.store(self.id, fenced)?;
        self.balance = balance;
        reply.send(balance);
        Ok(())
    }

    /// The next number of a client, which begins anew with each instance.
    #[message]
    fn deposit_in_order(&mut self, client: u32, seq: u64) -> ActorResult {
        if let Some(last_seq) = self.last_seq.insert(client, seq)
            && last_seq + 1 != seq
        {
            return Err(Failure::message(format!("{seq} after {last_seq}")));
        }
        let balance = Fenced::new(
            self.lease.epoch().ok_or_else(|| Failure::message("late"))?,
            self.balance + 1,
        );
        self.bank.store(self.id, balance)?;
        self.balance += 1;
        Ok(())
    }
}

/// What a test has of a node in its last life.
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

    /// Entities of another kind, as each of the first three nodes reaches them.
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

    /// Starts a node. Those of the first three keep the log.
    pub(crate) async fn add(&self, cluster: &TestCluster, name: &'static str) {
        let (nodes, disk) = (self.clone(), MemoryDisk::default());
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("a node starts");
            let mut sharding = Sharding::builder(&node, "shards");
            if NODES.contains(&name) {
                let storage = MemoryStorage::with_disk(&disk);
                let store = JournalStore::open(&system, "journals", storage).await;
                let mut log = ReplicatedLog::builder(&node, "shards");
                for name in NODES {
                    log =
                        log.initial_member(name.parse().expect("a name"), MemberKind::Voter, name);
                }
                let journal = store.expect("it opens").journal(1);
                let log = log.start(&system, journal).await.expect("it begins");
                sharding = sharding.coordinator_log(&log);
            } else {
                for other in NODES {
                    node.connect(other).await.expect("it is there");
                }
            }
            let sharding = sharding.start(&system).await.expect("it begins");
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

    /// The account of this number, as a node refers to it.
    pub(crate) fn account(&self, node_name: &str, id: u32) -> ActorRef<AccountMsg> {
        let account = self.node(node_name).accounts.get(&id);
        account.expect("the system is there")
    }

    /// Deposits until it is done for certain; says how often nobody knows whether it was.
    pub(crate) async fn deposit(&self, node_name: &str, id: u32) -> u64 {
        let mut unknown = 0;
        loop {
            // Not if its node was killed, and is not there again.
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
