//! [`FallbackCall`]: the future that runs a call and, if that fails, its fallback.

use std::borrow::Borrow;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use pin_project::pin_project;

use crate::call_effect::Outcome;
use crate::pipeline::{CallError, CallFuture, Classify, MakeAttempt, Pipeline, nesting};

/// The future of a call with a fallback, returned by
/// [`WithFallback::call`](super::WithFallback::call).
///
/// It does not allocate, and is about the size of the larger of the two futures, because the call
/// completes and releases its permits before the fallback is created.
///
/// # Panics
///
/// Panics if the call or the fallback panics, or if polled after completion.
///
/// # Cancel safety
///
/// Dropping this future drops the call or the fallback, whichever is running.
#[pin_project]
#[must_use = "futures do nothing unless polled"]
pub struct FallbackCall<C, G, Fut> {
    fallback: Option<G>,
    trigger: Trigger,
    #[pin]
    stage: Stage<C, Fut>,
}

/// The errors after which a fallback runs.
#[derive(Debug, Clone, Copy)]
pub(super) enum Trigger {
    AnyFailure,
    Refusal,
}

impl Trigger {
    fn applies_to(self, outcome: Outcome) -> bool {
        match self {
            Self::AnyFailure => outcome != Outcome::Done,
            Self::Refusal => outcome == Outcome::Refused,
        }
    }
}

#[pin_project(project = StageProjection)]
enum Stage<C, Fut> {
    Calling(#[pin] C),
    FallingBack(#[pin] Fut),
    Done,
}

impl<C, G, Fut> FallbackCall<C, G, Fut> {
    pub(super) const fn new(call: C, fallback: G, trigger: Trigger) -> Self {
        Self {
            fallback: Some(fallback),
            trigger,
            stage: Stage::Calling(call),
        }
    }
}

impl<P, K, M, A, G, Fut, T, E> Future for FallbackCall<CallFuture<P, K, M, A, E>, G, Fut>
where
    P: Borrow<Pipeline>,
    K: Classify<T, E>,
    M: MakeAttempt<T, E, Future = A>,
    A: Future<Output = Result<T, E>>,
    G: FnOnce(CallError<E>) -> Fut,
    Fut: Future<Output = Result<T, CallError<E>>>,
{
    type Output = Result<T, CallError<E>>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        loop {
            let result = match this.stage.as_mut().project() {
                StageProjection::Calling(mut call) => match ready!(call.as_mut().poll(cx)) {
                    Err(failure)
                        if this.trigger.applies_to(failure.outcome())
                            && !call.as_mut().forbids_repeat() =>
                    {
                        call.pipeline().emit_fallback();

                        // An enclosing call gets the result of the fallback instead.
                        nesting::clear_report();

                        // Drop the call first, to release whatever its closure still holds.
                        this.stage.set(Stage::Done);

                        let fallback = this.fallback.take().expect("a call completes only once");
                        this.stage.set(Stage::FallingBack(fallback(failure)));
                        continue;
                    }
                    result => result,
                },
                StageProjection::FallingBack(fallback) => ready!(fallback.poll(cx)),
                StageProjection::Done => panic!("`FallbackCall` polled after completion"),
            };

            this.stage.set(Stage::Done);
            return Poll::Ready(result);
        }
    }
}

impl<C: fmt::Debug, G, Fut> fmt::Debug for FallbackCall<C, G, Fut> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stage: &dyn fmt::Debug = match &self.stage {
            Stage::Calling(call) => call,
            Stage::FallingBack(_) => &"falling back",
            Stage::Done => &"done",
        };
        f.debug_tuple("FallbackCall").field(stage).finish()
    }
}
