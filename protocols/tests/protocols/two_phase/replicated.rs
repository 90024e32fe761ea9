//! Decisions in a log: another node finishes what one has begun that is gone.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{Cluster, for_seeds, run_cluster};
use greenroom_protocols::journal::{Disk, Journals, MemoryStorage};
use greenroom_protocols::log::{Duty, Log};
use greenroom_protocols::two_phase::{
    Decisions, Settings, TransactionError, Transactions, share, stand_in,
};
use tokio::time::{sleep, timeout};

use super::bank::{Accounts, Change, NORTH, SOUTH, accounts, until};

const NODES: [&str; 3] = ["ann", "bea", "cal"];

/// What each node has in its last life. Ann and bea decide; bea and cal have accounts.
#[derive(Clone, Default)]
struct Nodes {
    accounts: Rc<RefCell<BTreeMap<&'static str, Accounts>>>,
    transactions: Rc<RefCell<BTreeMap<&'static str, Transactions>>>,
}

impl Nodes {
    async fn start(cluster: &Cluster) -> Self {
        let nodes = Self::default();
        let start = NODES.map(|name| {
            let (nodes, disk) = (nodes.clone(), Disk::default());
            let start = async move |system: System, node: NodeBuilder| {
                nodes.begin(name, &disk, system, node).await;
            };
            cluster.start(name, start)
        });
        futures::future::join_all(start).await;
        nodes
    }

    async fn begin(&self, name: &'static str, disk: &Disk, system: System, node: NodeBuilder) {
        let node = node.start(&system).await.expect("a node starts");
        share(&node).await.expect("there is room");
        let journals = Journals::open(&system, "journals", MemoryStorage::on(disk)).await;
        let journals = journals.expect("it opens");
        let log = NODES.iter().fold(Log::of(&node, "decisions"), |log, name| {
            log.member(name.parse().expect("a name"), Duty::Voter, *name)
        });
        let log: Log<Decisions> = log
            .start(&system, journals.journal(1))
            .await
            .expect("it begins");
        if name != "cal" {
            let settings = Settings::default();
            let own = format!("bank-{name}");
            let transactions = Transactions::on(&system, &own, &log, settings);
            let transactions = transactions.await.expect("it opens");
            self.transactions.borrow_mut().insert(name, transactions);
        }
        if name != "ann" {
            let party = if name == "bea" { NORTH } else { SOUTH };
            let accounts = accounts(&system, &party, journals.journal(2)).await;
            self.accounts
                .borrow_mut()
                .insert(name, accounts.expect("they open"));
        }
        tokio::spawn(async move { stand_in(&system, &log, Settings::default()).await });
    }

    async fn transfer(&self, by: &str) -> Result<(), TransactionError> {
        let transactions = self.transactions.borrow()[by].clone();
        let change = Change("ann".to_owned(), 7);
        let transfer = transactions.begin().ask(&NORTH, &change);
        transfer.ask(&SOUTH, &change).commit().await
    }

    async fn is_in_doubt(&self) -> bool {
        let accounts: Vec<_> = self.accounts.borrow().values().cloned().collect();
        for (_, seat) in accounts {
            if !seat.in_doubt().await.is_ok_and(|it| it.is_empty()) {
                return true;
            }
        }
        false
    }

    async fn balances(&self) -> Vec<i64> {
        let accounts: Vec<_> = self.accounts.borrow().values().cloned().collect();
        let mut balances = Vec::new();
        for (table, _) in accounts {
            balances.push(table.rows().await.get("ann").copied().unwrap_or_default());
        }
        balances
    }
}

#[test]
fn another_node_finishes_what_was_begun_by_one_that_is_gone() {
    let doubts = Cell::new(0);
    for_seeds(0..10, |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            until(async || nodes.transfer("ann").await.is_ok()).await;
            let before = nodes.balances().await[0];
            let time = Duration::from_millis(2 + seed);
            let ended = timeout(time, nodes.transfer("ann")).await;
            cluster.kill("ann");
            sleep(Duration::from_millis(100)).await;
            doubts.set(doubts.get() + u32::from(nodes.is_in_doubt().await));
            // It never comes back.
            sleep(Duration::from_secs(40)).await;
            assert!(!nodes.is_in_doubt().await, "somebody is still in doubt");
            let [north, south] = nodes.balances().await[..] else {
                panic!("there are two")
            };
            assert_eq!(north, south);
            let least = before + if ended.is_ok() { 7 } else { 0 };
            assert!(
                (least..=before + 7).contains(&north),
                "{north} after {before}"
            );
            assert_eq!(nodes.transfer("bea").await, Ok(()));
        });
    });
    assert!(
        doubts.get() > 2,
        "{} times somebody was in doubt",
        doubts.get()
    );
}

#[test]
fn a_coordinator_that_comes_back_decides_again() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        until(async || nodes.transfer("ann").await.is_ok()).await;
        for _ in 0..3 {
            cluster.kill("ann");
            sleep(Duration::from_secs(30)).await;
            cluster.restart("ann").await;
            until(async || nodes.transfer("ann").await.is_ok()).await;
            sleep(Duration::from_secs(10)).await;
            // Nobody else has its name any more.
            assert_eq!(nodes.transfer("ann").await, Ok(()));
        }
    });
}
