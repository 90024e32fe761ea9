//! Mailbox entries: an unboxed message and its optional attachment.
//!
//! # Design
//!
//! Asks, deadlines, task results, spans and injected faults all use one `Arc<dyn Attachment>`, so
//! the message loop has a single path for them and needs no enum of the kinds that features add.
//! The cost is two words per envelope. An ask's attachment is also its reply slot, so an ask
//! allocates once.

use std::fmt;
use std::sync::Arc;

use greenroom_resilience::Criticality;
use greenroom_resilience::deadline::Deadline;
#[cfg(feature = "remote")]
use tokio::time::Instant;
use tracing::Span;

use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::failure::Failure;
use crate::trace::Cause;

/// A mailbox entry: a message and its optional metadata, such as an ask's reply state.
pub(crate) struct Envelope<M> {
    pub(crate) message: M,
    /// The metadata of an ask, a tell with a deadline or a task result. `None` for a plain tell.
    pub(crate) attachment: Option<Arc<dyn Attachment>>,
}

impl<M> fmt::Debug for Envelope<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Envelope")
    }
}

impl<M> Envelope<M> {
    pub(crate) fn new(message: M) -> Self {
        Self {
            message,
            attachment: None,
        }
    }

    #[cfg(feature = "remote")]
    pub(crate) fn is_for_instance(&self) -> bool {
        self.attachment
            .as_ref()
            .is_some_and(|attachment| attachment.is_for_instance())
    }
}

/// Metadata that accompanies a message and receives callbacks as the message is processed.
///
/// Attachments can be nested. The default method implementations delegate to the inner attachment.
pub(crate) trait Attachment: Send + Sync {
    /// Returns the next layer of the message's metadata, to which the default methods delegate.
    fn inner(&self) -> Option<&dyn Attachment> {
        None
    }

    /// Decides whether the message may be handled. Called just before the handler starts.
    /// `instance` is the number of the actor's current instance, which changes on each restart.
    fn on_start(&self, instance: u32) -> StartDecision {
        self.inner()
            .map_or(StartDecision::Proceed, |inner| inner.on_start(instance))
    }

    /// Called before the message's suspended handler is polled again.
    fn on_resume(&self) {
        if let Some(inner) = self.inner() {
            inner.on_resume();
        }
    }

    /// Returns the message's priority for load shedding.
    fn criticality(&self) -> Criticality {
        self.inner()
            .map_or_else(Criticality::default, |inner| inner.criticality())
    }

    /// Returns the deadline that the handler inherits from the caller. A timeout is not one.
    fn deadline(&self, environment: &Environment) -> Option<Deadline> {
        self.inner().and_then(|inner| inner.deadline(environment))
    }

    /// Returns the time at which the caller of an ask stops waiting. `None` stands for the default
    /// timeout, from now.
    #[cfg(feature = "remote")]
    fn expires_at(&self, environment: &Environment) -> Option<Instant> {
        self.inner().and_then(|inner| inner.expires_at(environment))
    }

    /// Returns the time by which the handler must start, for a message that expects no reply.
    #[cfg(feature = "remote")]
    fn start_deadline(&self) -> Option<Instant> {
        self.inner().and_then(|inner| inner.start_deadline())
    }

    /// Called after a poll of the message's handler, with the result of that poll.
    fn on_poll_end(&self, status: &HandlerStatus) {
        if let Some(inner) = self.inner() {
            inner.on_poll_end(status);
        }
    }

    /// Returns whether the message is an ask.
    fn is_ask(&self) -> bool {
        self.inner().is_some_and(|inner| inner.is_ask())
    }

    /// Returns whether only the current instance of the actor may handle the message.
    #[cfg(feature = "remote")]
    fn is_for_instance(&self) -> bool {
        self.inner().is_some_and(|inner| inner.is_for_instance())
    }

    /// Returns whether the caller is no longer waiting for the result.
    fn is_finished(&self) -> bool {
        self.inner().is_some_and(|inner| inner.is_finished())
    }

