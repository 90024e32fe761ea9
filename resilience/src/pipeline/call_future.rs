//! [`CallFuture`]: the future of one call.

use std::borrow::Borrow;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use pin_project::{pin_project, pinned_drop};

use super::attempt::MakeAttempt;
use super::call_options::CallOptions;
use super::classifier::Classify;
use super::error::CallError;
use super::execution::{Execution, WaitMode};
use super::open_call::OpenCall;
use super::pipeline::{Pipeline, Shared};
use super::reloadable::PolicyGuard;

/// The future of a call through a pipeline. Created by [`Pipeline::call`].
///
/// The attempt and the permits are stored inline, so the future does not allocate, except to box
/// [hedged](crate::hedge) attempts after the first, and for a timer that the waiting calls of a
/// thread share for 100 ms. `P` is a `Pipeline` or a reference to one.
///
/// The future holds a failed attempt's error during the backoff, so it is `Send` only if `E` is.
///
/// # Panics
///
/// Panics if the attempt or the classifier panics, or if the future is polled after completion.
///
/// # Cancel safety
///
/// Dropping the future cancels the running attempt and releases all permits.
#[pin_project(PinnedDrop)]
#[must_use = "futures do nothing unless polled"]
pub struct CallFuture<P: Borrow<Pipeline>, K, M, Fut, E> {
    pipeline: P,
    policy_guard: PolicyGuard,
    #[pin]
    execution: Execution<K, M, Fut, E>,
}

impl<P: Borrow<Pipeline>, K, M, Fut, E> CallFuture<P, K, M, Fut, E> {
    /// Creates a call whose attempts come from `attempt_factory`. Use this with a custom
    /// [`MakeAttempt`] implementation, and [`Pipeline::call`] with a closure.
    #[inline]
    pub fn new(pipeline: P, options: CallOptions, classifier: K, attempt_factory: M) -> Self {
        Self {
            policy_guard: PolicyGuard::default(),
            pipeline,
            execution: Execution::new(options, classifier, attempt_factory),
        }
    }

    pub(crate) fn pipeline(&self) -> &Pipeline {
        self.pipeline.borrow()
    }

    /// Returns whether the call may have had an effect, and was declared not to be idempotent.
    pub(crate) fn forbids_repeat(self: Pin<&mut Self>) -> bool {
        let (execution, shared) = self.execution();
        execution.forbids_repeat(shared)
    }

    /// Returns the state machine and its policies, for a caller that drives the call itself.
    pub(super) fn execution(self: Pin<&mut Self>) -> (Pin<&mut Execution<K, M, Fut, E>>, &Shared) {
        let this = self.project();
        let pipeline: &P = this.pipeline;
        (this.execution, this.policy_guard.load(pipeline.borrow()))
    }

    /// Returns the attempt factory, for example to recover an unsent request after the call has
    /// completed.
    #[must_use]
    pub fn attempt_factory(self: Pin<&mut Self>) -> &mut M {
        self.project().execution.attempt_factory()
    }

    /// Runs the call without waiting. Returns `None` if a policy or the attempt would have to wait.
    /// The call is then still in progress: await it to continue, or drop it to cancel it.
    ///
    /// Does not need a runtime and starts no timer.
    #[must_use = "`None` means that the call has not completed"]
    pub fn try_now<T>(self: Pin<&mut Self>) -> Option<Result<T, CallError<E>>>
    where
        M: MakeAttempt<T, E, Future = Fut>,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
    {
        let this = self.project();
        let shared = this.policy_guard.load((*this.pipeline).borrow());
        let cx = &mut Context::from_waker(Waker::noop());
        let mut execution = this.execution;

        // Use the lowest priority, so that a call that will not wait cannot displace a queued one.
        let priority = execution.as_mut().replace_priority(0);
        let polled = execution.as_mut().poll(shared, cx, WaitMode::NoWait);
        execution.replace_priority(priority);

        match polled {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }
}

#[cfg_attr(
    not(feature = "tonic"),
    allow(dead_code, reason = "only some features stream")
)]
impl<P, K, M, Fut, T, E> CallFuture<P, K, M, Fut, E>
where
    P: Borrow<Pipeline>,
    M: MakeAttempt<T, E, Future = Fut>,
    Fut: Future<Output = Result<T, E>>,
    K: Classify<T, E>,
{
    /// Runs the call until it has a response, and keeps it open for the stream that follows.
    pub(crate) async fn open(self) -> Result<(T, OpenCall), CallError<E>> {
        let mut call = pin!(self);
        poll_fn(|cx| call.as_mut().poll_open(cx)).await
    }

    /// Polls the call like [`open`](Self::open). The future must not also be polled with `poll`.
    pub(crate) fn poll_open(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(T, OpenCall), CallError<E>>> {
        let this = self.project();
        let shared = this.policy_guard.load((*this.pipeline).borrow());
        let (response, state) = ready!(this.execution.poll_open(shared, cx))?;
        Poll::Ready(Ok((response, OpenCall::new(Arc::clone(shared), state))))
    }
}

impl<P, K, M, Fut, T, E> Future for CallFuture<P, K, M, Fut, E>
where
    P: Borrow<Pipeline>,
    M: MakeAttempt<T, E, Future = Fut>,
    Fut: Future<Output = Result<T, E>>,
    K: Classify<T, E>,
{
    type Output = Result<T, CallError<E>>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let shared = this.policy_guard.load((*this.pipeline).borrow());
        this.execution.poll(shared, cx, WaitMode::Wait)
    }
}

#[pinned_drop]
impl<P: Borrow<Pipeline>, K, M, Fut, E> PinnedDrop for CallFuture<P, K, M, Fut, E> {
    fn drop(self: Pin<&mut Self>) {
        let this = self.project();
        if !this.execution.is_finished() {
            let shared = this.policy_guard.load((*this.pipeline).borrow());
            this.execution.cancel(shared);
        }
    }
}

impl<P: Borrow<Pipeline>, K, M, Fut, E> fmt::Debug for CallFuture<P, K, M, Fut, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallFuture")
            .field("pipeline", &self.pipeline.borrow().name())
            .field("execution", &self.execution)
            .finish_non_exhaustive()
    }
}
