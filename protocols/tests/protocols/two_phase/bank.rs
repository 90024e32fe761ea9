//! [`Bank`]: accounts on two participant nodes, with transfers coordinated by a third node.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::TestCluster;
use greenroom_protocols::journal::{Journal, JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::membership::Membership;
use greenroom_protocols::two_phase::{
    Coordinator, CoordinatorExt, Participant, ParticipantKey, ParticipantKeyExt, TableOperation,
    TableTransaction, TransactionError, TransactionalTable, TwoPhaseConfig, enable_discovery,
};
use serde::{Deserialize, Serialize};

/// An operation that adds cents to an account, and fails if the balance would become negative.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Adjust(pub(crate) String, pub(crate) i64);

impl TableOperation for Adjust {
    type Row = i64;

    fn execute(&self, accounts: &mut TableTransaction<'_, i64>) -> ActorResult {
        let Self(account, cents) = self;
        let balance = accounts.get(account)?.unwrap_or_default() + cents;
        if balance < 0 {
            return Err(Failure::message(format!("{account} has too little money")));
        }

        // An adjustment of zero is a read-only operation.
        if *cents != 0 {
            accounts.put(account, balance)?;
        }

        Ok(())
    }
}

pub(crate) const NORTH: ParticipantKey<Adjust> = ParticipantKey::from_static("north");
pub(crate) const SOUTH: ParticipantKey<Adjust> = ParticipantKey::from_static("south");
pub(crate) const NODES: [&str; 3] = ["bank", "north", "south"];

pub(crate) type Accounts = (
    Arc<TransactionalTable<Adjust>>,
    Participant<TransactionalTable<Adjust>>,
);

/// Opens a table of accounts on `journal` and starts its participant.
pub(crate) async fn open_accounts(
    system: &System,
    key: &ParticipantKey<Adjust>,
    journal: Journal,
) -> Result<Accounts, SpawnError> {
    let table = Arc::new(TransactionalTable::new(journal));
    let participant = key.open(system, Arc::clone(&table), TwoPhaseConfig::default());
    let participant = participant.await?;
    Ok((table, participant))
}

/// Handles to the latest generation of each node.
#[derive(Clone, Default)]
pub(crate) struct Bank {
    accounts: Rc<RefCell<BTreeMap<&'static str, Accounts>>>,
    coordinator: Rc<RefCell<Option<Coordinator>>>,
}

impl Bank {
    pub(crate) async fn start(cluster: &TestCluster) -> Self {
        let bank = Self::default();
        for name in NODES {
            let bank = bank.clone();
            let disk = MemoryDisk::default();
            let start = async move |system: System, node: NodeBuilder| {
                let node = node.start(&system).await.expect("the node starts");
                let membership = Membership::builder(&node)
                    .advertise_address(name)
                    .seeds(NODES);
                membership.start(&system).await.expect("membership starts");
                enable_discovery(&node).await.expect("discovery is enabled");

                let storage = MemoryStorage::with_disk(&disk);
                let store = JournalStore::open(&system, "journals", storage).await;
                let journal = store.expect("the store opens").journal(1);
                if name == "bank" {
                    let config = TwoPhaseConfig::default();
                    let coordinator = Coordinator::open(&system, name, journal, config).await;
                    *bank.coordinator.borrow_mut() = Some(coordinator.expect("coordinator opens"));
                } else {
                    let accounts =
                        open_accounts(&system, &ParticipantKey::from_static(name), journal).await;
                    let accounts = accounts.expect("the participant opens");
                    bank.accounts.borrow_mut().insert(name, accounts);
                }
            };

            cluster.start(name, start).await;
        }

        bank
    }

    /// Transfers `cents` from an account on north to an account on south.
    pub(crate) async fn transfer(
        &self,
        from: &str,
        to: &str,
        cents: i64,
    ) -> Result<(), TransactionError> {
        let coordinator = self
            .coordinator
            .borrow()
            .clone()
            .expect("the bank has started");
        let transfer = coordinator.begin();
        let transfer = transfer.enlist(&NORTH, &Adjust(from.to_owned(), -cents));
        let transfer = transfer.enlist(&SOUTH, &Adjust(to.to_owned(), cents));
        transfer.commit().await
    }

    pub(crate) fn participant(&self, node_name: &str) -> Participant<TransactionalTable<Adjust>> {
        self.accounts.borrow()[node_name].1.clone()
    }

    /// Returns the sum of all balances on the node `node_name`.
    pub(crate) async fn total_balance(&self, node_name: &str) -> i64 {
        let table = Arc::clone(&self.accounts.borrow()[node_name].0);
        table.rows().await.values().sum()
    }

    /// Deposits an initial balance, retrying until the participant is reachable.
    pub(crate) async fn deposit(&self, key: &ParticipantKey<Adjust>, account: &str, cents: i64) {
        let coordinator = self
            .coordinator
            .borrow()
            .clone()
            .expect("the bank has started");

        let operation = Adjust(account.to_owned(), cents);
        loop {
            let transaction = coordinator.begin().enlist(key, &operation);
            match transaction.commit().await {
                Ok(()) => return,
                // The participant is not discovered yet, so it never received the request.
                Err(TransactionError::PrepareTimeout(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }
}
