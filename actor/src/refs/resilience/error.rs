//! [`GuardedError`]: the error of a call through a guarded reference.

use std::fmt;

use greenroom_resilience::Outcome;
use greenroom_resilience::pipeline::{CallError, Rejected};
use greenroom_resilience::retry::GiveUpReason;
use thiserror::Error;

use crate::refs::error::{AskError, SendError};

/// The error of a guarded tell that did not enqueue its message, or of a guarded ask that received
/// no reply.
///
/// The error provides the [`cause`](Self::cause) and the combined [`outcome`](Self::outcome) of all
/// attempts. If the message was never enqueued, for example because a policy rejected the call,
/// [`into_message`](Self::into_message) returns it. The `Reply` in a returned message is no longer
/// connected to a caller. If the retry policy gave up, the error's text says why.
#[derive(Clone)]
pub struct GuardedError<M> {
    cause: GuardedCause,
    outcome: Outcome,
    give_up_reason: Option<GiveUpReason>,
    message: Option<M>,
}

/// The cause of a [`GuardedError`].
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum GuardedCause {
    /// The last attempt of a tell failed with this error.
    #[error(transparent)]
    Tell(SendError<()>),
    /// The last attempt of an ask failed with this error.
    #[error(transparent)]
    Ask(AskError),
    /// A policy rejected the call before an attempt, or timed it out during one.
    #[error(transparent)]
    Rejected(Rejected),
    /// A `try_tell` or `try_send` would have had to wait for a policy, such as a bulkhead or a rate
    /// limiter. Await a tell instead.
    #[error("`try_tell` would have to wait for a pipeline policy; use `tell` to wait")]
    WouldWait,
}

impl<M> GuardedError<M> {
    pub(super) fn new(cause: GuardedCause, outcome: Outcome, message: Option<M>) -> Self {
        Self {
            cause,
            outcome,
            give_up_reason: None,
            message,
        }
    }

    /// Converts the pipeline's error, attaching the unsent `message`, if any.
    pub(super) fn from_call_error<E>(error: CallError<E>, message: Option<M>) -> Self
    where
        E: Into<GuardedCause>,
    {
        let give_up_reason = error.give_up_reason();
        let (outcome, cause) = error.fold(
            |error, outcome| {
                let cause: GuardedCause = error.into();
                // The pipeline reports ignored errors as `Done`, so use the cause's own outcome.
                match outcome {
                    Outcome::Done => (cause.outcome(), cause),
                    outcome => (outcome, cause),
                }
            },
            |rejected, last_error| {
                let rejected = rejected.with_source(last_error.map(Into::<GuardedCause>::into));
                (rejected.outcome(), GuardedCause::Rejected(rejected))
            },
        );

        Self {
            give_up_reason,
            ..Self::new(cause, outcome, message)
        }
    }

    /// Returns the cause of the failure.
    #[must_use]
    pub fn cause(&self) -> &GuardedCause {
        &self.cause
    }

    /// Returns the rejection if a policy rejected the call or timed it out.
    #[must_use]
    pub fn rejected(&self) -> Option<&Rejected> {
        match &self.cause {
            GuardedCause::Rejected(rejected) => Some(rejected),
            _ => None,
        }
    }

    /// Returns the combined outcome of all attempts: *unknown* if any attempt may have been
    /// handled, and *refused* if none was.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.outcome
    }

    /// Returns the message if it was never enqueued. A message that was enqueued but not handled
    /// becomes a dead letter instead.
    pub fn into_message(self) -> Option<M> {
        self.message
    }

    /// Drops the message from the error, so that `?` works even if `M` is not `Sync`.
    #[must_use]
    pub fn without_message(self) -> GuardedError<()> {
        GuardedError {
            give_up_reason: self.give_up_reason,
            ..GuardedError::new(self.cause, self.outcome, None)
        }
    }
}

impl GuardedCause {
    fn outcome(&self) -> Outcome {
        match self {
            Self::Tell(error) => error.outcome(),
            Self::Ask(error) => error.outcome(),
            Self::Rejected(rejected) => rejected.outcome(),
            Self::WouldWait => Outcome::Refused,
        }
    }
}

impl From<SendError<()>> for GuardedCause {
    fn from(error: SendError<()>) -> Self {
        Self::Tell(error)
    }
}

impl From<AskError> for GuardedCause {
    fn from(error: AskError) -> Self {
        Self::Ask(error)
    }
}

impl<M> fmt::Display for GuardedError<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            // A rejection's own message has the reason.
            GuardedCause::Rejected(rejected) => rejected.fmt(f),
            cause => CallError::Inner(cause, self.outcome, self.give_up_reason).fmt(f),
        }
    }
}

impl<M> fmt::Debug for GuardedError<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Omit the message, so that `M: Debug` is not required.
        f.debug_struct("GuardedError")
            .field("cause", &self.cause)
            .field("outcome", &self.outcome)
            .field("give_up_reason", &self.give_up_reason)
            .finish_non_exhaustive()
    }
}

impl<M> std::error::Error for GuardedError<M> {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.cause.source()
    }
}
