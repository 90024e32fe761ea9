//! [`GuardedAsk`]: the future of an ask that runs through a resilience pipeline.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use greenroom_resilience::deadline::Deadline;
use greenroom_resilience::pipeline::{CallOptions, Unclassified};
use greenroom_resilience::{Classification, Criticality};
use pin_project::pin_project;

use super::attempts::{AskAttempt, ClassifyReply, MakeAsk, OutcomeClassifier};
use super::error::GuardedError;
use super::guarded_ref::GuardedRef;
use super::lazy_call::{CallParts, LazyCall};
use super::make_message::MakeMessage;
use crate::refs::ask::OuterDeadline;
use crate::refs::error::AskError;

type AskCall<'a, M, R, F, C> =
    LazyCall<'a, MakeAsk<'a, M, R, F>, OutcomeClassifier<C>, AskAttempt<'a, M, R>, AskError>;

/// The future returned by [`GuardedRef::ask`].
///
/// Resolves to the reply or a [`GuardedError`].
///
/// # Panics
///
/// Panics if the classifier or the message closure panics, or if polled after completion.
///
/// # Cancel safety
///
/// The same as for [`Ask`](crate::Ask). Dropping the future also releases all pipeline permits.
#[must_use = "an ask does nothing unless awaited"]
#[pin_project]
pub struct GuardedAsk<'a, M, R, F, C = Unclassified>
where
    M: Send + 'static,
    R: Send + 'static,
    F: MakeMessage<M, R>,
{
    guarded: &'a GuardedRef<M>,
    #[pin]
    call: AskCall<'a, M, R, F, C>,
}

impl<'a, M, R, F> GuardedAsk<'a, M, R, F>
where
    M: Send + 'static,
    R: Send + 'static,
    F: MakeMessage<M, R>,
{
    pub(super) fn new(guarded: &'a GuardedRef<M>, make_message: F) -> Self {
        let attempts = MakeAsk::new(guarded, make_message);
        let classifier = OutcomeClassifier(Unclassified);
        let call = LazyCall::new(guarded.pipeline(), attempts, classifier);
        Self { guarded, call }
    }

    /// Sets how the pipeline's policies classify a reply. Default: every reply is a success.
    ///
    /// Use this for handlers that reply with a `Result`, so that an error reply counts toward the
    /// circuit breaker and can be retried.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use greenroom::{GuardedRef, GuardedError};
    /// # use greenroom::resilience::Classification;
    /// # struct Busy;
    /// # enum Msg { Get(Reply<Result<u64, Busy>>) }
    /// # async fn demo(stock: GuardedRef<Msg>) -> Result<(), GuardedError<Msg>> {
    /// let reply = stock
    ///     .ask(Msg::Get)
    ///     .classify(|reply: &Result<u64, Busy>| match reply {
    ///         Ok(_) => Classification::Success,
    ///         Err(Busy) => Classification::Refused,
    ///     })
    ///     .await?;
    /// # let _ = reply; Ok(()) }
    /// ```
    pub fn classify<C: Fn(&R) -> Classification>(self, classify: C) -> GuardedAsk<'a, M, R, F, C> {
        GuardedAsk {
            guarded: self.guarded,
            call: self.call.map_parts(|parts| CallParts {
                options: parts.options,
                attempts: parts.attempts,
                classify: OutcomeClassifier(classify),
            }),
        }
    }
}

impl<M, R, F, C> GuardedAsk<'_, M, R, F, C>
where
    M: Send + 'static,
    R: Send + 'static,
    F: MakeMessage<M, R>,
{
    /// Sets the total time that each attempt waits for mailbox capacity and the reply. Default:
    /// the system's [default timeout](crate::SystemBuilder::default_timeout).
    ///
    /// The pipeline's timeouts and the task's deadline apply if they expire earlier.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.call = self.call.map_parts(|mut parts| {
            parts.attempts.timeout = Some(timeout);
            parts
        });
        self
    }

    /// Sets the message's criticality, which a mailbox uses for [load
    /// shedding](crate::MailboxConfig::shed). Default: critical.
    pub fn criticality(mut self, criticality: Criticality) -> Self {
        self.call = self.call.map_parts(|mut parts| {
            parts.attempts.criticality = criticality;
            parts
        });
        self
    }

    /// Sets the pipeline options for this call, such as its priority, cost and idempotency.
    pub fn options(mut self, options: CallOptions) -> Self {
        self.call = self.call.map_parts(|parts| CallParts { options, ..parts });
        self
    }
}

impl<M, R, F, C> Future for GuardedAsk<'_, M, R, F, C>
where
    M: Send + 'static,
    R: Send + 'static,
    F: MakeMessage<M, R>,
    C: ClassifyReply<R>,
{
    type Output = Result<R, GuardedError<M>>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outer_deadline = OuterDeadline(Deadline::current());
        self.project().call.poll(
            cx,
            |attempts| attempts.outer_deadline = outer_deadline,
            |error, attempts| GuardedError::from_call_error(error, attempts.take_message()),
        )
    }
}

impl<M, R, F, C> fmt::Debug for GuardedAsk<'_, M, R, F, C>
where
    M: Send + 'static,
    R: Send + 'static,
    F: MakeMessage<M, R>,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GuardedAsk({:?})", self.guarded)
    }
}
