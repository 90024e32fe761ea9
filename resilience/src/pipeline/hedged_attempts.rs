//! [`HedgedAttempts`]: the concurrent attempts of one call.
//!
//! # Design
//!
//! Hedging is the innermost policy. The other policies treat all concurrent attempts as one, so
//! permits are never shared or counted twice. Hedged attempts and retries draw on the same budget.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use pin_project::pin_project;

use super::nesting;

/// The in-flight attempts of one call. There is more than one only if the call is hedged.
///
/// The primary attempt is stored inline. Hedged attempts are rare, so they are boxed to keep the
/// future small.
#[pin_project]
pub(super) struct HedgedAttempts<Fut> {
    #[pin]
    primary: Option<Fut>,
    /// The attempts started in addition to the primary one, or `None` until there is one.
    /// Initializing `None` takes one store, and an empty `Vec` takes three.
    hedges: Option<Hedges<Fut>>,
}

/// An attempt whose future has completed.
pub(super) struct FinishedAttempt<T> {
    pub(super) output: T,
    /// Whether the attempt reached the service. If not, it had no effect.
    pub(super) reached_service: bool,
}

struct Hedges<Fut>(Vec<Pin<Box<Fut>>>);

/// Marks the drop as cold, so that dropping a call without hedged attempts costs only one check.
impl<Fut> Drop for Hedges<Fut> {
    #[cold]
    fn drop(&mut self) {
        self.0.clear();
    }
}

impl<Fut> HedgedAttempts<Fut> {
    pub(super) const fn new() -> Self {
        Self {
            primary: None,
            hedges: None,
        }
    }

    /// Stores `attempt` as the primary attempt, the one that hedged attempts race against.
    pub(super) fn start(self: Pin<&mut Self>, attempt: Fut) {
        self.project().primary.set(Some(attempt));
    }

    pub(super) const fn primary(&self) -> Option<&Fut> {
        self.primary.as_ref()
    }

    /// Adds an attempt that runs concurrently with those in flight.
    pub(super) fn push_hedge(self: Pin<&mut Self>, attempt: Fut) {
        let hedges = self.project().hedges;
        let Hedges(hedges) = hedges.get_or_insert_with(|| Hedges(Vec::new()));
        hedges.push(Box::pin(attempt));
    }

    /// Drops all attempts in flight, first passing each to `reclaim`, which returns whether it
    /// reached the service. Returns `true` if any did.
    pub(super) fn cancel_all(
        self: Pin<&mut Self>,
        mut reclaim: impl FnMut(Pin<&mut Fut>) -> bool,
    ) -> bool {
        let this = self.project();
        let mut primary = this.primary;
        let mut reached_service = false;
        if let Some(attempt) = primary.as_mut().as_pin_mut() {
            reached_service = reclaim(attempt);
            primary.set(None);
        }

        if let Some(mut hedges) = this.hedges.take() {
            for attempt in &mut hedges.0 {
                reached_service |= reclaim(attempt.as_mut());
            }
        }

        reached_service
    }

    #[inline]
    pub(super) fn is_running(&self) -> bool {
        self.primary.is_some()
            || self
                .hedges
                .as_ref()
                .is_some_and(|hedges| !hedges.0.is_empty())
    }
}

impl<Fut: Future> HedgedAttempts<Fut> {
    /// Polls the attempts and removes the first that is ready. Returns its output, and whether it
    /// reached the service according to `reclaim`, which is called before it is dropped.
    #[inline]
    pub(super) fn poll(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        reclaim: impl FnOnce(Pin<&mut Fut>) -> bool,
    ) -> Poll<FinishedAttempt<Fut::Output>> {
        let this = self.project();
        let mut primary = this.primary;
        if let Some(mut attempt) = primary.as_mut().as_pin_mut()
            && let Poll::Ready(output) = attempt.as_mut().poll(cx)
        {
            let reached_service = reclaim(attempt);
            primary.set(None);
            return Poll::Ready(FinishedAttempt {
                output,
                reached_service,
            });
        }

        match this.hedges {
            None => Poll::Pending,
            Some(Hedges(hedges)) => poll_hedges(hedges, cx, reclaim),
        }
    }
}

/// Polls the hedged attempts. Not inlined, to keep this code off the fast path.
#[inline(never)]
fn poll_hedges<Fut: Future>(
    hedges: &mut Vec<Pin<Box<Fut>>>,
    cx: &mut Context<'_>,
    reclaim: impl FnOnce(Pin<&mut Fut>) -> bool,
) -> Poll<FinishedAttempt<Fut::Output>> {
    for index in 0..hedges.len() {
        // What has ended inside another attempt says nothing about this one.
        nesting::clear_report();
        if let Poll::Ready(output) = hedges[index].as_mut().poll(cx) {
            let reached_service = reclaim(hedges.remove(index).as_mut());
            return Poll::Ready(FinishedAttempt {
                output,
                reached_service,
            });
        }
    }
    Poll::Pending
}
