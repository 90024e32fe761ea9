//! [`GuardedTell`]: the future of a tell that runs through a resilience pipeline.

use std::fmt;
use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use greenroom_resilience::pipeline::{CallFuture, CallOptions, Unclassified};
use greenroom_resilience::{Criticality, Outcome};
use pin_project::pin_project;

use super::attempts::{MakeTell, OutcomeClassifier, TellAttempt};
use super::error::{GuardedCause, GuardedError};
use super::guarded_ref::GuardedRef;
use super::lazy_call::{CallParts, LazyCall};
use crate::refs::error::SendError;

/// The future returned by [`GuardedRef::tell`].
///
/// Resolves once the message is enqueued, or fails with a [`GuardedError`].
///
/// # Panics
///
/// Panics if polled after completion.
///
/// # Cancel safety
///
/// If the future is dropped before it completes, the message is not enqueued and all pipeline
/// permits are released.
#[must_use = "a tell does nothing unless awaited"]
#[pin_project]
pub struct GuardedTell<'a, M: Send + 'static> {
    guarded: &'a GuardedRef<M>,
    #[pin]
    call: LazyCall<
        'a,
        MakeTell<'a, M>,
        OutcomeClassifier<Unclassified>,
        TellAttempt<'a, M>,
        SendError<()>,
    >,
}

impl<'a, M: Send + 'static> GuardedTell<'a, M> {
    pub(super) fn new(guarded: &'a GuardedRef<M>, message: M) -> Self {
        let attempts = MakeTell::new(guarded, message);
        let classifier = OutcomeClassifier(Unclassified);
        let call = LazyCall::new(guarded.pipeline(), attempts, classifier);
        Self { guarded, call }
    }

    /// Sets how long each attempt waits for mailbox capacity. Default: the system's [default
    /// timeout](crate::SystemBuilder::default_timeout).
    pub fn timeout(self, timeout: Duration) -> Self {
        self.configure(|attempts| attempts.timeout = Some(timeout))
    }

    /// Discards the message if its handler has not started within `deadline` after it was enqueued.
    ///
    /// The pipeline's timeouts do not have this effect. They only limit the wait for capacity, and
    /// an enqueued message is still handled.
    pub fn deadline(self, deadline: Duration) -> Self {
        self.configure(|attempts| attempts.deadline = Some(deadline))
    }

    /// Sets the message's criticality, which a mailbox uses for [load
    /// shedding](crate::MailboxConfig::shed). Default: critical.
    pub fn criticality(self, criticality: Criticality) -> Self {
        self.configure(|attempts| attempts.criticality = criticality)
    }

    /// Sets the pipeline options for this call, such as its priority and cost.
    pub fn options(mut self, options: CallOptions) -> Self {
        self.call = self.call.map_parts(|parts| CallParts { options, ..parts });
        self
    }

    /// Runs the tell without waiting for a policy or for mailbox capacity, like
    /// [`GuardedRef::try_tell`]. Call it instead of awaiting the tell, from sync or async code.
    ///
    /// # Errors
    ///
    /// Returns a [`GuardedError`], which contains the message, if a policy rejects the call or
    /// would make it wait, the mailbox is full, or the actor has stopped.
    pub fn try_send(self) -> Result<(), GuardedError<M>> {
        let parts = self.call.into_parts();
        let mut call = pin!(CallFuture::new(
            self.guarded.pipeline(),
            parts.options,
            parts.classify,
            parts.attempts.without_waiting(),
        ));

        let Some(result) = call.as_mut().try_now() else {
            let attempts = call.attempt_factory();
            let cause = match attempts.last_error.take() {
                Some(error) => GuardedCause::Tell(error),
                None => GuardedCause::WouldWait,
            };
            let message = attempts.take_message();
            return Err(GuardedError::new(cause, Outcome::Refused, message));
        };

        result.map_err(|error| {
            GuardedError::from_call_error(error, call.attempt_factory().take_message())
        })
    }

    fn configure(mut self, f: impl FnOnce(&mut MakeTell<'a, M>)) -> Self {
        self.call = self.call.map_parts(|mut parts| {
            f(&mut parts.attempts);
            parts
        });
        self
    }
}

impl<M: Send + 'static> Future for GuardedTell<'_, M> {
    type Output = Result<(), GuardedError<M>>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.project().call.poll(
            cx,
            |_| {},
            |error, attempts| GuardedError::from_call_error(error, attempts.take_message()),
        )
    }
}

impl<M: Send + 'static> fmt::Debug for GuardedTell<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GuardedTell({:?})", self.guarded)
    }
}
