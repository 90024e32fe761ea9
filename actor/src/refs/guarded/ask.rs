//! [`GuardedAsk`]: the future of an ask through a pipeline.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use greenroom_resilience::deadline::Deadline;
use greenroom_resilience::pipeline::CallOptions;
use greenroom_resilience::{Classification, Criticality};
use pin_project::pin_project;

use super::attempts::{AnyReplyIsSuccess, AskAttempt, ClassifyReply, MakeAsk, OutcomeClassifier};
use super::error::GuardedError;
use super::guarded_ref::GuardedRef;
use super::lazy_call::{CallParts, LazyCall};
use super::message::MakeMessage;
use crate::refs::ask::OuterDeadline;

/// A question on its way through a pipeline; see [`Guarded::ask`].
///
/// Its errors are [`GuardedError`]s.
///
/// # Panics
///
/// When the classifier or what makes the messages does, and when it is polled again after it was
/// ready.
///
/// # Cancel safety
///
/// As that of [`Ask`](crate::Ask); every permit is given back.
#[must_use = "an ask does nothing unless awaited"]
#[pin_project]
pub struct GuardedAsk<'a, M, R, F, C = AnyReplyIsSuccess>
where
    M: Send + 'static,
    R: Send + 'static,
    F: MakeMessage<M, R>,
{
    guarded: &'a GuardedRef<M>,
    #[pin]
    call: LazyCall<'a, MakeAsk<'a, M, R, F>, OutcomeClassifier<C>, AskAttempt<'a, M, R>>,
}

impl<'a, M, R, F> GuardedAsk<'a, M, R, F>
where
    M: Send + 'static,
    R: Send + 'static,
    F: MakeMessage<M, R>,
{
    pub(super) fn new(guarded: &'a GuardedRef<M>, make_message: F) -> Self {
        let attempts = MakeAsk::new(guarded, make_message);
        let call = LazyCall::new(
            guarded.pipeline(),
            attempts,
            OutcomeClassifier(AnyReplyIsSuccess),
        );
        Self { guarded, call }
    }

    /// Says what an answer means to the policies; any is a success unless said otherwise.
    ///
    /// For handlers that answer with a `Result`: what the actor could not do is then a failure that
    /// opens breakers and is tried again.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use greenroom::{GuardedRef, GuardedError};
    /// # use greenroom_resilience::Classification;
    /// # struct Busy;
    /// # enum Msg { Get(Reply<Result<u64, Busy>>) }
    /// # async fn demo(stock: GuardedRef<Msg>) -> Result<(), GuardedError<Msg>> {
    /// let answer = stock
    ///     .ask(Msg::Get)
    ///     .classify(|answer: &Result<u64, Busy>| match answer {
    ///         Ok(_) => Classification::Success,
    ///         Err(Busy) => Classification::Refused,
    ///     })
    ///     .await?;
    /// # let _ = answer; Ok(()) }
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
    /// Sets how long each attempt waits for room and answer together; 5 s unless set. The
    /// time-outs of the pipeline and the task's deadline count if they are sooner.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.call = self.call.map_parts(|mut parts| {
            parts.attempts.timeout = timeout;
            parts
        });
        self
    }

    /// Sets how much it matters that the message is handled, for a mailbox that
    /// [sheds](crate::MailboxConfig::shed); critical unless set.
    pub fn criticality(mut self, criticality: Criticality) -> Self {
        self.call = self.call.map_parts(|mut parts| {
            parts.attempts.criticality = criticality;
            parts
        });
        self
    }

    /// Sets what this call asks of the policies: its priority, its cost, whether it is idempotent.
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
