//! [`HedgedAttempts`]: the attempts of a call that run at once.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use pin_project::pin_project;

/// The attempts of a call that run at once: one, unless it is hedged.
///
/// The first is held inline. Each other has a box of its own, so that a call that is not hedged
/// takes no room for them, and they are rare.
#[pin_project]
pub(super) struct HedgedAttempts<Fut> {
    #[pin]
    primary: Option<Fut>,
    /// `None` until there was one: to note that is one write, and an empty list is three.
    hedges: Option<Hedges<Fut>>,
}

struct Hedges<Fut>(Vec<Pin<Box<Fut>>>);

/// Says that it is rare, so that to drop a call which has none takes no more than a look.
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

    /// Begins with an attempt.
    pub(super) fn start(self: Pin<&mut Self>, attempt: Fut) {
        self.project().primary.set(Some(attempt));
    }

    /// Begins another one beside those that run.
    pub(super) fn push_hedge(self: Pin<&mut Self>, attempt: Fut) {
        let hedges = self.project().hedges;
        let Hedges(hedges) = hedges.get_or_insert_with(|| Hedges(Vec::new()));
        hedges.push(Box::pin(attempt));
    }

    /// Drops those that run, after `over` had a look at each, which says whether it came as far as
    /// the service. Says whether any did.
    pub(super) fn cancel_all(
        self: Pin<&mut Self>,
        mut reclaim: impl FnMut(Pin<&mut Fut>) -> bool,
    ) -> bool {
        let this = self.project();
        let (mut primary, mut reached_service) = (this.primary, false);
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
    /// What the first of them ends with that is ready, and whether it came as far as the service,
    /// as `over` says, which has a look at it before it is dropped. It runs no more.
    #[inline]
    pub(super) fn poll(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        reclaim: impl FnOnce(Pin<&mut Fut>) -> bool,
    ) -> Poll<(Fut::Output, bool)> {
        let this = self.project();
        let mut primary = this.primary;
        if let Some(mut attempt) = primary.as_mut().as_pin_mut()
            && let Poll::Ready(output) = attempt.as_mut().poll(cx)
        {
            let reached_service = reclaim(attempt);
            primary.set(None);
            return Poll::Ready((output, reached_service));
        }
        match this.hedges {
            None => Poll::Pending,
            Some(Hedges(hedges)) => poll_hedges(hedges, cx, reclaim),
        }
    }
}

/// Kept out of the way of calls that are not hedged.
#[inline(never)]
fn poll_hedges<Fut: Future>(
    hedges: &mut Vec<Pin<Box<Fut>>>,
    cx: &mut Context<'_>,
    reclaim: impl FnOnce(Pin<&mut Fut>) -> bool,
) -> Poll<(Fut::Output, bool)> {
    for index in 0..hedges.len() {
        if let Poll::Ready(output) = hedges[index].as_mut().poll(cx) {
            let reached_service = reclaim(hedges.remove(index).as_mut());
            return Poll::Ready((output, reached_service));
        }
    }
    Poll::Pending
}
