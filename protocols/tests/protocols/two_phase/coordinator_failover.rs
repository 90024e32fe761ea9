//! Coordinator failover: with a replicated decision log, another node finishes the transactions of
//! a lost coordinator.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures::future::select;
use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{self, TestCluster, for_seeds, run_cluster};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{
    MemberKind, RaftConfig, ReplicatedLog, ReplicatedLogExt,
};
use greenroom_protocols::two_phase::{
    Coordinator, CoordinatorExt, Decision, DecisionLog, DecisionLogCommand, TransactionError,
    TransactionId, TwoPhaseConfig, enable_discovery, run_coordinator_failover,
};
use greenroom_protocols_core::two_phase::CoordinatorRecord;
use greenroom_support::effort;
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::wait::Wait;
use tokio::time::{sleep, timeout};
use tracing::Level;

use super::bank::{Accounts, Adjust, NORTH, SOUTH, open_accounts};
use crate::replicated_log::support::start_sole_node;

const WAIT: Wait = Wait::up_to(Duration::from_secs(100)).every(Duration::from_millis(10));

const NODES: [&str; 3] = ["ann", "bea", "cal"];

/// Handles to the latest generation of each node. Ann and bea run coordinators; bea and cal run
/// participants.
#[derive(Clone, Default)]
struct Nodes {
    accounts: Rc<RefCell<BTreeMap<&'static str, Accounts>>>,
    coordinators: Rc<RefCell<BTreeMap<&'static str, Coordinator>>>,
}

impl Nodes {
    async fn start(cluster: &TestCluster) -> Self {
        let nodes = Self::default();
        let start = NODES.map(|name| {
            let nodes = nodes.clone();
            let disk = MemoryDisk::default();
            let start = async move |system: System, node: NodeBuilder| {
                nodes.start_node(name, &disk, system, node).await;
            };
            cluster.start(name, start)
        });

        futures::future::join_all(start).await;
        nodes
    }

    async fn start_node(
        &self,
        name: &'static str,
        disk: &MemoryDisk,
        system: System,
        node: NodeBuilder,
    ) {
        let node = node.start(&system).await.expect("the node starts");
        enable_discovery(&node).await.expect("discovery is enabled");
        let store = JournalStore::open(&system, "journals", MemoryStorage::with_disk(disk)).await;
        let store = store.expect("the store opens");

        let log = NODES
            .iter()
            .fold(ReplicatedLog::builder(&node, "decisions"), |log, name| {
                log.initial_member(name.parse().expect("valid name"), MemberKind::Voter, *name)
            });
        let log: ReplicatedLog<DecisionLog> = log
            .start(&system, store.journal(1))
            .await
            .expect("the log starts");

        if name != "cal" {
            let config = TwoPhaseConfig::default();
            let coordinator_name = format!("bank-{name}");
            let coordinator =
                Coordinator::open_replicated(&system, &coordinator_name, &log, config);
            let coordinator = coordinator.await.expect("the coordinator opens");
            self.coordinators.borrow_mut().insert(name, coordinator);
        }

        if name != "ann" {
            let key = if name == "bea" { NORTH } else { SOUTH };
            let accounts = open_accounts(&system, &key, store.journal(2)).await;
            self.accounts
                .borrow_mut()
                .insert(name, accounts.expect("the participant opens"));
        }

        tokio::spawn(async move {
            run_coordinator_failover(&system, &log, TwoPhaseConfig::default()).await
        });
    }

    async fn transfer(&self, node_name: &str) -> Result<(), TransactionError> {
        let coordinator = self.coordinators.borrow()[node_name].clone();
        let operation = Adjust("ann".to_owned(), 7);
        let transfer = coordinator.begin().enlist(&NORTH, &operation);
        transfer.enlist(&SOUTH, &operation).commit().await
    }

