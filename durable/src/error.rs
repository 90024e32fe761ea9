//! [`CommandError`]: why a command has no reply.

use std::time::Duration;

use greenroom::Outcome;
use greenroom::codec::CodecError;
use thiserror::Error;

use crate::wire::Refusal;

/// When to retry after an entity has refused a command. It cannot know when it will have room.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// An error from a command to a durable entity.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CommandError {
    /// The key or the request ID is invalid, or the command cannot be encoded or has over 4 MB. It
    /// was not sent.
    #[error("invalid command: {0}")]
    Invalid(#[source] CodecError),
    /// The entity has handled another command with the same request ID. This one had no effect.
    #[error("the request ID was already used for a command with other arguments")]
    Conflict,
    /// The command could not have finished in time, or there is no room for it or for what it
    /// starts. It had no effect.
    ///
    /// See `docs/capacity.md#overload`.
    #[error("the entity is overloaded: {reason}; retry after {retry_after:.1?}")]
    Overloaded {
        /// Which limit was reached.
        reason: String,
        /// The time to wait before repeating the call.
        retry_after: Duration,
    },
    /// The handler failed or panicked, a change was invalid, or the entity cannot be loaded.
    /// Nothing was stored, but the handler may have had other effects.
    #[error("the command failed: {0}")]
    Failed(String),
    /// The command reached no handler before the timeout, and has no effect.
    #[error("the entity is unavailable: {0}")]
    Unavailable(String),
    /// No reply arrived before the timeout. The command may take effect, now or later. To be able
    /// to repeat it, give it a [request ID](crate::Call::request_id).
    #[error("the outcome of the command is unknown: {0}")]
    Unknown(String),
    /// The command was handled, but this release cannot decode the response.
    #[error("the entity's response is unusable: {0}")]
    Response(#[source] CodecError),
}

impl CommandError {
    /// Returns whether the handler may have had an effect.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Invalid(_) | Self::Conflict | Self::Overloaded { .. } | Self::Unavailable(_) => {
                Outcome::Refused
            }
            Self::Failed(_) | Self::Unknown(_) | Self::Response(_) => Outcome::Unknown,
        }
    }
}

impl From<Refusal> for CommandError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Unavailable(text) => Self::Unavailable(text),
            Refusal::Overloaded(reason) | Refusal::Backlogged(_, reason) => Self::Overloaded {
                reason,
                retry_after: RETRY_AFTER,
            },
            Refusal::Failed(text) | Refusal::Final(_, text) => Self::Failed(text),
            Refusal::Conflict => Self::Conflict,
            Refusal::Outdated(_) => Self::Unavailable(refusal.text().to_owned()),
        }
    }
}
