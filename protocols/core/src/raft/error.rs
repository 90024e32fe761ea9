//! [`Refusal`]: why something was not done.

use thiserror::Error;

use super::id::ReplicaId;

/// Why something was not done.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
pub enum RequestError {
    /// Somebody else leads, or nobody.
    #[error("this replica does not lead")]
    NotLeader(Option<ReplicaId>),
    /// It has more bytes than one may have.
    #[error("a command of {size} bytes is over the limit of {limit}")]
    TooLarge {
        /// How many it has.
        size: u32,
        /// The limit.
        limit: u32,
    },
    /// Another one is about to lead.
    #[error("{0} is about to lead")]
    TransferInProgress(ReplicaId),
    /// The members change already, or have changed, and that is not committed.
    #[error("the last change of the members is not committed")]
    MembershipChangeInProgress,
    /// It can't have a voice before it has caught up: add it as a learner first (thesis, 4.2.1).
    #[error("{0} has not caught up")]
    LearnerNotCaughtUp(ReplicaId),
    /// A witness is one from the beginning, and stays one: it does not know what the log has come
    /// to. It can be taken out, and begin anew with a new journal.
    #[error("{0} can't become a witness, or cease to be one")]
    WitnessKindChange(ReplicaId),
    /// Too much waits to be committed.
    #[error("{size} bytes wait to be committed, and {limit} may")]
    UncommittedLimit {
        /// How many.
        size: usize,
        /// The limit.
        limit: usize,
    },
}
