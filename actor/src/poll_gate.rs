//! [`PollGate`]: suspends an actor, with its descendants and tasks, while a condition is false.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;

/// A condition without which some futures are not polled, such as a valid lease.
pub trait PollGate: Send + Sync + 'static {
    /// Returns whether the futures may be polled now.
    fn is_open(&self) -> bool;

    /// Waits until the gate is open.
    fn opened(&self) -> BoxFuture<'_, ()>;
}

/// Runs `future`, and polls it only while `gate` is open.
///
/// # Cancel safety
///
/// The same as that of `future`.
pub async fn gated<F: Future>(gate: &dyn PollGate, future: F) -> F::Output {
    gated_unless(gate, future, |_| false).await
}

/// Like [`gated`], but also polls `future` if it `is_exempt`, which must register the waker.
pub(crate) async fn gated_unless<F: Future>(
    gate: &dyn PollGate,
    future: F,
    is_exempt: impl Fn(&Context<'_>) -> bool,
) -> F::Output {
    let mut future = pin!(future);
    let mut opened = None;

    poll_fn(|cx| -> Poll<F::Output> {
        while !gate.is_open() && !is_exempt(cx) {
            ready!(opened.get_or_insert_with(|| gate.opened()).poll_unpin(cx));
            opened = None;
        }

        // This makes up for the wakeups that came while the gate was closed.
        opened = None;
        future.as_mut().poll(cx)
    })
    .await
}
