//! [`LazyCall`]: a pipeline call that starts on its first poll.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use greenroom_resilience::Pipeline;
use greenroom_resilience::pipeline::{CallError, CallFuture, CallOptions, Classify, MakeAttempt};
use pin_project::pin_project;

/// A pipeline call that can be configured until its first poll.
#[expect(
    clippy::large_enum_variant,
    reason = "every polled call becomes `Running`, so boxing would add an allocation per call"
)]
#[pin_project(project = LazyCallProj)]
pub(super) enum LazyCall<'a, A, K, Fut, E> {
    /// The call has not been polled yet, so its inputs can still be changed.
    NotStarted(&'a Pipeline, Option<CallParts<A, K>>),
    Running(#[pin] CallFuture<&'a Pipeline, K, A, Fut, E>),
}

/// The inputs of a pipeline call that has not started: its options, the factory that creates each
/// attempt, and the classifier of the attempts' results.
pub(super) struct CallParts<A, K> {
    pub(super) options: CallOptions,
    pub(super) attempts: A,
    pub(super) classify: K,
}

impl<'a, A, K, Fut, E> LazyCall<'a, A, K, Fut, E> {
    pub(super) fn new(pipeline: &'a Pipeline, attempts: A, classify: K) -> Self {
        let parts = CallParts {
            options: CallOptions::new(),
            attempts,
            classify,
        };
        Self::NotStarted(pipeline, Some(parts))
    }

    /// Transforms the call's inputs (options, attempt factory and classifier) with `f`. The call
    /// must not have been polled yet.
    pub(super) fn map_parts<K2>(
        self,
        f: impl FnOnce(CallParts<A, K>) -> CallParts<A, K2>,
    ) -> LazyCall<'a, A, K2, Fut, E> {
        match self {
            Self::NotStarted(pipeline, parts) => LazyCall::NotStarted(pipeline, parts.map(f)),
            Self::Running(_) => unreachable!("a polled call is pinned and cannot be moved"),
        }
    }

    /// Returns the call's inputs. The call must not have been polled yet.
    pub(super) fn into_parts(self) -> CallParts<A, K> {
        match self {
            Self::NotStarted(_, Some(parts)) => parts,
            _ => unreachable!("a polled call is pinned and cannot be moved"),
        }
    }

    /// Polls the call, starting it if necessary. `prepare` updates the attempt factory before each
    /// poll. `map_error` also receives the factory, so that it can recover the message.
    pub(super) fn poll<T, O>(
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
            } = parts.take().expect("the parts are taken only once");
            let call = CallFuture::new(*pipeline, options, classify, attempts);
            self.set(Self::Running(call));
        }

        let LazyCallProj::Running(mut call) = self.project() else {
            unreachable!("the call was started above or by an earlier poll");
        };

        prepare(call.as_mut().attempt_factory());
        let result = ready!(call.as_mut().poll(cx));
        Poll::Ready(result.map_err(|error| map_error(error, call.attempt_factory())))
    }
}
