//! The errors of `tell`, `try_tell` and `ask`.

use std::fmt;
use std::sync::Arc;

use greenroom_resilience::Outcome;
use thiserror::Error;

use super::delivery_traits::Undelivered;
use crate::failure::Failure;
use crate::id::ActorPath;
use crate::mailbox::{RefusalReason, Refused};

/// The error returned by a `tell` that did not enqueue its message.
///
/// Every variant has the outcome *refused*: the message was not handled and never will be, so it is
/// safe to send again. Every variant except [`Lost`](Self::Lost) contains the message.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SendError<M> {
    /// The mailbox stayed full until the timeout, or a reference that follows its actor found none
    /// in time. Reduce the send rate, or send to another actor.
    Timeout(M),
    /// The mailbox is full, and its overflow policy refuses messages instead of making senders
    /// wait.
    Full(M),
    /// A handler sent to its own actor's full mailbox, so waiting would deadlock. Increase the
    /// mailbox capacity, or send from a task (`ctx.spawn_task`).
    SelfFull(M),
    /// The actor has stopped or is stopping. Look it up again, or give up.
    Stopped(M),
    /// The message could not be processed for delivery: a closure in the mailbox configuration
    /// panicked, or the message is local or too large for another node. The cause is logged.
    Unprocessable(M),
    /// The timeout is zero. Use `try_tell` to send without waiting.
    ZeroTimeout(M),
    /// An adapter consumed the message without enqueuing it: the conversion panicked, or the actor
    /// stopped after the conversion. The message is counted as a dead letter.
    Lost,
}

impl<M> SendError<M> {
    /// Returns the unsent message, or `None` if it was [`Lost`](Self::Lost).
    pub fn into_message(self) -> Option<M> {
        match self {
            Self::Timeout(message)
            | Self::Full(message)
            | Self::SelfFull(message)
            | Self::Stopped(message)
            | Self::Unprocessable(message)
            | Self::ZeroTimeout(message) => Some(message),
            Self::Lost => None,
        }
    }

    /// Returns the outcome of the send, which is always [`Outcome::Refused`].
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        Outcome::Refused
    }

    /// Drops the message from the error, so that `?` works even if `M` is not `Sync`.
    #[must_use]
    pub fn without_message(self) -> SendError<()> {
        let (error, _message) = self.into_parts();
        error
    }

    /// Creates the error for a `message` that was refused for `reason`.
    pub(super) fn from_refusal(message: M, reason: RefusalReason) -> Self {
        match reason {
            RefusalReason::Stopped => Self::Stopped(message),
            #[cfg(feature = "remote")]
            RefusalReason::Unreachable => Self::Stopped(message),
            RefusalReason::Unprocessable => Self::Unprocessable(message),
            RefusalReason::Full { .. }
            | RefusalReason::Overflow
            | RefusalReason::MustYield
            | RefusalReason::Displaced
            | RefusalReason::Shed
            | RefusalReason::Expired => Self::Full(message),
        }
    }

    /// Splits the error from its message.
    pub(super) fn into_parts(self) -> (SendError<()>, Option<M>) {
        match self {
            Self::Timeout(message) => (SendError::Timeout(()), Some(message)),
            Self::Full(message) => (SendError::Full(()), Some(message)),
            Self::SelfFull(message) => (SendError::SelfFull(()), Some(message)),
            Self::Stopped(message) => (SendError::Stopped(()), Some(message)),
            Self::Unprocessable(message) => (SendError::Unprocessable(()), Some(message)),
            Self::ZeroTimeout(message) => (SendError::ZeroTimeout(()), Some(message)),
            Self::Lost => (SendError::Lost, None),
        }
    }

    fn as_str(&self) -> &'static str {
        match self {
            Self::Timeout(_) => "timed out waiting for mailbox capacity",
            Self::Full(_) => "the mailbox is full",
            Self::SelfFull(_) => "an actor cannot send to its own full mailbox without deadlocking",
            Self::Stopped(_) => "the actor has stopped, or its node is gone",
            Self::Unprocessable(_) => "the message could not be processed; see the log",
            Self::ZeroTimeout(_) => "the send timeout is zero; use `try_tell` to avoid waiting",
            Self::Lost => "the message was lost during conversion by an adapter",
        }
    }
}

