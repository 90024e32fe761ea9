//! [`TransactionError`].

use greenroom::codec::CodecError;
use greenroom_protocols_core::ConfigError;
use greenroom_protocols_core::two_phase::{CommitError, NoVoteReason};
use thiserror::Error;

use super::discovery::EndpointName;
use super::request_table::MAX_REQUESTS;

/// An error returned by [`Transaction::commit`](super::Transaction::commit).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// A participant voted no. The transaction was aborted.
    #[error("transaction aborted: participant {participant} voted no: {reason}")]
    Refused {
        /// The name of the participant.
        participant: String,
        /// The reason the participant voted no.
        reason: NoVoteReason,
    },
    /// This participant did not vote within `prepare_timeout`, or was not running. The transaction
    /// was aborted.
    #[error("transaction aborted: timed out waiting for the vote of {0}")]
    PrepareTimeout(String),
    /// The coordinator has too many transactions in flight. The transaction was not started.
    #[error("transaction not started: the coordinator is overloaded")]
    Overloaded,
    /// The coordinator has stopped or is stopping. The transaction was not started, or was aborted.
    #[error("transaction not committed: the coordinator has stopped")]
    CoordinatorStopped,
    /// The coordinator was lost, or the sole participant did not respond. The transaction commits
    /// at all participants or at none, but the outcome is unknown.
    #[error("transaction outcome unknown: no response from the coordinator or sole participant")]
    Unknown,
    /// An operation cannot be encoded and decoded again, or those for one participant have over
    /// 4 MB. The transaction was not started.
    #[error("transaction not started: invalid operation: {0}")]
    Encode(#[from] CodecError),
    /// A participant name or the request ID is invalid. The transaction was not started.
    #[error(transparent)]
    InvalidName(#[from] ConfigError),
    /// The request ID belongs to a transaction with other operations. This one was not started.
    #[error("transaction not started: its request ID was used for other operations")]
    Conflict,
    /// An earlier attempt with this request ID was abandoned, and a
    /// [lookup](super::Coordinator::status) has reported it as aborted.
    #[error("transaction aborted: an earlier attempt was abandoned; use a new request ID")]
    Aborted,
    /// The transaction with this request ID was undecided in a backup that has been restored, and
    /// may have committed afterward. This attempt was not started.
    #[error(
        "transaction in doubt: it may have committed before a restore; check its participants, \
         and use a new request ID to run it again"
    )]
    InDoubt,
    /// The cluster remembers as many request IDs as it can. The transaction was not started.
    #[error(
        "transaction not started: the cluster remembers {MAX_REQUESTS} request IDs already; lower \
         `TwoPhaseConfig::request_retention`"
    )]
    TooManyRequestIds,
}

impl From<CommitError<EndpointName>> for TransactionError {
    fn from(error: CommitError<EndpointName>) -> Self {
        match error {
            CommitError::Refused(participant, reason) => Self::Refused {
                participant: participant.to_string(),
                reason,
            },
            CommitError::Overloaded => Self::Overloaded,
            CommitError::Unknown(_) => Self::Unknown,
            CommitError::PrepareTimeout(participant) => {
                Self::PrepareTimeout(participant.to_string())
            }
            CommitError::Stopped => Self::CoordinatorStopped,
            CommitError::ConditionFailed => Self::Aborted,
        }
    }
}