    /// Returns the span in which the message was sent, if that was recorded.
    fn cause(&self) -> Option<&Cause> {
        self.inner().and_then(|inner| inner.cause())
    }

    /// Called when the message leaves the mailbox without being handled.
    fn on_refused(&self, reason: RefusalReason) {
        if let Some(inner) = self.inner() {
            inner.on_refused(reason);
        }
    }
}

/// Adds `cause` to the metadata of a message.
pub(crate) fn with_cause(cause: Cause, inner: Option<Arc<dyn Attachment>>) -> Arc<dyn Attachment> {
    Arc::new(Caused { cause, inner })
}

/// Records the current span as the cause of a message, unless it is relayed and already has one.
#[cold]
pub(crate) fn attach_current_span(attachment: &mut Option<Arc<dyn Attachment>>) {
    let span = Span::current();
    if span.is_none() {
        return;
    }

    if attachment.as_deref().and_then(Attachment::cause).is_none() {
        *attachment = Some(with_cause(Cause::Local(span), attachment.take()));
    }
}

struct Caused {
    cause: Cause,
    inner: Option<Arc<dyn Attachment>>,
}

impl Attachment for Caused {
    fn inner(&self) -> Option<&dyn Attachment> {
        self.inner.as_deref()
    }

    fn cause(&self) -> Option<&Cause> {
        Some(&self.cause)
    }
}

/// The decision on whether a dequeued message is passed to the handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartDecision {
    /// Handle the message.
    Proceed,
    /// Skip the message: its deadline has passed, or the caller is no longer waiting.
    Expired,
    /// Skip the message: it is the result of a task of an earlier instance.
    Stale,
    /// Fail the actor instead of handling the message. Used for the test kit's fault injection.
    #[cfg_attr(
        not(feature = "testkit"),
        allow(dead_code, reason = "only the test kit injects faults")
    )]
    InjectFault,
}

/// The result of one poll of a handler. It is reported to the message's metadata (`Attachment`),
/// for example so that an ask fails when its handler does.
#[derive(Debug, Clone)]
pub(crate) enum HandlerStatus {
    /// The handler is suspended and will be polled again.
    Pending,
    /// The handler completed successfully.
    Handled,
    /// The handler failed.
    Failed(Failure),
    /// The handler was canceled before it completed, for example because the actor was killed.
    Killed,
}

/// The reason why a message was not accepted, or was accepted but never handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RefusalReason {
    /// The mailbox is full. `may_wait` is set if the overflow policy lets the sender wait.
    Full { may_wait: bool },
    /// The mailbox is full, and the overflow policy drops new messages.
    Overflow,
    /// The sender's task has exhausted its cooperative budget and must yield, so that it does not
    /// starve other tasks on its thread.
    MustYield,
    /// The actor has stopped, or will stop before it reaches this message.
    Stopped,
    /// A newer message replaced this one.
    Displaced,
    /// The message's deadline passed while it was queued.
    Expired,
    /// The message was dropped by load shedding because it was queued for too long.
    Shed,
    /// The message cannot be processed: a closure of the mailbox configuration or of an adapter
    /// failed on it, it cannot be encoded, or its key does not lead to a sharded actor.
    Unprocessable,
    /// The reference came through another node, and this one cannot connect to the actor's.
    #[cfg(feature = "remote")]
    Unreachable,
}

impl RefusalReason {
    /// Returns the dead-letter reason for a refused message that cannot be returned to its sender.
    pub(crate) fn dead_letter_reason(self) -> DeadLetterReason {
        match self {
            Self::Stopped => DeadLetterReason::Stopped,
            Self::Unprocessable => DeadLetterReason::Lost,
            Self::Full { .. } | Self::Overflow | Self::MustYield => DeadLetterReason::Overflow,
            Self::Displaced => DeadLetterReason::Displaced,
            Self::Expired => DeadLetterReason::Expired,
            Self::Shed => DeadLetterReason::Shed,
            #[cfg(feature = "remote")]
            Self::Unreachable => DeadLetterReason::Unreachable,
        }
    }
}
