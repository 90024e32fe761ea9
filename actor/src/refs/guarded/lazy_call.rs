//! [`LazyCall`]: a guarded call on its way through its pipeline, which begins with its first poll.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use greenroom_resilience::Pipeline;
use greenroom_resilience::pipeline::{Call, CallError, CallOptions, Classify, MakeAttempt};
use pin_project::pin_project;

/// What is to be called and how, and then the call.
#[expect(
    clippy::large_enum_variant,
    reason = "it becomes the large one at its first poll, and a box would cost each call"
)]
#[pin_project(project = LazyCallProj)]
pub(super) enum LazyCall<'a, A, K, Fut> {
    /// Until its first poll it can be changed.
    NotStarted(&'a Pipeline, Option<CallParts<A, K>>),
    Running(#[pin] Call<&'a Pipeline, K, A, Fut>),
}

/// A call that has not begun.
pub(super) struct CallParts<A, K> {
    pub(super) options: CallOptions,
    pub(super) attempts: A,
    pub(super) classify: K,
}

impl<'a, A, K, Fut> LazyCall<'a, A, K, Fut> {
    pub(super) fn new(pipeline: &'a Pipeline, attempts: A, classify: K) -> Self {
        let parts = CallParts {
            options: CallOptions::new(),
            attempts,
            classify,
        };
        Self::NotStarted(pipeline, Some(parts))
    }

    /// Changes what has not begun.
    pub(super) fn map_parts<K2>(
        self,
        f: impl FnOnce(CallParts<A, K>) -> CallParts<A, K2>,
    ) -> LazyCall<'a, A, K2, Fut> {
        match self {
            Self::NotStarted(pipeline, parts) => LazyCall::NotStarted(pipeline, parts.map(f)),
            Self::Running(_) => unreachable!("what was polled is pinned, and can't be handed over"),
        }
    }

    /// Polls the call. `prepare` is for its attempts, which come back with an error.
    pub(super) fn poll<T, E, O>(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        prepare: impl FnOnce(&mut A),
        map_error: impl FnOnce(CallError<E>, &mut A) -> O,
    ) -> Poll<Result<T, O>>
    where
        A: MakeAttempt<T, E, Future = Fut>,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
    {
        if let LazyCallProj::NotStarted(pipeline, parts) = self.as_mut().project() {
            let CallParts {
                options,
                attempts,
                classify,
            } = parts.take().expect("it is there until the first poll");
            let call = Call::new(*pipeline, options, classify, attempts);
            self.set(Self::Running(call));
        }
        let LazyCallProj::Running(mut call) = self.project() else {
            unreachable!("it was set just now, or before");
        };
        prepare(call.as_mut().attempt_factory());
        let result = ready!(call.as_mut().poll(cx));
        Poll::Ready(result.map_err(|error| map_error(error, call.attempt_factory())))
    }
}
