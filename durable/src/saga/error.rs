//! [`Aborted`] and [`SagaError`]: why a saga has no result, and why a request has failed.

use std::time::Duration;

use greenroom::SpawnError;
use greenroom::codec::CodecError;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The reason why a saga was compensated. None of its steps has a remaining effect.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Aborted {
    /// A step returned [`StepError::Refused`](super::StepError::Refused).
    #[error("step `{step}` was refused: {reason}")]
    Refused {
        /// The name of the step.
        step: String,
        /// The first 500 bytes of the step's reason.
        reason: String,
    },
    /// A step failed [too often](super::StepConfig::max_attempts).
    #[error("step `{step}` failed too often: {error}")]
    Exhausted {
        /// The name of the step.
        step: String,
        /// The first 500 bytes of the last error.
        error: String,
    },
    /// The signal with this name did not arrive in time.
    #[error("signal `{0}` did not arrive in time")]
    TimedOut(String),
    /// The saga's [deadline](super::SagaConfig::deadline) passed.
    #[error("the deadline of the saga passed")]
    Deadline,
    /// The saga was [cancelled](super::Sagas::cancel), or an operator has finished it.
    #[error("the saga was cancelled")]
    Cancelled,
}

/// An error from [`Sagas`](super::Sagas) or a [`Choreography`](super::Choreography).
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SagaError {
    /// There is no saga with this ID, or it is no longer retained.
    ///
    /// See `docs/entities/sagas.md#retention`.
    #[error("there is no saga {0:?}; it has not been started, or is no longer retained")]
    NotFound(String),
    /// A saga with this ID already exists. It has a different input, or one that this release
    /// cannot decode.
    #[error("a saga with this ID already exists with a different input")]
    DuplicateId,
    /// The signal was not accepted, because the wait for it had already timed out.
    #[error("the signal is too late: the saga's wait for it has timed out")]
    SignalTimedOut,
    /// The signal was not accepted, because the saga has finished or is being compensated.
    #[error("the signal is too late: the saga has finished or is being compensated")]
    Finished,
    /// The signal was not accepted, because it had already arrived with another value.
    #[error("the saga has already received this signal with another value")]
    SignalConflict,
    /// The definition has no step, or no signal, with the given name.
    #[error("saga definition `{definition}` has no step `{step}` of the required kind")]
    UnknownStep {
        /// The name of the step.
        step: String,
        /// The name of the saga definition that lacks the step.
        definition: String,
    },
    /// An ID, an input or a signal is too large, or cannot be encoded or decoded. The request had
    /// no effect.
    #[error(transparent)]
    Input(#[from] CodecError),
    /// The saga has completed, but its result was not stored or does not have the expected type.
    #[error("the saga has completed, but its result is unusable: {0}")]
    Result(#[source] CodecError),
    /// The node that hosts this saga cannot resume it. Nothing is lost: it continues once that node
    /// runs a release that can, or another node takes it over. Until then it keeps its signals,
    /// and can be cancelled or force-finished.
    #[error(
        "saga {id:?} is suspended: {reason}; run a release that has its definition on all nodes, \
         see `SagaDefinition::with_previous_version`"
    )]
    Suspended {
        /// The ID of the saga.
        id: String,
        /// The reason why the node cannot resume the saga.
        reason: String,
    },
    /// No node has served the request, for the given reason. It may have taken effect. Repeat it
    /// with the same ID.
    #[error("the sagas are unavailable: {0}")]
    Unavailable(String),
    /// The cluster has more sagas than it can finish, or its disks are nearly full. The request had
    /// no effect.
    ///
    /// See `docs/entities/sagas.md#overload`.
    #[error("the request was refused because of overload; retry after {retry_after:.1?}")]
    Overloaded {
        /// The time to wait before repeating the call.
        retry_after: Duration,
    },
    /// [`force_finish`](super::Sagas::force_finish) would skip the step with this name, or its
    /// compensation, although a restore has taken its entity back to before that.
    #[error(
        "step `{0}` is on an entity, which was restored too and would disagree with this outcome; \
         send the saga's lost signal again to complete it, or cancel it to compensate it"
    )]
    RestoredStep(String),
    /// The definition of a choreography has a step with this name that it cannot run.
    #[error(
        "step `{0}` waits or is on an entity, which a choreography does not support; run the \
         definition as `Sagas`"
    )]
    NeedsOrchestrator(String),
    /// An actor could not be spawned.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// This node has stopped. Repeat the request with the same ID on another node, or after a
    /// restart.
    #[error("the node has stopped; retry elsewhere or after a restart")]
    Stopped,
}
