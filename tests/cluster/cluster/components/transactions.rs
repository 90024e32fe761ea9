//! Transactions whose coordinator or participant stops or never returns.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::{Crash, OneWayPartition, Stop};
use greenroom::testkit::SimulatedCluster;
use greenroom_cluster::Cluster;
use greenroom_protocols::two_phase::{
    Coordinator, Participant, ParticipantKey, TableOperation, TableTransaction, TransactionError,
    TransactionalTable,
};
use greenroom_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::shop::{Deployment, VOTERS, assert_contains, simulation, stop, three_slow_voters};

#[derive(Serialize, Deserialize)]
pub(crate) struct Deposit(i64);

impl TableOperation for Deposit {
    type Row = i64;

    fn execute(&self, table: &mut TableTransaction<'_, i64>) -> ActorResult {
        let cents = table.get("cents")?.unwrap_or_default() + self.0;
        Ok(table.put("cents", cents)?)
    }
}

struct Wallet {
    table: Arc<TransactionalTable<Deposit>>,
    participant: Participant<TransactionalTable<Deposit>>,
}

impl Wallet {
    async fn open(node: &Cluster, name: &'static str) -> Self {
        let table = Arc::new(TransactionalTable::new(
            node.journal(name).expect("the node has a name"),
        ));
        let key = ParticipantKey::from_static(name);
        let participant = node.participant(&key, Arc::clone(&table)).await;
        let participant = participant.expect("start the participant");
        Self { table, participant }
    }

    async fn is_in_doubt(&self) -> bool {
        let in_doubt = self.participant.in_doubt().await;
        !in_doubt.expect("the participant runs").is_empty()
    }

    async fn cents(&self) -> i64 {
        self.table.rows().await["cents"]
    }
}

/// Runs `test` on three voters and two learners.
fn simulate(test: impl AsyncFn(&SimulatedCluster<()>, Vec<Cluster>)) {
    let nodes = simulation(5, async |_| ()).configure(three_slow_voters);
    nodes.run(1..2, async |sim| {
        test(sim, join_all((0..5).map(|node| sim.cluster(node))).await).await;
    });
}

async fn transfer(coordinator: Coordinator, to: &'static str) -> Result<(), TransactionError> {
    let [from, to] = ["north", to].map(ParticipantKey::from_static);
    let transfer = coordinator.begin().enlist(&from, &Deposit(-5));
    transfer.enlist(&to, &Deposit(5)).commit().await
}

