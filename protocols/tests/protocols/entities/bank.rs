//! [`Nodes`]: accounts that are spread over a cluster, and the bank that outlives all of them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{NodeBuilder, RemoteMessage};
use greenroom::testkit::Cluster;
use greenroom::{Entities, Outcome, System};
use greenroom_protocols::entities::{Seat, Shards};
use greenroom_protocols::journal::{Disk, Journals, MemoryStorage};
use greenroom_protocols::log::{Duty, Log};
use greenroom_protocols::{FenceGuard, Fenced};
use parking_lot::Mutex;
use tokio::time::sleep;

pub(crate) const NODES: [&str; 3] = ["ann", "bea", "cal"];

/// What is stored of an account.
struct Stored {
    guard: FenceGuard<u32>,
    balance: u64,
}

/// Where accounts are stored, for all nodes.
#[derive(Clone, Default)]
pub(crate) struct Bank {
    accounts: Arc<Mutex<BTreeMap<u32, Stored>>>,
    /// How often an account was loaded.
    pub(crate) loaded: Arc<Mutex<u32>>,
}

impl Bank {
    pub(crate) fn balance(&self, account: u32) -> u64 {
        let accounts = self.accounts.lock();
        accounts.get(&account).map_or(0, |it| it.balance)
    }

    fn store(&self, account: u32, balance: Fenced<u64, u32>) -> ActorResult {
        let mut accounts = self.accounts.lock();
        let scope = *balance.epoch().scope();
        let stored = accounts.entry(account).or_insert_with(|| Stored {
            guard: FenceGuard::new(scope, 0),
            balance: 0,
        });
        stored.balance = stored.guard.admit(balance)?;
        Ok(())
    }
}

pub(crate) struct Account {
    number: u32,
    seat: Seat,
    bank: Bank,
    balance: u64,
    /// The last number of each client.
    last: BTreeMap<u32, u64>,
}

#[actor(pub(crate), remote = "test/account@1")]
impl Account {
    #[started]
    fn load(&mut self) {
        *self.bank.loaded.lock() += 1;
        self.balance = self.bank.balance(self.number);
    }

    #[message]
    fn deposit(&mut self, amount: u64, reply: Reply<u64>) -> ActorResult {
        let balance = self.balance + amount;
        let fenced = self.seat.fence(balance);
        let fenced = fenced.ok_or_else(|| Failure::message("it is elsewhere by now"))?;
        self.bank.store(self.number, fenced)?;
        self.balance = balance;
        reply.send(balance);
        Ok(())
    }

    /// The next number of a client, which begins anew with each instance.
    #[message]
    fn count(&mut self, client: u32, number: u64) -> ActorResult {
        if let Some(last) = self.last.insert(client, number)
            && last + 1 != number
        {
            return Err(Failure::message(format!("{number} after {last}")));
        }
        let balance = Fenced::new(
            self.seat.epoch().ok_or_else(|| Failure::message("late"))?,
            self.balance + 1,
        );
        self.bank.store(self.number, balance)?;
        self.balance += 1;
        Ok(())
    }
}

/// What a test has of a node in its last life.
#[derive(Clone)]
pub(crate) struct Life {
    pub(crate) system: System,
    pub(crate) shards: Shards,
    pub(crate) accounts: Entities<u32, AccountMsg>,
}

/// The nodes of a test.
#[derive(Clone, Default)]
pub(crate) struct Nodes {
    lives: Rc<RefCell<BTreeMap<&'static str, Life>>>,
    pub(crate) bank: Bank,
}

impl Nodes {
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        let nodes = Self::default();
        let start = NODES.map(|name| nodes.add(cluster, name));
        futures::future::join_all(start).await;
        nodes
    }

    /// Entities of another kind, as each of the first three nodes reaches them.
    pub(crate) async fn spread<A: Actor<Msg: RemoteMessage>>(
        &self,
        kind: &str,
        make: impl Fn(&u32) -> A + Clone + Send + Sync + 'static,
    ) -> Vec<Entities<u32, A::Msg>> {
        let mut all = Vec::new();
        for name in NODES {
            let (shards, make) = (self.of(name).shards, make.clone());
            let spread = shards.entities(kind, move |number: &u32, _| make(number));
            all.push(spread.await.expect("the name is free"));
        }
        all
    }

    /// Starts a node. Those of the first three keep the log.
    pub(crate) async fn add(&self, cluster: &Cluster, name: &'static str) {
        let (nodes, disk) = (self.clone(), Disk::default());
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("a node starts");
            let mut shards = Shards::of(&node, "shards");
            if NODES.contains(&name) {
                let storage = MemoryStorage::on(&disk);
                let journals = Journals::open(&system, "journals", storage).await;
                let mut log = Log::of(&node, "shards");
                for name in NODES {
                    log = log.member(name.parse().expect("a name"), Duty::Voter, name);
                }
                let journal = journals.expect("it opens").journal(1);
                let log = log.start(&system, journal).await.expect("it begins");
                shards = shards.log(&log);
            } else {
                for other in NODES {
                    node.connect(other).await.expect("it is there");
                }
            }
            let shards = shards.start(&system).await.expect("it begins");
            let bank = nodes.bank.clone();
            let accounts = shards.entities("accounts", move |number: &u32, seat| Account {
                number: *number,
                seat,
                bank: bank.clone(),
                balance: 0,
                last: BTreeMap::new(),
            });
            let accounts = accounts.await.expect("the name is free");
            let life = Life {
                system,
                accounts,
                shards,
            };
            nodes.lives.borrow_mut().insert(name, life);
        };
        cluster.start(name, start).await;
    }

    pub(crate) fn of(&self, name: &str) -> Life {
        self.lives.borrow()[name].clone()
    }

    /// The account of this number, as a node refers to it.
    pub(crate) fn account(&self, at: &str, number: u32) -> ActorRef<AccountMsg> {
        let found = self.of(at).accounts.get(&number);
        found.expect("the system is there")
    }

    /// Deposits until it is done for certain; says how often nobody knows whether it was.
    pub(crate) async fn deposit(&self, at: &str, number: u32) -> u64 {
        let mut unknown = 0;
        loop {
            // Not if its node was killed, and is not there again.
            if let Ok(account) = self.of(at).accounts.get(&number) {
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
