//! The errors of a replicated log.

use greenroom::codec::CodecError;
use greenroom::{Failure, SpawnError, TopicError};
use greenroom_protocols_core::raft::{ConfigurationError, RaftOpenError, RequestError};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::journal::JournalError;

/// An error from proposing a command, reading, or changing the membership of a replicated log. Each
/// variant states whether the request may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ProposeError {
    /// The leader was lost while the command was in flight, so it may or may not be applied, now or
    /// later. Before retrying a command that is not idempotent, check for its effect, or
    /// deduplicate it with [`Sessions`](super::Sessions). A read never returns this error.
    #[error("proposal outcome unknown: lost the leader before it responded")]
    Unknown,
    /// No leader served the request: none is elected, it is unreachable from this replica, or it is
    /// transferring leadership. For an [external](super::external) log, its store is unavailable.
    /// A new log has no leader until all voters have opened it. A read also fails this way if it
    /// times out while this replica catches up. The request had no effect, and is safe to retry.
    #[error(
        "no leader is available, or this replica has not caught up with it; check that a quorum \
         of replicas, or the log's external store, is reachable and retry"
    )]
    NoLeader,
    /// The encoded command exceeds the size limit. It was not applied.
    #[error("command of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The size of the encoded command in bytes.
        bytes: u64,
        /// The maximum allowed size of an encoded command, in bytes.
        limit: u64,
    },
    /// The command cannot be encoded, or the leader cannot decode it. It was not applied.
    #[error("the replicated log rejected the command: {0}")]
    InvalidCommand(#[source] CodecError),
    /// The command was applied, but its response could not be encoded or decoded. Do not retry it.
    #[error("the command was applied, but its response is unavailable: {0}")]
    ResponseUnavailable(#[source] CodecError),
    /// This replica cannot decode a committed entry or a snapshot, or a command has panicked. Its
    /// journal is intact: restart it with a release that can handle the entry. Commands in flight
    /// may be applied by other replicas.
    #[error("the replica has halted: {0}")]
    Halted(#[source] CodecError),
    /// The requested membership is invalid, or cannot be adopted yet. The membership is unchanged.
    #[error("membership change rejected: {0}")]
    MembershipChange(String),
    /// Too many requests are queued or uncommitted, or wait while the replica takes a snapshot or
    /// rebuilds its state. The request had no effect; retry later.
    #[error("the replicated log is overloaded: too many pending requests; retry later")]
    Overloaded,
    /// The local replica has stopped, for example because its journal failed. Requests in flight
    /// may have taken effect.
    #[error("the local replica has stopped")]
    Stopped,
    /// The query of a read panicked. The read had no effect, and the replica keeps running.
    #[error("read failed: its query panicked")]
    QueryPanicked,
    /// The caller's [deadline](greenroom_resilience::Deadline) passed before the replica took the
    /// request. It had no effect.
    #[error("the caller's deadline passed before the replicated log took the request")]
    DeadlineExceeded,
    /// The log has its [maximum number](super::SessionRequest::SetLimit) of client sessions, and
    /// none is known to be idle. The request had no effect; retry later.
    #[error(
        "cannot open a client session: all {limit} sessions of the log are in use; reuse or close \
         sessions, or raise the limit with `SessionRequest::SetLimit`"
    )]
    TooManySessions {
        /// The maximum number of sessions.
        limit: u64,
    },
    /// A file of the local replica is damaged. The text names it. The read had no effect; read from
    /// another replica, or retry once this one is repaired.
    ///
    /// See `docs/cluster/logs.md#damaged-files`.
    #[error("{0}")]
    Damaged(String),
}

impl ProposeError {
    /// Returns whether repeating an idempotent request can succeed once the log has recovered.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(self, Self::Unknown | Self::NoLeader | Self::Overloaded)
    }
}

impl From<RequestError> for ProposeError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::TooLarge { size, limit } => Self::TooLarge {
                bytes: u64::from(size),
                limit: u64::from(limit),
            },
            RequestError::UncommittedLimit { .. } => Self::Overloaded,
            RequestError::NotLeader(_) | RequestError::TransferInProgress(_) => Self::NoLeader,
            RequestError::MembershipChangeInProgress | RequestError::LearnerNotCaughtUp(_) => {
                Self::MembershipChange(error.to_string())
            }
        }
    }
}

/// An error from starting a replica.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The journal cannot be claimed, read or written.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The snapshot does not match the state type, or the state cannot open its files.
    /// The journal is unchanged.
    #[error(transparent)]
    Snapshot(#[from] CodecError),
    /// The journal was written by another replica or for another log.
    #[error("the journal does not belong to this replica: {reason}")]
    JournalMismatch {
        /// The reason why the journal's contents do not belong to the replica being started.
        reason: String,
        /// The decoding error, if a record could not be decoded.
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
    /// Records or files that the replica had persisted are missing or damaged. If the other voters
    /// are a majority, it can rejoin the log with an empty journal. Otherwise, restore a backup.
    #[error("the replica's journal is incomplete: {0}")]
    JournalIncomplete(String),
    /// The Raft configuration is invalid, or the journal belongs to another Raft group.
    #[error(transparent)]
    Replica(#[from] RaftOpenError),
    /// The initial members are not a valid Raft configuration.
    #[error(transparent)]
    InvalidMembership(#[from] ConfigurationError),
    /// A new log would have an even number of voters, which tolerates no more failures than one
    /// voter fewer. Only the voting member with the lowest name returns this error; the others keep
    /// waiting for it. Later membership changes may result in an even number.
    #[error("the initial voter count must be odd, got {0}: add a voter or make one a learner")]
    EvenVoterCount(usize),
    /// The log [must exist](super::ReplicatedLogBuilder::must_exist), but the journals of all
    /// initial members are empty. No log was created.
    #[error("no initial member has the log: start one of them with the journal that has it")]
    NotFound,
    /// The replica's actor did not start, most likely because this node already runs a replica of
    /// the log.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The topic for the replica's events could not be created.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The system had a [fatal error](greenroom::System::fail) while the log waited for its initial
    /// members.
    #[error("cannot start the replica because the actor system has failed: {0}")]
    SystemFailed(#[source] Failure),
    /// The local node is not in the list of initial members.
    #[error("node {0} is not an initial member of the log; add it with `initial_member`")]
    NotAMember(String),
}

impl StartError {
    pub(super) fn journal_mismatch(reason: String) -> Self {
        Self::JournalMismatch {
            reason,
            source: None,
        }
    }

    pub(super) fn undecodable_record(error: CodecError) -> Self {
        Self::JournalMismatch {
            reason: error.to_string(),
            source: Some(error.into()),
        }
    }
}
