//! [`DeadLetter`]: the record of an unhandled message, with its target and reason.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use crate::failure::Failure;
use crate::id::ActorPath;
use crate::sync::Mutex;

/// The reason why a message was not handled, or not handled to completion.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum DeadLetterReason {
    /// The message was still queued when the actor terminated.
    Stopped,
    /// The handler failed while processing the message.
    Failed(Failure),
    /// The handler was cancelled because the actor was killed, was told to restart, or was
    /// restarted after a sibling failed.
    Killed,
    /// The deadline passed, or the caller abandoned its `ask`, before the handler started.
    Expired,
    /// The mailbox was full and its overflow policy drops the newest message.
    Overflow,
    /// A newer message evicted this one: either the mailbox was full and its overflow policy drops
    /// the oldest message, or both messages had the same coalescing key.
    Displaced,
    /// The message was produced by a task or stream of a previous instance of the actor, or
    /// belongs to a timer that a passivation canceled.
    Stale,
    /// The message was neither delivered nor returned to the sender: the function that converts it
    /// panicked, or the actor stopped after the conversion had consumed it.
    Lost,
    /// The message was published to a topic and the subscriber's mailbox was full.
    SubscriberFull,
    /// The message was queued for too long in a mailbox with [load
    /// shedding](crate::MailboxConfig::shed).
    Shed,
    /// The connection to the target's node was lost before the message was sent. The message was
    /// not handled.
    Unreachable,
    /// The target's node was lost after the message was sent. The message may have been handled.
    NodeLost,
}

impl DeadLetterReason {
    pub(super) const COUNT: usize = 12;

    pub(super) fn index(&self) -> usize {
        match self {
            Self::Stopped => 0,
            Self::Failed(_) => 1,
            Self::Killed => 2,
            Self::Expired => 3,
            Self::Overflow => 4,
            Self::Displaced => 5,
            Self::Stale => 6,
            Self::Lost => 7,
            Self::SubscriberFull => 8,
            Self::Shed => 9,
            Self::Unreachable => 10,
            Self::NodeLost => 11,
        }
    }
}

impl fmt::Display for DeadLetterReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopped => f.write_str("actor stopped"),
            Self::Failed(failure) => write!(f, "handler failed: {failure:#}"),
            Self::Killed => f.write_str("handler cancelled by a kill or restart"),
            Self::Expired => f.write_str("message expired before it was handled"),
            Self::Overflow => f.write_str("mailbox full"),
            Self::Displaced => f.write_str("displaced by a newer message"),
            Self::Stale => f.write_str("stale message from a previous actor instance"),
            Self::Lost => f.write_str("message lost during conversion"),
            Self::SubscriberFull => f.write_str("topic subscriber's mailbox full"),
            Self::Shed => f.write_str("shed by an overloaded mailbox"),
            Self::Unreachable => f.write_str("target node unreachable"),
            Self::NodeLost => f.write_str("target node lost after the message was sent"),
        }
    }
}

/// The record of a message that was not handled. Subscribe to these records with
/// [`System::dead_letters`](crate::System::dead_letters).
#[derive(Clone)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The path of the actor that the message was sent to.
    pub target: ActorPath,
    /// The type name of the message.
    pub message_type: &'static str,
    /// The label that [`Actor::describe`](crate::Actor::describe) returns for the message, or the
    /// type name if the message was not accessible.
    pub variant: &'static str,
    /// The reason why the message was not handled.
    pub reason: DeadLetterReason,
    pub(super) message: Arc<Mutex<Option<Box<dyn Any + Send>>>>,
}

impl DeadLetter {
    /// Takes the original message, if it still exists and has type `M`.
    ///
    /// All clones of a dead letter share the message, so only the first successful call receives
    /// it. Returns `None` if a failed handler consumed the message, or if the task of an
    /// [abandoned](crate::StopReason::Abandoned) actor still owns it.
    #[must_use]
    pub fn take_message<M: 'static>(&self) -> Option<M> {
        let mut slot = self.message.lock();
        match slot.take()?.downcast() {
            Ok(message) => Some(*message),
            Err(other) => {
                *slot = Some(other);
                None
            }
        }
    }
}

impl fmt::Debug for DeadLetter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadLetter")
            .field("target", &self.target)
            .field("message_type", &self.message_type)
            .field("variant", &self.variant)
            .field("reason", &self.reason)
            .finish_non_exhaustive()
    }
}
