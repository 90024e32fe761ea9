//! [`Ledger`] and [`Record`]: what a coordinator writes down, and finds again.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::transaction::{Decision, TransactionId};

/// What a coordinator writes down.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CoordinatorRecord<N: Ord> {
    /// This is the decision, and these have to be told. Under presumed commit that is written
    /// before anybody votes: until there is another record, the transaction is aborted.
    Decision(TransactionId<N>, Decision, BTreeSet<N>),
    /// Nobody has to be told any more: what is presumed is so.
    End(TransactionId<N>),
}

/// What a coordinator has to remember: the decisions that somebody may not know, who that is, and
/// could not presume.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CoordinatorLog<N: Ord>(pub(super) BTreeMap<TransactionId<N>, (Decision, BTreeSet<N>)>);

impl<N: Ord> Default for CoordinatorLog<N> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<N: Ord + Clone> CoordinatorLog<N> {
    /// What is to be remembered after this record.
    pub fn apply(&mut self, record: &CoordinatorRecord<N>) {
        match record {
            CoordinatorRecord::Decision(transaction, decision, to_notify) => {
                let pending = (*decision, to_notify.clone());
                self.0.insert(transaction.clone(), pending);
            }
            CoordinatorRecord::End(transaction) => drop(self.0.remove(transaction)),
        }
    }
}
