//! What can go wrong with a log.

use greenroom::codec::CodecError;
use greenroom::{Failure, SpawnError, TopicError};
use greenroom_protocols_core::raft::{ConfigurationError, RaftOpenError, RequestError};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::journal::JournalError;

/// Why a command was not carried out, or may not have been.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ProposeError {
    /// It may have been carried out, or will be, or not: the leader was lost with it. Whoever can't
    /// bear to do it twice asks for its effect, or gives it a number that the application knows.
    #[error("whether it was done is not known: the leader was lost")]
    Unknown,
    /// Nobody leads, since too few replicas reach each other. Nothing was done.
    #[error("nobody leads the log: too few replicas reach each other")]
    NoLeader,
    /// It is longer than a command may be. Nothing was done.
    #[error("a command of {bytes} bytes is over the limit of {limit}")]
    TooLarge {
        /// How many it has.
        bytes: u64,
        /// The limit.
        limit: u64,
    },
    /// The command cannot be encoded, or the leader cannot decode it. It was not applied.
    #[error("the command was refused: {0}")]
    InvalidCommand(CodecError),
    /// The command was applied, but its answer could not be transferred. Do not repeat it.
    #[error("the command was applied, but its answer is unavailable: {0}")]
    ResponseUnavailable(CodecError),
    /// This replica cannot decode a committed entry or a snapshot. Its journal is intact: restart it
    /// with a release that can. Commands in flight may be applied by other replicas.
    #[error("the replica has halted: {0}")]
    Halted(CodecError),
    /// The members can't be these, or not now. Nothing was done.
    #[error("the members can't change so: {0}")]
    MembershipChange(String),
    /// The replica of this node votes, and knows nothing of the application: ask another one.
    #[error("a witness has nothing to look at")]
    Witness,
    /// More waits to be written than there is room for. Nothing was done; try again later.
    #[error("the log has more to write than it has room for")]
    Overloaded,
    /// The replica has ended, or can't go on with its journal. What was under way may have been
    /// done.
    #[error("the replica of this node has ended")]
    Stopped,
}

impl From<RequestError> for ProposeError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::TooLarge {
                size: bytes,
                limit: most,
            } => Self::TooLarge {
                bytes: u64::from(bytes),
                limit: u64::from(most),
            },
            RequestError::UncommittedLimit { .. } => Self::Overloaded,
            RequestError::NotLeader(_) | RequestError::TransferInProgress(_) => Self::NoLeader,
            RequestError::MembershipChangeInProgress
            | RequestError::LearnerNotCaughtUp(_)
            | RequestError::WitnessKindChange(_) => Self::MembershipChange(error.to_string()),
        }
    }
}

/// Why a replica can't begin.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// Its journal can't be read or written.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The snapshot does not match the state type. The journal is intact.
    #[error(transparent)]
    Snapshot(#[from] CodecError),
    /// What the journal holds is not what this replica of this log has written.
    #[error("the journal is not that of this replica: {0}")]
    JournalMismatch(String),
    /// Something is missing that the replica had written. It can join the others again with an
    /// empty journal.
    #[error("the journal is not whole: {0}")]
    JournalIncomplete(String),
    /// The settings can't work, or the journal is another log's.
    #[error(transparent)]
    Replica(#[from] RaftOpenError),
    /// The members can't keep a log.
    #[error(transparent)]
    InvalidMembership(#[from] ConfigurationError),
    /// It would begin with an even number of voters, of which no more may be missing than of one
    /// less. The first of them by name says so, and the others wait for that one. The log may come
    /// to have so many later, while members change.
    #[error(
        "of {0} voters no more may be missing than of one less: add another one, or make one of \
         them a learner"
    )]
    EvenVoterCount(usize),
    /// Its actor did not start: most likely the node has a replica of this log already.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// Its topic of events can't be had.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The system had a [fatal error](greenroom::System::fail) while the log waited for its members.
    #[error("the system has failed: {0}")]
    SystemFailed(Failure),
    /// The node is none of the members with which the log is to begin.
    #[error("{0} is none of the members that were named")]
    NotAMember(String),
}
