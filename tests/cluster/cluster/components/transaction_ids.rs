//! Transactions with their caller's ID, repeated on any coordinator.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::Crash;
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom::two_phase::{
    Coordinator, ParticipantKey, Presumption, TableOperation, TableTransaction, TransactionError,
    TransactionStatus, TransactionalTable, TwoPhaseConfig,
};
use greenroom_support::effort;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::shop::{number, simulation};

const SECOND: Duration = Duration::from_secs(1);

/// Adds to some counters, none of which may become negative.
#[derive(Serialize, Deserialize)]
struct Add(HashMap<String, i64>);

impl TableOperation for Add {
    type Row = i64;

    fn execute(&self, counters: &mut TableTransaction<'_, i64>) -> ActorResult {
        for (name, amount) in BTreeMap::from_iter(&self.0) {
            let sum = counters.get(name)?.unwrap_or_default() + amount;
            if sum < 0 {
                return Err(Failure::message("too little"));
            }
            counters.put(name, sum)?;
        }
        Ok(())
    }
}

fn add(name: &str, amount: i64) -> Add {
    Add([(name.to_owned(), amount)].into())
}

/// The participant of node 0, and that of node 1.
const TABLES: [ParticipantKey<Add>; 2] = [
    ParticipantKey::from_static("north"),
    ParticipantKey::from_static("south"),
];

struct Bank {
    coordinator: Coordinator,
    table: Arc<TransactionalTable<Add>>,
}

fn banks(config: TwoPhaseConfig) -> Simulation<Bank> {
    let setup = async |cluster: Cluster| {
        let journal = cluster.journal("counters").expect("the node has a name");
        let table = Arc::new(TransactionalTable::new(journal));
        if let Some(key) = TABLES.get(number(cluster.node().name())) {
            let participant = cluster.participant(key, Arc::clone(&table));
            participant.await.expect("the participant starts");
        }

        let coordinator = cluster.coordinator().await.expect("the node runs");
        Bank { coordinator, table }
    };
    simulation(3, setup).configure(move |_, builder| builder.two_phase(config.clone()))
}

async fn commit(
    sim: &SimulatedCluster<Bank>,
    node: usize,
    id: &str,
    operation: &Add,
) -> Result<(), TransactionError> {
    let bank = sim.node(node).await;
    let transaction = bank.coordinator.begin().request_id(id);
    transaction.enlist(&TABLES[0], operation).commit().await
}

async fn status(sim: &SimulatedCluster<Bank>, id: &str) -> TransactionStatus {
    sim.retry(async |bank| bank.coordinator.status(id).await)
        .await
}

#[test]
fn repeat_gets_the_first_outcome_on_any_coordinator() {
    banks(TwoPhaseConfig::default()).run(0..1, async |sim| {
        // Each of these maps has its own order.
        let deposit = || Add((0..20).map(|name| (name.to_string(), 1)).collect());
        let repeats = (0..3).map(async |node| commit(sim, node, "deposit", &deposit()).await);
        assert_eq!(join_all(repeats).await, [Ok(()), Ok(()), Ok(())]);

        let declined = commit(sim, 1, "withdrawal", &add("0", -2)).await;
        assert!(matches!(declined, Err(TransactionError::Refused { .. })));
        commit(sim, 1, "more", &add("0", 5)).await.unwrap();
        assert_eq!(commit(sim, 2, "withdrawal", &add("0", -2)).await, declined);

        let other = commit(sim, 2, "more", &add("0", 6)).await;
        assert_eq!(other, Err(TransactionError::Conflict));
        let blank = commit(sim, 2, " ", &add("0", 1)).await;
        assert!(matches!(blank, Err(TransactionError::InvalidName(_))));

        assert_eq!(status(sim, "deposit").await, TransactionStatus::Committed);
        assert_eq!(status(sim, "withdrawal").await, TransactionStatus::Aborted);
        assert_eq!(status(sim, "other").await, TransactionStatus::NotFound);
        assert_eq!(sim.node(0).await.table.rows().await["0"], 6);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn timeout_leaves_the_id_unused_and_an_outcome_expires() {
    let config = TwoPhaseConfig::default().request_retention(60 * SECOND);
    banks(config).run(0..1, async |sim| {
        sim.inject(Crash(0));
        let failed = commit(sim, 1, "deposit", &add("ann", 1)).await;
        assert!(
            matches!(failed, Err(TransactionError::PrepareTimeout(_))),
            "{failed:?}"
        );
        assert_eq!(status(sim, "deposit").await, TransactionStatus::NotFound);

        sim.heal(&Crash(0));
        sim.settle().await;
        commit(sim, 2, "deposit", &add("ann", 1)).await.unwrap();
        sleep(60 * SECOND).await;
        assert_eq!(status(sim, "deposit").await, TransactionStatus::Committed);
        sleep(200 * SECOND).await;
        assert_eq!(status(sim, "deposit").await, TransactionStatus::NotFound);
    });
}

/// Each ID adds one to a counter of its own, at one participant or at two.
async fn repeat_and_look_up(sim: &SimulatedCluster<Bank>, number: usize, said: &Mutex<Said>) {
    let id = number.to_string();
    sleep(SECOND / 2 * number as u32).await;

    let attempts = (0..3).map(async |node| {
        sleep(Duration::from_millis(
            (number * node * node * 7 % 900) as u64,
        ))
        .await;
        let attempt = sim.call(node, async |bank| {
            let mut transaction = bank.coordinator.begin().request_id(&id);
            for table in &TABLES[..=number % 2] {
                transaction = transaction.enlist(table, &add(&id, 1));
            }
            transaction.commit().await
        });

        let has_committed = match attempt.await {
            Some(Ok(())) => Some(true),
            Some(Err(TransactionError::Aborted)) => Some(false),
            _ => match status(sim, &id).await {
                TransactionStatus::Committed => Some(true),
                TransactionStatus::Aborted => Some(false),
                _ => None,
            },
        };
        said.lock()
            .extend(has_committed.map(|answer| (number, answer)));
    });
    join_all(attempts).await;
}

/// Each final answer that a caller has got: the ID, and whether it has committed.
type Said = Vec<(usize, bool)>;

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn id_commits_at_most_once_and_as_reported_under_faults() {
    const IDS: usize = 60;

    for presumption in [Presumption::Abort, Presumption::Commit] {
        let config = TwoPhaseConfig::default().presumption(presumption);
        banks(config).run(effort::seeds(0..3), async |sim| {
            let said = Mutex::default();
            let callers = join_all((0..IDS).map(|id| repeat_and_look_up(sim, id, &said)));
            join(callers, sim.inject_random_faults(30 * SECOND)).await;
            sim.settle().await;
            sleep(20 * SECOND).await;

            let north = sim.node(0).await.table.rows().await;
            let south = sim.node(1).await.table.rows().await;
            assert!(!north.is_empty());
            for number in 0..IDS {
                let id = number.to_string();
                let has_committed = status(sim, &id).await == TransactionStatus::Committed;
                assert_eq!(north.get(&id), has_committed.then_some(&1), "{id}");
                assert_eq!(south.get(&id), north.get(&id).filter(|_| number % 2 == 1));
                assert!(!said.lock().contains(&(number, !has_committed)), "{id}");
            }
        });
    }
}
