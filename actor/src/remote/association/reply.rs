//! [`Answer`]: how an ask ended, as it is written; [`PendingReply`]: who waits for one.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Association;
use super::scope::{CodecScope, Message};
use crate::failure::Failure;
use crate::refs::AskError;
use crate::refs::reply_slot::ReplySlot;
use crate::signal::StopReason;

/// How an ask ended. New cases come at the end.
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
    Policy,
    Unreachable,
    NodeLost,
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
            Err(AskError::Unprocessable) => Self::Policy,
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
            WireReply::Policy => AskError::Unprocessable,
            WireReply::Unreachable => AskError::Unreachable,
            WireReply::NodeLost => AskError::NodeLost,
        })
    }
}

/// What a failure says, as far as it is read by people.
fn failure_text(failure: &Failure) -> String {
    failure.to_string().chars().take(1_000).collect()
}

/// Waits in this node for an answer from another one.
pub(in crate::remote) trait PendingReply: Send + Sync {
    /// The reply has left with its message.
    fn mark_sent(&self);

    /// Whether somebody still waits for it.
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
            // Nobody may wait for it any more.
            Ok(Ok(value)) => drop(self.send(value)),
            Ok(Err(error)) => Self::fail(self, error),
            Err(error) => {
                tracing::error!(%error, "an answer from another node can't be read");
                Self::fail(self, AskError::NoReply);
            }
        }
    }

    fn fail(&self, error: AskError) {
        Self::fail(self, error);
    }
}

/// Why an actor ended, as it is written.
#[derive(Serialize, Deserialize)]
pub(in crate::remote) enum WireStopReason {
    Stopped,
    Finished,
    Killed,
    Failed(String),
    Abandoned,
    NodeLost,
}

impl From<StopReason> for WireStopReason {
    fn from(reason: StopReason) -> Self {
        match reason {
            StopReason::Stopped => Self::Stopped,
            StopReason::Finished => Self::Finished,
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
            WireStopReason::Killed => Self::Killed,
            WireStopReason::Failed(failure) => Self::Failed(Failure::message(failure)),
            WireStopReason::Abandoned => Self::Abandoned,
            WireStopReason::NodeLost => Self::NodeLost,
        }
    }
}
