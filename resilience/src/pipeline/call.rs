//! [`Call`]: the future of one call.

use std::borrow::Borrow;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use pin_project::{pin_project, pinned_drop};

use super::attempt::MakeAttempt;
use super::classify::Classify;
use super::error::CallError;
use super::execution::Execution;
use super::options::CallOptions;
use super::pipeline::Pipeline;
use super::reloadable::PolicyGuard;

/// A call on its way through a pipeline: made by [`Pipeline::call`].
///
/// One future without allocation: the attempt and the permits are held inline. Only an attempt that
/// a [hedge](crate::hedge) begins beside the first has a box. It borrows the pipeline, or has a
/// clone of it.
///
/// # Panics
///
/// When the call, or the classifier, does, and when it is polled again after it was ready.
///
/// # Cancel safety
///
/// Dropping it drops the attempt, gives every permit back and leaves nothing behind.
#[pin_project(PinnedDrop)]
#[must_use = "futures do nothing unless polled"]
pub struct Call<P: Borrow<Pipeline>, K, M, Fut> {
    pipeline: P,
    policy_guard: PolicyGuard,
    #[pin]
    execution: Execution<K, M, Fut>,
}

impl<P: Borrow<Pipeline>, K, M, Fut> Call<P, K, M, Fut> {
    /// A call whose attempts `make` makes, where there is more to say of them than a closure can;
    /// see [`Pipeline::call`].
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

    /// What makes its attempts: with what they have left, once it has ended.
    #[must_use]
    pub fn attempt_factory(self: Pin<&mut Self>) -> &mut M {
        self.project().execution.attempt_factory()
    }

    /// Goes as far as it comes without a wait, for an attempt that is ready at once; `None` where
    /// the attempt or a policy would have to wait. It needs no runtime and sets no timer.
    #[must_use = "without a result the call has not been made"]
    pub fn try_now<T, E>(self: Pin<&mut Self>) -> Option<Result<T, CallError<E>>>
    where
        M: MakeAttempt<T, E, Future = Fut>,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
    {
        let this = self.project();
        let shared = this.policy_guard.load((*this.pipeline).borrow());
        let cx = &mut Context::from_waker(Waker::noop());
        let mut execution = this.execution;
        // Who does not wait takes nobody's place in a queue.
        let priority = execution.as_mut().replace_priority(0);
        let polled = execution.as_mut().poll(shared, cx, false);
        execution.replace_priority(priority);
        match polled {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }
}

impl<P, K, M, Fut, T, E> Future for Call<P, K, M, Fut>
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
        this.execution.poll(shared, cx, true)
    }
}

#[pinned_drop]
impl<P: Borrow<Pipeline>, K, M, Fut> PinnedDrop for Call<P, K, M, Fut> {
    fn drop(self: Pin<&mut Self>) {
        let this = self.project();
        if !this.execution.is_finished() {
            let shared = this.policy_guard.load((*this.pipeline).borrow());
            this.execution.cancel(shared);
        }
    }
}

impl<P: Borrow<Pipeline>, K, M, Fut> fmt::Debug for Call<P, K, M, Fut> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("pipeline", &self.pipeline.borrow().name())
            .field("execution", &self.execution)
            .finish_non_exhaustive()
    }
}