/// The error returned by a `try_tell` or `try_send` that did not enqueue its message. The outcome
/// is always *refused*.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TrySendError<M> {
    /// The mailbox is full. Use `tell` to wait for capacity.
    Full(M),
    /// The actor has stopped or is stopping.
    Stopped(M),
    /// The message could not be processed for delivery: a closure in the mailbox configuration
    /// panicked, or the message is local or too large for another node. The cause is logged.
    Unprocessable(M),
    /// An adapter consumed the message without enqueuing it.
    Lost,
}

impl<M> TrySendError<M> {
    /// Returns the unsent message, or `None` if it was [`Lost`](Self::Lost).
    pub fn into_message(self) -> Option<M> {
        match self {
            Self::Full(message) | Self::Stopped(message) | Self::Unprocessable(message) => {
                Some(message)
            }
            Self::Lost => None,
        }
    }

    /// Returns the outcome of the send, which is always [`Outcome::Refused`].
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        Outcome::Refused
    }

    /// Drops the message from the error, so that `?` works even if `M` is not `Sync`.
    #[must_use]
    pub fn without_message(self) -> TrySendError<()> {
        match self {
            Self::Full(_) => TrySendError::Full(()),
            Self::Stopped(_) => TrySendError::Stopped(()),
            Self::Unprocessable(_) => TrySendError::Unprocessable(()),
            Self::Lost => TrySendError::Lost,
        }
    }

    fn as_str(&self) -> &'static str {
        match self {
            Self::Full(_) => "the mailbox is full",
            Self::Stopped(_) => "the actor has stopped, or its node is gone",
            Self::Unprocessable(_) => "the message could not be processed; see the log",
            Self::Lost => "the message was lost during conversion by an adapter",
        }
    }
}

impl<M> From<Undelivered<M>> for SendError<M> {
    fn from(undelivered: Undelivered<M>) -> Self {
        match undelivered {
            Undelivered::Lost(_) => Self::Lost,
            Undelivered::Refused(Refused { envelope, reason }) => {
                Self::from_refusal(envelope.message, reason)
            }
        }
    }
}

impl<M> From<Undelivered<M>> for TrySendError<M> {
    fn from(undelivered: Undelivered<M>) -> Self {
        match SendError::from(undelivered) {
            SendError::Stopped(message) => Self::Stopped(message),
            SendError::Unprocessable(message) => Self::Unprocessable(message),
            SendError::Lost => Self::Lost,
            SendError::Full(message)
            | SendError::SelfFull(message)
            | SendError::Timeout(message)
            | SendError::ZeroTimeout(message) => Self::Full(message),
        }
    }
}

/// Implements `Display`, `Debug` and `Error` without printing the message, so that `M: Debug` is
/// not required.
macro_rules! impl_error_traits {
    ($name:ident) => {
        impl<M> fmt::Display for $name<M> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl<M> fmt::Debug for $name<M> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self.as_str())
            }
        }

        impl<M> std::error::Error for $name<M> {}
    };
}

impl_error_traits!(SendError);
impl_error_traits!(TrySendError);

