//! Transaction IDs, votes, decisions and errors.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The unique identifier of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionId<N = Arc<str>> {
    /// The coordinator of the transaction.
    pub coordinator: N,
    /// The coordinator's epoch, which increases each time it starts.
    pub epoch: u64,
    /// The transaction's sequence number among those that its coordinator started in `epoch`.
    pub number: u64,
}

impl<N: fmt::Display> fmt::Display for TransactionId<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.coordinator, self.epoch, self.number)
    }
}

/// A participant's vote on a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Vote {
    /// The participant has prepared, and will commit if told to, even after a crash.
    Yes,
    /// The participant will not commit.
    No(NoVoteReason),
}

/// The reason why a participant votes no.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum NoVoteReason {
    /// The participant declined the operation for the given reason.
    #[error("{0}")]
    Declined(String),
    /// Another transaction has held a required lock for too long, or the database reported a
    /// deadlock or a serialization failure. A retry can succeed.
    #[error("lock conflict: another transaction holds a required lock")]
    LockConflict,
    /// The participant has reached its `max_in_flight` or `max_coordinators` limit.
    #[error("participant is overloaded: its `max_in_flight` or `max_coordinators` is reached")]
    Overloaded,
    /// The prepare request arrived too late, or the participant had already refused the
    /// transaction.
    #[error("prepare request is stale or the participant has already aborted the transaction")]
    AlreadyFinished,
}

/// The reason why a transaction was aborted or has an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CommitError<N: Ord> {
    /// This participant voted no.
    Refused(N, NoVoteReason),
    /// The coordinator has reached its `max_in_flight` limit. No participant was contacted.
    Overloaded,
    /// This participant did not vote within `prepare_timeout`.
    PrepareTimeout(N),
    /// The coordinator has [aborted](super::CoordinatorInput::AbortUndecided) the transaction.
    Stopped,
    /// The log has [refused](super::CoordinatorInput::Refused) the commit.
    ConditionFailed,
    /// The outcome is unknown: this sole participant decides alone and did not respond.
    Unknown(N),
}

/// The decision for a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Decision {
    /// All participants apply their operations.
    Commit,
    /// No participant applies its operation.
    Abort,
}

/// The outcome of one participant's branch of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BranchOutcome {
    /// The branch was committed or aborted.
    Decided(Decision),
    /// The branch changed nothing, and the participant has not learned the decision. It is no
    /// longer recorded, but old logs have it.
    ReadOnly,
}

impl BranchOutcome {
    /// Returns the decision, or `None` for a read-only branch.
    #[must_use]
    pub const fn decision(self) -> Option<Decision> {
        match self {
            Self::Decided(decision) => Some(decision),
            Self::ReadOnly => None,
        }
    }
}

/// The decision presumed for a transaction that its coordinator has no record of. It determines
/// what must be logged and acknowledged, and therefore the cost of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Presumption {
    /// Presumed abort: the coordinator remembers a commit until all participants have acknowledged
    /// it.
    #[default]
    Abort,
    /// Presumed commit: the coordinator logs each transaction before voting starts. Cheaper with
    /// many participants and few aborts. If a participant never responds, the coordinator must keep
    /// the aborted transaction forever, because the participant would otherwise presume a commit.
    Commit,
}

impl Presumption {
    /// Returns the presumed decision.
    #[must_use]
    pub const fn decision(self) -> Decision {
        match self {
            Self::Abort => Decision::Abort,
            Self::Commit => Decision::Commit,
        }
    }
}
