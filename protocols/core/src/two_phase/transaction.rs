//! [`TransactionId`], and what can become of a transaction.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Names a transaction.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionId<N> {
    /// Who asks for votes, and decides.
    pub coordinator: N,
    /// Rises with each start of the coordinator.
    pub epoch: u64,
    /// Rises within the epoch.
    pub number: u64,
}

impl<N: fmt::Display> fmt::Display for TransactionId<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.coordinator, self.epoch, self.number)
    }
}

/// What a participant says to a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Vote {
    /// It can commit its part, and will if it is told to, whatever happens to it meanwhile.
    Yes,
    /// It will not commit its part.
    No(NoVoteReason),
    /// Its part has changed nothing, so it does not matter to it what becomes of the others.
    ReadOnly,
}

/// Why a participant votes no.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error, Serialize, Deserialize)]
pub enum NoVoteReason {
    /// What it was to do can't be done, for this reason.
    #[error("{0}")]
    Declined(String),
    /// Something that it needs is locked, for an older transaction or for too long. To begin again
    /// helps, with a higher [age](super::Terms::age).
    #[error("another transaction has locked what this one needs")]
    LockConflict,
    /// It takes part in as many transactions as it may.
    #[error("it takes part in as many transactions as it may")]
    Overloaded,
    /// It was asked too late, or has refused already.
    #[error("it was asked too late, or has refused already")]
    AlreadyFinished,
}

/// Why a transaction was not committed, or not as far as anybody knows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CommitError<N: Ord> {
    /// This participant has voted no.
    Refused(N, NoVoteReason),
    /// The coordinator decides as many as it may. Nobody was asked.
    Overloaded,
    /// These have not voted in time.
    PrepareTimeout(BTreeSet<N>),
    /// It may be committed or not: this participant decides alone, and does not answer.
    Unknown(N),
}

/// What becomes of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Decision {
    /// All of it is done.
    Commit,
    /// Nothing of it is done.
    Abort,
}

/// How a participant's part of a transaction has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BranchOutcome {
    /// As was decided.
    Decided(Decision),
    /// It has changed nothing, and so does not know how the others have ended.
    ReadOnly,
}

impl BranchOutcome {
    /// What was decided, if it is known.
    #[must_use]
    pub const fn decision(self) -> Option<Decision> {
        match self {
            Self::Decided(decision) => Some(decision),
            Self::ReadOnly => None,
        }
    }
}

/// What has become of a transaction of which its coordinator knows nothing any more. It decides who
/// has to remember what, and so what a transaction costs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Presumption {
    /// It was aborted: a coordinator remembers those that it has committed, until all know it.
    #[default]
    Abort,
    /// It was committed: a coordinator remembers those that it has begun. Cheaper if there are many
    /// participants and few aborts. One that is asked and never there has a place with its
    /// coordinator for good, since it would take what was aborted for committed.
    Commit,
}

impl Presumption {
    /// What is presumed.
    #[must_use]
    pub const fn decision(self) -> Decision {
        match self {
            Self::Abort => Decision::Abort,
            Self::Commit => Decision::Commit,
        }
    }
}