/// Starts a transfer, and returns once `wallet` has prepared it.
async fn prepare(coordinator: &Coordinator, wallet: &Wallet) {
    sleep(Duration::from_secs(1)).await;
    tokio::spawn(transfer(coordinator.clone(), "south"));
    while !wallet.is_in_doubt().await {
        sleep(Duration::from_millis(1)).await;
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn transactions_of_a_lost_coordinator_are_finished() {
    for is_decided in [false, true] {
        simulate(async |sim, nodes| {
            // South is asked only after north has voted.
            let north = Wallet::open(&nodes[if is_decided { 4 } else { 2 }], "north").await;
            let wallets = [north, Wallet::open(&nodes[4], "south").await];
            let coordinator = nodes[3].coordinator().await.unwrap();
            transfer(coordinator.clone(), "south").await.unwrap();

            // Either the last vote or the decision is never delivered.
            if !is_decided {
                sim.inject(OneWayPartition(4, 3));
            }

            prepare(&coordinator, &wallets[1]).await;
            sim.inject(OneWayPartition(3, 4));
            sleep(Duration::from_secs(1)).await;
            sim.inject(Crash(3));

            for wallet in &wallets {
                assert!(wallet.is_in_doubt().await);
            }

            for (wallet, sign) in wallets.iter().zip([-1, 1]) {
                eventually("it is finished", async || !wallet.is_in_doubt().await).await;
                assert_eq!(wallet.cents().await, sign * if is_decided { 10 } else { 5 });
            }

            let coordinator = nodes[0].coordinator().await.unwrap();
            transfer(coordinator, "south").await.unwrap();
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn lost_participant_blocks_only_its_own_part() {
    simulate(async |sim, nodes| {
        let north = Wallet::open(&nodes[0], "north").await;
        let south = Wallet::open(&nodes[4], "south").await;
        Wallet::open(&nodes[1], "east").await;

        let coordinator = nodes[3].coordinator().await.unwrap();
        transfer(coordinator.clone(), "south").await.unwrap();
        prepare(&coordinator, &south).await;
        sim.inject(OneWayPartition(3, 4));
        sleep(Duration::from_millis(50)).await;
        assert!(south.is_in_doubt().await);

        sim.inject(Crash(4));

        let error = transfer(coordinator.clone(), "south").await.unwrap_err();
        assert_eq!(error, TransactionError::PrepareTimeout("south".to_owned()));

        transfer(coordinator.clone(), "east").await.unwrap();
        assert_eq!(north.cents().await, -15);

        // Once its node is down, a transaction that waits for it has no lock.
        sleep(Duration::from_secs(30)).await;
        let waiting = tokio::spawn(transfer(coordinator.clone(), "south"));
        sleep(Duration::from_secs(1)).await;
        assert!(!north.is_in_doubt().await);

        transfer(coordinator, "east").await.unwrap();
        assert!(!waiting.is_finished());
        assert_eq!(waiting.await.unwrap(), Err(error));
    });
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn participant_on_a_journal_starts_only_on_the_node_that_has_its_data() {
    let mut deployment = Deployment::default();
    let nodes = deployment.start_all(&VOTERS).await;
    Wallet::open(&nodes[0], "north").await;
    stop(&nodes[0]).await;

    let table =
        TransactionalTable::<Deposit>::new(nodes[1].journal("north").expect("the node has a name"));
    let key = ParticipantKey::from_static("north");
    let second = nodes[1].participant(&key, Arc::new(table)).await;
    let error = format!("{:#}", Failure::from(second.unwrap_err()));
    assert_contains(&error, &["has its data on node n1", "empty data"]);

    Wallet::open(&deployment.start("n1").await, "north").await;
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn shutdown_of_a_coordinator_aborts_a_transaction_that_cannot_finish() {
    simulate(async |sim, nodes| {
        let north = Wallet::open(&nodes[0], "north").await;
        let _south = Wallet::open(&nodes[4], "south").await;
        let coordinator = nodes[3].coordinator().await.unwrap();
        transfer(coordinator.clone(), "south").await.unwrap();

        // The vote of south is never delivered.
        sim.inject(OneWayPartition(4, 3));
        let stop_while_prepared = async {
            eventually("north has prepared", async || north.is_in_doubt().await).await;
            sim.inject(Stop(3));
        };
        let (result, ()) = join(transfer(coordinator, "south"), stop_while_prepared).await;
        assert_eq!(result, Err(TransactionError::CoordinatorStopped));

        // A replacement of the coordinator would take much longer.
        sleep(Duration::from_secs(1)).await;
        assert!(!north.is_in_doubt().await);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn shutdown_under_load_leaves_no_transaction_prepared() {
    // The node with both participants or that with the coordinator stops, at varying times.
    for stopping in [3, 4] {
        let nodes = simulation(5, async |_| ()).configure(three_slow_voters);
        nodes.run(0..2, async |sim| {
            let host = sim.cluster(4).await;
            let wallets = join_all(["north", "south"].map(|name| Wallet::open(&host, name))).await;
            let coordinator = sim.cluster(3).await.coordinator().await.unwrap();
            transfer(coordinator.clone(), "south").await.unwrap();

            let client = async |_| {
                let mut committed = 0;
                loop {
                    match transfer(coordinator.clone(), "south").await {
                        Ok(()) => committed += 1,
                        Err(TransactionError::Unknown) => panic!("the outcome is unknown"),
                        Err(_) => return committed,
                    }
                }
            };
            let stop_node = async {
                sleep(Duration::from_millis(100 + sim.seed() * 3)).await;
                sim.inject(Stop(stopping));
            };
            let (committed, ()) = join(join_all((0..4).map(client)), stop_node).await;
            sleep(Duration::from_millis(50)).await;

            // The tables outlive their node, so they show what it has left behind.
            let cents = 5 * (1 + committed.iter().sum::<i64>());
            assert_eq!(wallets[0].cents().await, -cents);
            assert_eq!(wallets[1].cents().await, cents);
        });
    }
}
