//! [`Ledger`] and [`Record`]: what a coordinator writes down, and finds again.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::message::PrepareInfo;
use super::transaction::{BranchOutcome, Decision, TransactionId};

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

/// So many finished transactions of a coordinator are remembered, also if one that is older has no
/// end yet: several minutes of a busy one.
const MAX_FINISHED_TRANSACTIONS: usize = 100_000;

/// So many coordinators are remembered: of more, who has said nothing for the longest time is
/// forgotten, unless something of it is in doubt.
const MAX_COORDINATORS: usize = 5_000;

/// What a participant writes down, always together with what it does for the transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ParticipantRecord<N: Ord> {
    /// It can commit its part.
    Prepared(TransactionId<N>, PrepareInfo<N>),
    /// This has become of it.
    Finished(TransactionId<N>, BranchOutcome),
}

impl<N: Ord> ParticipantRecord<N> {
    /// Of which transaction it is.
    #[must_use]
    pub const fn id(&self) -> &TransactionId<N> {
        let (Self::Prepared(id, _) | Self::Finished(id, _)) = self;
        id
    }
}

/// What a participant has to remember.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ParticipantLog<N: Ord> {
    /// Of each coordinator.
    pub(super) coordinators: BTreeMap<N, CoordinatorHistory>,
    /// Counts the entries.
    record_count: u64,
    /// What it has voted yes to, and does not know the end of.
    pub(super) prepared: BTreeMap<TransactionId<N>, PrepareInfo<N>>,
}

/// What a participant remembers of a coordinator, so that it never prepares anything twice.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CoordinatorHistory {
    /// The last entry that was of it.
    last_record: u64,
    /// The last one that it has heard of. Those before are over.
    pub(super) epoch: u64,
    /// All transactions with lower numbers are decided, or will not begin here.
    pub(super) low_watermark: u64,
    /// What has become of others.
    pub(super) finished: BTreeMap<u64, BranchOutcome>,
}

impl CoordinatorHistory {
    pub(super) const fn new(epoch: u64) -> Self {
        Self {
            last_record: 0,
            epoch,
            low_watermark: 0,
            finished: BTreeMap::new(),
        }
    }

    /// There is a transaction of this epoch, and all are decided below this mark.
    pub(super) fn observe(&mut self, epoch: u64, low_watermark: u64) {
        if epoch > self.epoch {
            let last_record = self.last_record;
            *self = Self {
                last_record,
                ..Self::new(epoch)
            };
        }
        if epoch == self.epoch && low_watermark > self.low_watermark {
            self.low_watermark = low_watermark;
            self.finished = self.finished.split_off(&low_watermark);
        }
    }

    /// Whether a transaction of this epoch and number can't begin any more.
    pub(super) const fn is_stale(&self, epoch: u64, number: u64) -> bool {
        epoch < self.epoch || epoch == self.epoch && number < self.low_watermark
    }

    pub(super) fn record_outcome(&mut self, epoch: u64, number: u64, outcome: BranchOutcome) {
        self.observe(epoch, 0);
        if !self.is_stale(epoch, number) {
            // An answer that comes late, when nobody knows of it any more, may say something else.
            self.finished.entry(number).or_insert(outcome);
        }
        if self.finished.len() > MAX_FINISHED_TRANSACTIONS
            && let Some((oldest, _)) = self.finished.pop_first()
        {
            // What has not been prepared by now never is.
            self.low_watermark = oldest + 1;
        }
    }

    /// What has become of it, if that is known.
    pub(super) fn outcome(&self, epoch: u64, number: u64) -> Option<BranchOutcome> {
        let outcome = self.finished.get(&number);
        outcome.filter(|_| epoch == self.epoch).copied()
    }
}

impl<N: Ord> Default for ParticipantLog<N> {
    fn default() -> Self {
        Self {
            coordinators: BTreeMap::new(),
            record_count: 0,
            prepared: BTreeMap::new(),
        }
    }
}

impl<N: Ord + Clone> ParticipantLog<N> {
    /// What is to be remembered after this entry.
    pub fn apply(&mut self, record: &ParticipantRecord<N>) {
        self.record_count += 1;
        self.history_mut(record.id()).last_record = self.record_count;
        match record {
            ParticipantRecord::Prepared(transaction, info) => {
                self.history_mut(transaction)
                    .observe(transaction.epoch, info.low_watermark);
                self.prepared.insert(transaction.clone(), info.clone());
            }
            ParticipantRecord::Finished(transaction, outcome) => {
                self.prepared.remove(transaction);
                let (epoch, number) = (transaction.epoch, transaction.number);
                self.history_mut(transaction)
                    .record_outcome(epoch, number, *outcome);
            }
        }
        if self.coordinators.len() > MAX_COORDINATORS {
            self.evict_oldest_coordinator();
        }
    }

    fn evict_oldest_coordinator(&mut self) {
        let is_evictable = |name: &N| !self.prepared.keys().any(|id| id.coordinator == *name);
        let candidates = self
            .coordinators
            .iter()
            .filter(|(name, _)| is_evictable(name));
        let oldest = candidates.min_by_key(|(_, history)| history.last_record);
        if let Some(name) = oldest.map(|(name, _)| name.clone()) {
            self.coordinators.remove(&name);
        }
    }

    pub(super) fn history_mut(
        &mut self,
        transaction: &TransactionId<N>,
    ) -> &mut CoordinatorHistory {
        let history = self.coordinators.entry(transaction.coordinator.clone());
        history.or_insert_with(|| CoordinatorHistory::new(transaction.epoch))
    }
}