/// The error returned by an `ask` that received no reply. [`outcome`](Self::outcome) reports
/// whether the message may have been handled.
///
/// With the feature `remote`, it is serializable, so it can be part of a message or a reply.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum AskError {
    /// Refused: the mailbox was full and no capacity became available in time.
    #[error("the mailbox is full")]
    Full,
    /// Refused: a handler sent an ask to its own actor's full mailbox.
    #[error("an actor cannot send to its own full mailbox without deadlocking")]
    SelfFull,
    /// Refused: the handlers of these local actors awaited each other's asks. The first actor is
    /// the caller, each asked the next, and the last asked the first. Replace one of the asks with
    /// a tell, or run it with [`Context::pipe_ask`](crate::Context::pipe_ask).
    // A pointer to a slice would enlarge the result of every ask.
    #[error("the ask would deadlock, because actors wait for each other: {}", describe_cycle(.0))]
    Cycle(Arc<Vec<ActorPath>>),
    /// Refused: the actor had stopped, or stopped before it reached the message. Or its node had
    /// left or was lost, which ends all references to it.
    #[error("the actor has stopped, or its node is gone")]
    Stopped,
    /// Refused: the connection to the actor's node was lost before the message was sent, or a
    /// reference that follows its actor found none in time.
    #[error("the actor's node is unreachable")]
    Unreachable,
    /// Refused: a newer message displaced this one from the mailbox.
    #[error("the message was displaced from the mailbox by a newer one")]
    Displaced,
    /// Refused: the message was queued too long in an overloaded mailbox with [load
    /// shedding](crate::MailboxConfig::shed). Reduce the request rate, or back off before retrying.
    #[error("the message was shed by an overloaded mailbox")]
    Shed,
    /// Refused: the timeout or the task's deadline expired before the handler started. The message
    /// will not be handled.
    #[error("the ask timed out before the handler started")]
    Expired,
    /// Refused: the message could not be processed for delivery. For example, a closure panicked,
    /// or the message is local or too large for another node. The cause is logged.
    #[error("the message could not be processed; see the log of the sending or receiving node")]
    Unprocessable,
    /// Refused: the timeout is zero.
    #[error("the ask timeout must be greater than zero")]
    ZeroTimeout,
    /// Unknown: the timeout expired after the handler had started, or after the message was sent to
    /// another node, where it may still have been waiting.
    #[error("the ask timed out, and its handler may have run")]
    Timeout,
    /// Unknown: the `Reply` was dropped without sending a value. Or the value did not get here from
    /// another node, for example because it is too large. That cause is logged.
    #[error("the `Reply` was dropped without a value, or the value could not be delivered")]
    NoReply,
    /// Unknown: the handler failed while handling the message.
    #[error("the handler failed: {0}")]
    Failed(#[source] Failure),
    /// Unknown: the handler was canceled, because the actor was killed, was told to restart, or was
    /// restarted after a sibling failed.
    #[error("the handler was canceled because the actor was killed or restarted")]
    Killed,
    /// Unknown: the actor's node was lost after the message was sent.
    #[error("the actor's node was lost after the message was sent")]
    NodeLost,
}

impl AskError {
    /// Returns whether the message may have been handled.
    ///
    /// [`Outcome::Refused`] means that it was not handled, so a retry is safe. [`Outcome::Unknown`]
    /// means that it may have been, so retry only if the message is idempotent.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Full
            | Self::SelfFull
            | Self::Cycle(_)
            | Self::Stopped
            | Self::Unreachable
            | Self::Displaced
            | Self::Shed
            | Self::Expired
            | Self::Unprocessable
            | Self::ZeroTimeout => Outcome::Refused,
            Self::Timeout | Self::NoReply | Self::Failed(_) | Self::Killed | Self::NodeLost => {
                Outcome::Unknown
            }
        }
    }
}

fn describe_cycle(actors: &[ActorPath]) -> String {
    let closed = actors.iter().chain(actors.first());
    let paths: Vec<_> = closed.map(ActorPath::as_str).collect();
    paths.join(" -> ")
}

impl From<RefusalReason> for AskError {
    fn from(reason: RefusalReason) -> Self {
        match reason {
            RefusalReason::Full { .. } | RefusalReason::Overflow | RefusalReason::MustYield => {
                Self::Full
            }
            RefusalReason::Stopped => Self::Stopped,
            #[cfg(feature = "remote")]
            RefusalReason::Unreachable => Self::Unreachable,
            RefusalReason::Displaced => Self::Displaced,
            RefusalReason::Expired => Self::Expired,
            RefusalReason::Shed => Self::Shed,
            RefusalReason::Unprocessable => Self::Unprocessable,
        }
    }
}

impl<M> From<Undelivered<M>> for AskError {
    fn from(undelivered: Undelivered<M>) -> Self {
        match undelivered {
            Undelivered::Lost(reason) | Undelivered::Refused(Refused { reason, .. }) => {
                reason.into()
            }
        }
    }
}
