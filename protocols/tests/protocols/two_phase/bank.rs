//! [`Bank`]: accounts at two nodes, and transfers between them that a third one decides.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::Cluster;
use greenroom_protocols::journal::{Disk, Journal, Journals, MemoryStorage};
use greenroom_protocols::membership::Membership;
use greenroom_protocols::two_phase::{
    Party, Rows, Seat, Settings, Table, TransactionError, Transactions, Work, share,
};
use serde::{Deserialize, Serialize};

/// Changes an account by so many cents, if there are enough.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Change(pub(crate) String, pub(crate) i64);

impl Work for Change {
    type Row = i64;

    fn perform(&self, accounts: &mut Rows<'_, i64>) -> ActorResult {
        let Self(account, cents) = self;
        let balance = accounts.get(account)?.unwrap_or_default() + cents;
        if balance < 0 {
            return Err(Failure::message(format!("{account} has not so much")));
        }
        // To look is to change nothing.
        if *cents != 0 {
            accounts.put(account, balance)?;
        }
        Ok(())
    }
}

pub(crate) const NORTH: Party<Change> = Party::named("north");
pub(crate) const SOUTH: Party<Change> = Party::named("south");
pub(crate) const NODES: [&str; 3] = ["bank", "north", "south"];

pub(crate) type Accounts = (Arc<Table<Change>>, Seat<Table<Change>>);

/// Opens accounts, in a journal of their own.
pub(crate) async fn accounts(
    system: &System,
    party: &Party<Change>,
    journal: Journal,
) -> Result<Accounts, SpawnError> {
    let table = Arc::new(Table::new(journal));
    let seat = party.open(system, Arc::clone(&table), Settings::default());
    let seat = seat.await?;
    Ok((table, seat))
}

/// What the nodes have, each in its last life.
#[derive(Clone, Default)]
pub(crate) struct Bank {
    accounts: Rc<RefCell<BTreeMap<&'static str, Accounts>>>,
    transactions: Rc<RefCell<Option<Transactions>>>,
}

impl Bank {
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        let bank = Self::default();
        for name in NODES {
            let (bank, disk) = (bank.clone(), Disk::default());
            let start = async move |system: System, node: NodeBuilder| {
                let node = node.start(&system).await.expect("a node starts");
                let membership = Membership::of(&node).address(name).seeds(NODES);
                membership.start(&system).await.expect("it begins");
                share(&node).await.expect("there is room");
                let storage = MemoryStorage::on(&disk);
                let journals = Journals::open(&system, "journals", storage).await;
                let journal = journals.expect("it opens").journal(1);
                if name == "bank" {
                    let settings = Settings::default();
                    let transactions = Transactions::open(&system, name, journal, settings).await;
                    *bank.transactions.borrow_mut() = Some(transactions.expect("it opens"));
                } else {
                    let accounts = accounts(&system, &Party::named(name), journal).await;
                    let accounts = accounts.expect("they open");
                    bank.accounts.borrow_mut().insert(name, accounts);
                }
            };
            cluster.start(name, start).await;
        }
        bank
    }

    /// Moves so many cents from an account in the north to one in the south.
    pub(crate) async fn transfer(
        &self,
        from: &str,
        to: &str,
        cents: i64,
    ) -> Result<(), TransactionError> {
        let transactions = self.transactions.borrow().clone().expect("it has started");
        let transfer = transactions.begin();
        let transfer = transfer.ask(&NORTH, &Change(from.to_owned(), -cents));
        let transfer = transfer.ask(&SOUTH, &Change(to.to_owned(), cents));
        transfer.commit().await
    }

    pub(crate) fn seat(&self, at: &str) -> Seat<Table<Change>> {
        self.accounts.borrow()[at].1.clone()
    }

    /// All that is on the accounts of a node.
    pub(crate) async fn sum(&self, at: &str) -> i64 {
        let table = Arc::clone(&self.accounts.borrow()[at].0);
        table.rows().await.values().sum()
    }

    /// Puts the first money onto an account.
    pub(crate) async fn pay_in(&self, party: &Party<Change>, account: &str, cents: i64) {
        let transactions = self.transactions.borrow().clone().expect("it has started");
        let change = Change(account.to_owned(), cents);
        loop {
            let transaction = transactions.begin().ask(party, &change);
            match transaction.commit().await {
                Ok(()) => return,
                // They don't know each other yet, so it was not asked.
                Err(TransactionError::Silent(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }
}

/// Waits for something that has to come.
pub(crate) async fn until<F: Future<Output = bool>>(holds: impl Fn() -> F) {
    for _ in 0..10_000 {
        if holds().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("it has not come");
}
