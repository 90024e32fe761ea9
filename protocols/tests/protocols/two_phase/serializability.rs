//! Committed transactions are serializable under crashes, network faults and contention.
//!
//! Each row is a list to which transactions append their numbers, so the final rows show the order
//! of all writes (Kingsbury and Alvaro, *Elle*, 2020). A read names the length that it expects.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{TestCluster, for_seeds, run_cluster};
use greenroom_machine::SeededRng;
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::membership::Membership;
use greenroom_protocols::two_phase::{
    Coordinator, CoordinatorExt, Participant, ParticipantKey, ParticipantKeyExt, TableOperation,
    TableTransaction, TransactionalTable, TwoPhaseConfig, enable_discovery,
};
use greenroom_support::effort;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

/// Each node has a coordinator, and a participant with its name.
const NODES: [&str; 2] = ["north", "south"];
const KEYS: [&str; 3] = ["a", "b", "c"];
const RUN_DURATION: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Access {
    /// Fails unless the row has this length.
    Read(String, usize),
    /// Appends the number of the transaction to the row.
    Append(String, usize),
}

impl TableOperation for Access {
    type Row = Vec<usize>;

    fn execute(&self, rows: &mut TableTransaction<'_, Vec<usize>>) -> ActorResult {
        let (Self::Read(key, _) | Self::Append(key, _)) = self;
        let mut row = rows.get(key)?.unwrap_or_default();
        match *self {
            Self::Read(_, length) if length == row.len() => Ok(()),
            Self::Read(..) => Err(Failure::message("the row has changed")),
            Self::Append(_, transaction) => {
                row.push(transaction);
                Ok(rows.put(key, row)?)
            }
        }
    }
}

#[derive(Clone)]
struct Handles {
    coordinator: Coordinator,
    participant: Participant<TransactionalTable<Access>>,
    table: Arc<TransactionalTable<Access>>,
}

/// The handles of the latest generation of each node.
#[derive(Clone, Default)]
struct Nodes(Rc<RefCell<BTreeMap<&'static str, Handles>>>);

impl Nodes {
    async fn start(&self, cluster: &TestCluster, name: &'static str) {
        let nodes = self.clone();
        let disk = MemoryDisk::default();
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("the node starts");
            let membership = Membership::builder(&node).advertise_address(name);
            let membership = membership.seeds(NODES).start(&system).await;
            membership.expect("membership starts");
            enable_discovery(&node).await.expect("discovery is enabled");

            let storage = MemoryStorage::with_disk(&disk);
            let store = JournalStore::open(&system, "journals", storage).await;
            let store = store.expect("the store opens");

            let config = TwoPhaseConfig::default;
            let table = Arc::new(TransactionalTable::new(store.journal(1)));
            let key = ParticipantKey::from_static(name);
            let participant = key.open(&system, Arc::clone(&table), config()).await;
            let bank = format!("{name}-bank");
            let coordinator = Coordinator::open(&system, &bank, store.journal(2), config()).await;

            let handles = Handles {
                coordinator: coordinator.expect("the coordinator opens"),
                participant: participant.expect("the participant opens"),
                table,
            };
            nodes.0.borrow_mut().insert(name, handles);
        };
        cluster.start(name, start).await;
    }

    fn get(&self, name: &str) -> Handles {
        self.0.borrow()[name].clone()
    }

    /// Returns the rows of both tables. Their keys start with the name of their node.
    async fn rows(&self) -> BTreeMap<String, Vec<usize>> {
        let mut rows = self.get("north").table.rows().await;
        rows.extend(self.get("south").table.rows().await);
        rows
    }

    /// Runs a transaction that accesses two rows at each node and appends to at least one.
    /// Returns its accesses.
    async fn transact(&self, number: usize, random: &mut SeededRng) -> Vec<Access> {
        let mut choose = |count: usize| random.next_u64() as usize % count;
        let rows = self.rows().await;
        let coordinator = self.get(NODES[choose(2)]).coordinator;
        let sure_append = choose(4);

        let mut transaction = coordinator.begin();
        let mut accesses = Vec::new();
        for node in NODES {
            let first = choose(KEYS.len());
            for key in [first, (first + 1) % KEYS.len()] {
                let key = format!("{node}/{}", KEYS[key]);
                let length = rows.get(&key).map_or(0, Vec::len);
                let access = if accesses.len() == sure_append || choose(4) == 0 {
                    Access::Append(key, number)
                } else {
                    Access::Read(key, length)
                };

                transaction = transaction.enlist(&ParticipantKey::from_static(node), &access);
                accesses.push(access);
            }
        }

        // The rows show whether it has committed, even if the caller does not learn that.
        let _ = transaction.commit().await;
        accesses
    }
}

/// Panics unless the transactions that appear in `rows` have a serial order, in which each one has
/// all its effects. Returns their number.
fn check_serializable(
    rows: &BTreeMap<String, Vec<usize>>,
    transactions: &BTreeMap<usize, Vec<Access>>,
) -> usize {
    let mut remaining: BTreeSet<usize> = rows.values().flatten().copied().collect();
    let count = remaining.len();

    // Each pair says that its first transaction must precede its second one.
    let mut order = Vec::new();
    for row in rows.values() {
        order.extend(row.windows(2).map(|pair| (pair[0], pair[1])));
    }

    for &number in &remaining {
        for access in &transactions[&number] {
            let (Access::Read(key, _) | Access::Append(key, _)) = access;
            let row = rows.get(key).map_or(&[][..], Vec::as_slice);
            match *access {
                Access::Read(_, length) => {
                    order.extend(row[..length].last().map(|&writer| (writer, number)));
                    order.extend(row.get(length).map(|&writer| (number, writer)));
                }
                Access::Append(..) => assert!(row.contains(&number), "{number} is not atomic"),
            }
        }
    }

    while !remaining.is_empty() {
        let blocked: BTreeSet<usize> = order.iter().map(|(_, second)| *second).collect();
        assert_ne!(
            blocked, remaining,
            "these transactions have no serial order"
        );
        remaining = blocked;
        order.retain(|(first, _)| remaining.contains(first));
    }

    count
}

#[test]
fn transactions_are_serializable_under_random_faults() {
    for_seeds(effort::seeds(0..3), |seed| {
        run_cluster(seed, async |cluster| {
            let nodes = Nodes::default();
            for name in NODES {
                nodes.start(cluster, name).await;
            }

            let last_number = Cell::new(0);
            let transactions = RefCell::new(BTreeMap::new());
            let started_at = Instant::now();
            let client = async |client: u64| {
                let mut random = SeededRng::new(seed * 8 + client);
                while started_at.elapsed() < RUN_DURATION {
                    sleep(Duration::from_millis(random.next_u64() % 100)).await;
                    last_number.update(|number| number + 1);
                    let number = last_number.get();
                    let accesses = nodes.transact(number, &mut random).await;
                    transactions.borrow_mut().insert(number, accesses);
                }
            };

            // The first part is free of faults, so that every seed has commits to check.
            let faults = async {
                sleep(RUN_DURATION / 4).await;
                let duration = RUN_DURATION * 3 / 4;
                cluster.inject_random_faults(duration, &NODES).await;
            };
            join(faults, join_all((0..6).map(client))).await;

            for name in NODES {
                let idle = nodes.get(name).participant.wait_idle().await;
                idle.expect("the participant is running");
            }

            let committed = check_serializable(&nodes.rows().await, &transactions.take());
            assert!(committed >= 50, "only {committed} have committed");
        });
    });
}
