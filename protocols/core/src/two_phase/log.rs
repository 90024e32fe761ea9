//! Log records of coordinators and participants, and the state recovered from them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::message::PrepareInfo;
use super::transaction::{BranchOutcome, Decision, TransactionId};

/// A record in a coordinator's log.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CoordinatorRecord<N: Ord> {
    /// A decision and the participants to notify. Under presumed commit, an abort is logged before
    /// voting starts, and stands unless an `End` record follows.
    Decision(TransactionId<N>, Decision, BTreeSet<N>),
    /// No participant needs to be notified anymore, and the presumed decision applies from now on.
    End(TransactionId<N>),
}

/// The durable state of a coordinator: each decision that differs from the presumption, with the
/// participants that may not know it yet.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CoordinatorLog<N: Ord>(pub(super) BTreeMap<TransactionId<N>, (Decision, BTreeSet<N>)>);

impl<N: Ord> Default for CoordinatorLog<N> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<N: Ord + Clone> CoordinatorLog<N> {
    /// Returns the logged decision for `transaction`, unless it has ended.
    pub fn decision(&self, transaction: &TransactionId<N>) -> Option<Decision> {
        self.0.get(transaction).map(|(decision, _)| *decision)
    }

    /// Updates the coordinator's pending decisions with the log record `record`.
    pub fn apply(&mut self, record: &CoordinatorRecord<N>) {
        match record {
            CoordinatorRecord::Decision(transaction, decision, to_notify) => {
                let pending = (*decision, to_notify.clone());
                self.0.insert(transaction.clone(), pending);
            }
            CoordinatorRecord::End(transaction) => {
                self.0.remove(transaction);
            }
        }
    }
}

/// The maximum number of finished transactions remembered per coordinator while an older one is
/// unfinished. This covers several minutes of a busy coordinator.
const MAX_FINISHED_TRANSACTIONS: usize = 100_000;

/// A record in a participant's log. It must be persisted atomically with the participant's changes
/// for the transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ParticipantRecord<N: Ord> {
    /// The participant has prepared and can commit its branch.
    Prepared(TransactionId<N>, PrepareInfo<N>),
    /// The participant's branch (its part of the transaction) finished with this outcome.
    Finished(TransactionId<N>, BranchOutcome),
}

impl<N: Ord> ParticipantRecord<N> {
    /// Returns the ID of the transaction that the record belongs to.
    #[must_use]
    pub const fn id(&self) -> &TransactionId<N> {
        let (Self::Prepared(id, _) | Self::Finished(id, _)) = self;
        id
    }
}

/// The durable state of a participant.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ParticipantLog<N: Ord> {
    /// The participant's history of each coordinator's transactions, which keeps it from preparing
    /// a transaction twice. None is ever removed, because any coordinator may return.
    pub(super) coordinators: BTreeMap<N, CoordinatorHistory>,
    /// The number of log records applied.
    record_count: u64,
    /// The in-doubt transactions: the participant voted yes and does not know the decision.
    pub(super) prepared: BTreeMap<TransactionId<N>, PrepareInfo<N>>,
}

/// A participant's history of one coordinator's transactions, which keeps it from preparing a
/// transaction twice.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CoordinatorHistory {
    /// The position in the participant's log of the latest record for this coordinator.
    last_record: u64,
    /// The coordinator's highest epoch seen. Its earlier epochs can start no more transactions.
    pub(super) epoch: u64,
    /// The transaction number below which all of the coordinator's transactions in `epoch` are
    /// decided or can no longer start at this participant.
    pub(super) low_watermark: u64,
    /// The outcomes of finished transactions by transaction number, from `low_watermark` onward.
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

    /// Records the coordinator's `epoch` and `low_watermark` (the number below which its
    /// transactions are decided), and discards the outcomes of older transactions.
    pub(super) fn observe(&mut self, epoch: u64, low_watermark: u64) {
        if epoch > self.epoch {
            *self = Self {
                last_record: self.last_record,
                ..Self::new(epoch)
            };
        }

        if epoch == self.epoch && low_watermark > self.low_watermark {
            self.low_watermark = low_watermark;
            self.finished = self.finished.split_off(&low_watermark);
        }
    }

    /// Returns `true` if the transaction with this `epoch` and `number` can no longer start.
    pub(super) const fn is_stale(&self, epoch: u64, number: u64) -> bool {
        epoch < self.epoch || (epoch == self.epoch && number < self.low_watermark)
    }

    pub(super) fn record_outcome(&mut self, epoch: u64, number: u64, outcome: BranchOutcome) {
        self.observe(epoch, 0);
        if !self.is_stale(epoch, number) {
            // Keep the first outcome. A late reply from a coordinator that has forgotten the
            // transaction may differ.
            self.finished.entry(number).or_insert(outcome);
        }

        if self.finished.len() > MAX_FINISHED_TRANSACTIONS
            && let Some((oldest, _)) = self.finished.pop_first()
        {
            // Older transactions that have not been prepared yet are refused from now on.
            self.low_watermark = oldest + 1;
        }
    }

    /// Returns the outcome of the transaction, if it is recorded.
    pub(super) fn outcome(&self, epoch: u64, number: u64) -> Option<BranchOutcome> {
        if epoch != self.epoch {
            return None;
        }

        self.finished.get(&number).copied()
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
    /// Updates the participant's in-doubt and finished transactions with the log record `record`.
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
                self.history_mut(transaction).record_outcome(
                    transaction.epoch,
                    transaction.number,
                    *outcome,
                );
            }
        }
    }

    pub(super) fn history_mut(
        &mut self,
        transaction: &TransactionId<N>,
    ) -> &mut CoordinatorHistory {
        self.coordinators
            .entry(transaction.coordinator.clone())
            .or_insert_with(|| CoordinatorHistory::new(transaction.epoch))
    }
}