    async fn is_in_doubt(&self) -> bool {
        let accounts: Vec<_> = self.accounts.borrow().values().cloned().collect();
        for (_, participant) in accounts {
            if !participant
                .in_doubt()
                .await
                .is_ok_and(|in_doubt| in_doubt.is_empty())
            {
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
fn failover_finishes_transactions_of_a_lost_coordinator() {
    let in_doubt_runs = Cell::new(0);
    for_seeds(effort::seeds(0..10), |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::start(cluster).await;
            WAIT.until_ok(async || nodes.transfer("ann").await).await;
            let before = nodes.balances().await[0];
            let kill_after = Duration::from_millis(2 + seed % 10);
            let result = timeout(kill_after, nodes.transfer("ann")).await;
            cluster.kill("ann");
            sleep(Duration::from_millis(100)).await;
            in_doubt_runs.set(in_doubt_runs.get() + u32::from(nodes.is_in_doubt().await));

            // Ann is never restarted.
            sleep(Duration::from_secs(40)).await;
            assert!(
                !nodes.is_in_doubt().await,
                "a transaction is still in doubt"
            );

            let [north, south] = nodes.balances().await[..] else {
                panic!("expected two participants")
            };

            assert_eq!(north, south);
            let min_balance = before + if result.is_ok() { 7 } else { 0 };
            assert!(
                (min_balance..=before + 7).contains(&north),
                "balance is {north}, and was {before} before the transfer"
            );
            assert_eq!(nodes.transfer("bea").await, Ok(()));
        });
    });

    if effort::IS_FULL {
        assert!(
            in_doubt_runs.get() > 2,
            "only {} runs left a transaction in doubt",
            in_doubt_runs.get()
        );
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn restarted_coordinator_commits_again_after_failover() {
    run_cluster(1, async |cluster| {
        let nodes = Nodes::start(cluster).await;
        WAIT.until_ok(async || nodes.transfer("ann").await).await;

        for _ in 0..3 {
            cluster.kill("ann");
            sleep(Duration::from_secs(30)).await;
            cluster.restart("ann").await;
            WAIT.until_ok(async || nodes.transfer("ann").await).await;
            sleep(Duration::from_secs(10)).await;

            // No replacement coordinator holds ann's coordinator name any longer.
            assert_eq!(nodes.transfer("ann").await, Ok(()));
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn oldest_replacements_are_retired_and_their_epochs_are_not_reused() {
    testkit::run(1, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let node = start_sole_node(&system, "ann").await;
        let config = RaftConfig::default()
            .heartbeat_interval(Duration::from_secs(5))
            .election_timeout_min(Duration::from_secs(20))
            .election_timeout_max(Duration::from_secs(40));

        let log = ReplicatedLog::<DecisionLog>::builder(&node, "decisions");
        let log = log
            .initial_member("ann".parse().unwrap(), MemberKind::Voter, "")
            .config(config);
        let log = log.start(&system, store.unwrap().journal(1)).await.unwrap();
        log.wait_for_leadership().await.unwrap();

        let begin = async |name: &str| {
            let begin = DecisionLogCommand::BeginEpoch(name.into(), 1);
            format!("{:?}", log.propose(&begin).await.unwrap())
        };

        for pod in 0..70 {
            begin(&format!("pod-{pod:02}")).await;
        }

        // This one has a decision to deliver.
        let id = TransactionId {
            coordinator: "pod-00.00000001".into(),
            epoch: 1,
            number: 0,
        };
        let record = CoordinatorRecord::Decision(id, Decision::Commit, ["south".into()].into());
        let append = DecisionLogCommand::Append("pod-00".into(), 1, record);
        log.propose(&append).await.unwrap().unwrap();

        let warnings = Logs::capture(Filter::Level(Level::WARN));

        let checks = async {
            for (seconds, count) in [(3_500, 70), (200, 64)] {
                sleep(Duration::from_secs(seconds)).await;
                let actors = system.inspect().actors;
                let names: Vec<_> = actors.iter().map(|actor| actor.path.to_string()).collect();
                assert_eq!(
                    names.iter().filter(|name| name.contains("/pod-")).count(),
                    count
                );
                assert!(names.iter().any(|name| name.contains("/pod-00")));
            }
        };

        let failover = run_coordinator_failover(&system, &log, TwoPhaseConfig::default());
        select(pin!(checks), pin!(failover)).await;
        assert!((55..=62).contains(&warnings.count(&["transactions are waiting", "south"])));
        assert!(begin("pod-01").await.contains("epoch: 3"));
    });
}
