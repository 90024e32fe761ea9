//! [`FallbackCall`]: the future of a call, and then, where it failed, that of its fallback.

use std::borrow::Borrow;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use pin_project::pin_project;

use crate::outcome::Outcome;
use crate::pipeline::{Call, CallError, Classify, MakeAttempt, Pipeline};

/// A call, and what is done where it fails: made by [`WithFallback::call`](super::WithFallback).
///
/// One future without allocation, as large as the larger of the two: the call has ended, and given
/// its permits back, before the fallback is made.
///
/// # Panics
///
/// When the call or the fallback does, and when it is polled again after it was ready.
///
/// # Cancel safety
///
/// Dropping it drops whichever of the two runs.
#[pin_project]
#[must_use = "futures do nothing unless polled"]
pub struct FallbackCall<C, G, Fut> {
    fallback: Option<G>,
    #[pin]
    stage: Stage<C, Fut>,
}

#[pin_project(project = StageProjection)]
enum Stage<C, Fut> {
    Calling(#[pin] C),
    FallingBack(#[pin] Fut),
    Done,
}

impl<C, G, Fut> FallbackCall<C, G, Fut> {
    pub(super) const fn new(call: C, fallback: G) -> Self {
        Self {
            fallback: Some(fallback),
            stage: Stage::Calling(call),
        }
    }
}

impl<P, K, M, A, G, Fut, T, E> Future for FallbackCall<Call<P, K, M, A>, G, Fut>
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
                    Err(failure) if failure.outcome() != Outcome::Done => {
                        call.pipeline().emit_fallback();
                        // Before the closure runs, so that it finds the permits of the call free.
                        this.stage.set(Stage::Done);
                        let fallback = this.fallback.take().expect("a call ends once");
                        this.stage.set(Stage::FallingBack(fallback(failure)));
                        continue;
                    }
                    result => result,
                },
                StageProjection::FallingBack(fallback) => ready!(fallback.poll(cx)),
                StageProjection::Done => panic!("polled again after it was ready"),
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
