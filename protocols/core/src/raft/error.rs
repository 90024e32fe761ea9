//! Errors for refused client requests.

use thiserror::Error;

use super::id::ReplicaId;

/// The reason why a replica refused a proposal, read or membership change.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
pub enum RequestError {
    /// This replica is not the leader. Contains the current leader, if known.
    #[error("this replica is not the leader")]
    NotLeader(Option<ReplicaId>),
    /// The command exceeds `max_command_size`.
    #[error("command of {size} bytes exceeds `max_command_size` ({limit} bytes)")]
    TooLarge {
        /// The size of the command, in bytes.
        size: u32,
        /// The value of `max_command_size`, in bytes.
        limit: u32,
    },
    /// Leadership is being transferred to the given replica.
    #[error("leadership transfer to replica {0} is in progress")]
    TransferInProgress(ReplicaId),
    /// An earlier membership change, or the leader's first entry, is not yet committed.
    #[error("an earlier membership change may still be uncommitted: retry later")]
    MembershipChangeInProgress,
    /// The replica cannot become a voter until it has caught up. Add it as a learner first (thesis,
    /// 4.2.1).
    #[error("cannot make replica {0} a voter: it has not caught up with the leader's log")]
    LearnerNotCaughtUp(ReplicaId),
    /// The proposal would bring the uncommitted entries above `max_uncommitted_size`.
    #[error("proposal rejected: {size} bytes are uncommitted, `max_uncommitted_size` is {limit}")]
    UncommittedLimit {
        /// The current size of the uncommitted proposals, in bytes.
        size: usize,
        /// The value of `max_uncommitted_size`, in bytes.
        limit: usize,
    },
}
