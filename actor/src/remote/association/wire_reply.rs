//! The wire forms of ask results and stop reasons, and [`PendingReply`].

use std::sync::Arc;

use greenroom_resilience::logging;
use serde::{Deserialize, Serialize};

use super::Association;
use super::codec_scope::{CodecScope, Message};
use crate::failure::Failure;
use crate::refs::AskError;
use crate::refs::reply_slot::ReplySlot;
use crate::signal::StopReason;

/// The wire form of an ask's result. Add new variants at the end.
#[derive(Serialize, Deserialize)]
pub(in crate::remote) enum WireReply<R> {
    Value(R),
    Failed(String),
    Killed,
    NoReply,
    Stopped,
    Displaced,
    Shed,
    Expired,
    Full,
    Unprocessable,
    Unreachable,
    NodeLost,
    /// The message of a panic, and its location.
    Panicked(String, Option<String>),
}

impl<R> WireReply<R> {
    /// The first version of the protocol that has [`Panicked`](Self::Panicked).
    const PANICKED_SINCE: u16 = 2;

    /// Returns the form of `result` for a peer with `version` of the protocol.
    pub(super) fn new(result: Result<R, AskError>, version: u16) -> Self {
        if let Err(AskError::Failed(failure)) = &result
            && let Some(message) = failure.panic_message()
            && version >= Self::PANICKED_SINCE
        {
            return Self::Panicked(truncated(message), failure.location().map(truncated));
        }

        result.into()
    }
}

impl<R> From<Result<R, AskError>> for WireReply<R> {
    fn from(result: Result<R, AskError>) -> Self {
        match result {
            Ok(value) => Self::Value(value),
            Err(AskError::Failed(failure)) => Self::Failed(failure_text(&failure)),
            Err(AskError::Killed) => Self::Killed,
            Err(AskError::Stopped) => Self::Stopped,
            Err(AskError::Displaced) => Self::Displaced,
            Err(AskError::Shed) => Self::Shed,
            Err(AskError::Expired) => Self::Expired,
            Err(AskError::Full) => Self::Full,
            Err(AskError::Unprocessable) => Self::Unprocessable,
            Err(AskError::Unreachable) => Self::Unreachable,
            Err(AskError::NodeLost) => Self::NodeLost,
            Err(_) => Self::NoReply,
        }
    }
}

impl<R> From<WireReply<R>> for Result<R, AskError> {
    fn from(reply: WireReply<R>) -> Self {
        Err(match reply {
            WireReply::Value(value) => return Ok(value),
            WireReply::Failed(failure) => AskError::Failed(Failure::message(failure)),
            WireReply::Killed => AskError::Killed,
            WireReply::NoReply => AskError::NoReply,
            WireReply::Stopped => AskError::Stopped,
            WireReply::Displaced => AskError::Displaced,
            WireReply::Shed => AskError::Shed,
            WireReply::Expired => AskError::Expired,
            WireReply::Full => AskError::Full,
            WireReply::Unprocessable => AskError::Unprocessable,
            WireReply::Unreachable => AskError::Unreachable,
            WireReply::NodeLost => AskError::NodeLost,
            WireReply::Panicked(message, location) => {
                AskError::Failed(Failure::from_remote_panic(message, location))
            }
        })
    }
}

fn failure_text(failure: &Failure) -> String {
    truncated(&format!("{failure:#}"))
}

/// Returns the first 1,000 characters of `text`.
fn truncated(text: &str) -> String {
    text.chars().take(1_000).collect()
}

/// A local ask that awaits a reply from the peer, with its reply type erased.
pub(in crate::remote) trait PendingReply: Send + Sync {
    /// Records that the message that contains the reply has been sent.
    fn mark_sent(&self);

    /// Returns `true` if the caller is still waiting.
    fn is_awaited(&self) -> bool;

    fn complete(&self, association: &Arc<Association>, body: &[u8]);

    fn fail(&self, error: AskError);
}

impl<R: Message> PendingReply for ReplySlot<R> {
    fn mark_sent(&self) {
        self.mark_remote();
    }

    fn is_awaited(&self) -> bool {
        self.is_awaiting_remote()
    }

    fn complete(&self, association: &Arc<Association>, body: &[u8]) {
        let (reply, _) = CodecScope::new(association).decode::<WireReply<R>>(body);
        match reply.map(Result::from) {
            // The caller may have stopped waiting.
            Ok(Ok(value)) => drop(self.send(value)),
            Ok(Err(error)) => Self::fail(self, error),
            Err(error) => {
                logging::error!(%error, "failed to decode a reply from a peer");
                Self::fail(self, AskError::NoReply);
            }
        }
    }

    fn fail(&self, error: AskError) {
        Self::fail(self, error);
    }
}

/// The wire form of a [`StopReason`].
#[derive(Serialize, Deserialize)]
pub(in crate::remote) enum WireStopReason {
    Stopped,
    Finished,
    Killed,
    Failed(String),
    Abandoned,
    NodeLost,
    FinishedWith(String),
}

impl From<StopReason> for WireStopReason {
    fn from(reason: StopReason) -> Self {
        match reason {
            StopReason::Stopped | StopReason::Moved => Self::Stopped,
            StopReason::Finished => Self::Finished,
            StopReason::FinishedWith(reason) => Self::FinishedWith(truncated(&reason)),
            StopReason::Killed => Self::Killed,
            StopReason::Failed(failure) => Self::Failed(failure_text(&failure)),
            StopReason::Abandoned => Self::Abandoned,
            StopReason::NodeLost => Self::NodeLost,
        }
    }
}

impl From<WireStopReason> for StopReason {
    fn from(reason: WireStopReason) -> Self {
        match reason {
            WireStopReason::Stopped => Self::Stopped,
            WireStopReason::Finished => Self::Finished,
            WireStopReason::FinishedWith(reason) => Self::FinishedWith(Arc::new(reason)),
            WireStopReason::Killed => Self::Killed,
            WireStopReason::Failed(failure) => Self::Failed(Failure::message(failure)),
            WireStopReason::Abandoned => Self::Abandoned,
            WireStopReason::NodeLost => Self::NodeLost,
        }
    }
}
