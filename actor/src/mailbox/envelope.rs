//! What lies in a mailbox: the message, unboxed, and what rare messages carry beside it.

use std::fmt;
use std::sync::Arc;

use greenroom_resilience::Criticality;
use greenroom_resilience::deadline::Deadline;
#[cfg(feature = "remote")]
use tokio::time::Instant;
use tracing::Span;

#[cfg(feature = "remote")]
use super::trace::TraceParent;
use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::failure::Failure;

/// A message on its way to a handler.
pub(crate) struct Envelope<M> {
    pub(crate) message: M,
    /// Asks, tells with a deadline and piped results have one; a plain tell has none.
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
}

/// What travels beside a message and is told what becomes of it.
///
/// One can be put around another: what it does not do itself, it leaves to the inner one.
pub(crate) trait Attachment: Send + Sync {
    /// The one that this was put around.
    fn inner(&self) -> Option<&dyn Attachment> {
        None
    }

    /// The message is about to be handed to its handler, in the actor's `instance`-th life.
    fn on_start(&self, instance: u32) -> StartDecision {
        self.inner()
            .map_or(StartDecision::Proceed, |inner| inner.on_start(instance))
    }

    /// Another poll of the handler begins.
    fn on_resume(&self, environment: &Environment) {
        if let Some(inner) = self.inner() {
            inner.on_resume(environment);
        }
    }

    /// How much it matters that the message is handled, when not all can be.
    fn criticality(&self) -> Criticality {
        self.inner()
            .map_or_else(Criticality::default, |inner| inner.criticality())
    }

    /// Until when somebody waits for what the handler does.
    fn deadline(&self, environment: &Environment) -> Option<Deadline> {
        self.inner().and_then(|inner| inner.deadline(environment))
    }

    /// When its handler has to have begun with it, unless somebody waits for the answer.
    #[cfg(feature = "remote")]
    fn start_deadline(&self) -> Option<Instant> {
        self.inner().and_then(|inner| inner.start_deadline())
    }

    /// A poll of the handler has ended so.
    fn on_poll_end(&self, status: &HandlerStatus) {
        if let Some(inner) = self.inner() {
            inner.on_poll_end(status);
        }
    }

    /// Whether nobody waits any more for what a handler does with the message.
    fn is_finished(&self) -> bool {
        self.inner().is_some_and(|inner| inner.is_finished())
    }

    /// Lets the span of the message, where its actor traces them, follow from the one in which it
    /// was sent.
    fn link_span(&self, span: &Span) {
        if let Some(inner) = self.inner() {
            inner.link_span(span);
        }
    }

    /// The span of another node in which it was sent.
    #[cfg(feature = "remote")]
    fn trace_parent(&self) -> Option<TraceParent> {
        self.inner().and_then(|inner| inner.trace_parent())
    }

    /// The message left the mailbox without being handled.
    fn on_refused(&self, reason: RefusalReason) {
        if let Some(inner) = self.inner() {
            inner.on_refused(reason);
        }
    }
}

/// Whether a handler may begin with a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartDecision {
    /// It may.
    Proceed,
    /// Its deadline has passed, or nobody waits for its answer any more.
    Expired,
    /// It is the result of a task of an earlier instance.
    Stale,
    /// The test kit wants this message to fail.
    #[cfg_attr(
        not(feature = "testkit"),
        allow(dead_code, reason = "only the test kit injects faults")
    )]
    InjectFault,
}

/// How a poll of a handler ended, for the asker of the message in hand.
#[derive(Debug, Clone)]
pub(crate) enum HandlerStatus {
    /// The handler goes on later.
    Pending,
    /// The handler ended well.
    Handled,
    /// The handler failed.
    Failed(Failure),
    /// The handler was dropped.
    Killed,
}

/// Why a message was not taken, or taken and never handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RefusalReason {
    /// No room; whether waiting for room makes sense is the policy's to say.
    Full { may_wait: bool },
    /// No room, and the policy drops newcomers.
    Overflow,
    /// This sender has done so much without waiting that it has to yield first: others of its
    /// thread would starve.
    MustYield,
    /// The actor has stopped, or will before it would come to this message.
    Stopped,
    /// A newer message took its place.
    Displaced,
    /// It waited in the mailbox beyond its deadline.
    Expired,
    /// It waited too long in a mailbox that sheds.
    Shed,
    /// A closure of the mailbox's policy, or of an adapter, panicked over it.
    ClosurePanicked,
}

impl RefusalReason {
    /// As what a message counts that was refused when nobody was left to take it back.
    pub(crate) fn dead_letter_reason(self) -> DeadLetterReason {
        match self {
            Self::Stopped => DeadLetterReason::Stopped,
            Self::ClosurePanicked => DeadLetterReason::Lost,
            Self::Full { .. } | Self::Overflow | Self::MustYield => DeadLetterReason::Overflow,
            Self::Displaced => DeadLetterReason::Displaced,
            Self::Expired => DeadLetterReason::Expired,
            Self::Shed => DeadLetterReason::Shed,
        }
    }
}
