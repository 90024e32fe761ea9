//! [`Attempt`], the context of one attempt, and [`MakeAttempt`], the factory for attempts.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use super::error::CallError;
use crate::deadline::Deadline;

/// The context of one attempt, passed to the closure of
/// [`CallBuilder::call_with`](super::CallBuilder::call_with).
#[derive(Debug)]
pub struct Attempt<'a, E> {
    number: u32,
    last_error: Option<&'a CallError<E>>,
}

impl<'a, E> Attempt<'a, E> {
    /// Returns the attempt number, starting at 1. Attempts that a policy rejected are not counted.
    #[must_use]
    pub const fn number(&self) -> u32 {
        self.number
    }

    /// Returns the error of the previous attempt, or the rejection that prevented it from starting.
    ///
    /// Returns `None` for the first attempt unless it follows a rejection, for hedged attempts, and
    /// after an `Ok` that was classified as a failure. The error is dropped when the closure
    /// returns, before the attempt's future is polled.
    #[must_use]
    pub const fn last_error(&self) -> Option<&'a CallError<E>> {
        self.last_error
    }

    /// Returns the time until the earliest enclosing timeout or the task's
    /// [deadline](crate::Deadline), or `None` if there is neither.
    ///
    /// Reads the clock.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        Deadline::current().map(Deadline::remaining)
    }
}

/// A factory for the attempts of one call.
///
/// Implemented for every closure that returns a future of a `Result`. Both the closure and its
/// future run with the enclosing timeouts as their [deadline](crate::Deadline).
pub trait MakeAttempt<T, E> {
    /// The future of one attempt.
    type Future: Future<Output = Result<T, E>>;

    /// Creates the future of attempt `number`, starting at 1. `may_retry` returns whether a retry
    /// or a hedged attempt may follow this one.
    fn make_attempt(&mut self, number: u32, may_retry: impl FnOnce() -> bool) -> Self::Future;

    /// Recovers unused resources, such as an unsent request, from an attempt that completed or was
    /// canceled by a policy. Called just before the attempt is dropped.
    ///
    /// Returns whether the attempt reached the service. An attempt that did not is known to have
    /// had no effect. Default: `true`.
    fn reclaim(&mut self, _attempt: Pin<&mut Self::Future>) -> bool {
        true
    }

    /// Returns whether the attempts that a timeout has just canceled had no effect although they
    /// reached the service, like a transaction before its commit. Their outcome is then refused
    /// instead of unknown. Default: `false`.
    fn is_rolled_back(&self) -> bool {
        false
    }

    /// Returns the time within which an attempt that has just begun to wait wakes its task in any
    /// case. The call needs no timer until then.
    #[doc(hidden)]
    fn wakes_within(&self, _attempt: &Self::Future) -> Option<Duration> {
        None
    }

    /// Returns whether this factory can create another attempt. If it cannot, the call is neither
    /// retried nor hedged. Default: `true`.
    fn can_retry(&self) -> bool {
        true
    }

    /// Returns whether this factory can create a hedged attempt. It must not return `true` unless
    /// [`can_retry`](Self::can_retry) does. Default: the result of `can_retry`.
    fn can_hedge(&self) -> bool {
        self.can_retry()
    }

    /// Receives the error that caused a retry, just before the next attempt is created. The error
    /// must be dropped before that attempt is polled, because it may hold a resource that the
    /// attempt needs. Not called after an `Ok` that was classified as a failure.
    fn on_retry(&mut self, error: CallError<E>) {
        drop(error);
    }
}

impl<F, Fut, T, E> MakeAttempt<T, E> for F
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    type Future = Fut;

    #[inline]
    fn make_attempt(&mut self, _: u32, _: impl FnOnce() -> bool) -> Fut {
        self()
    }
}

/// A [`MakeAttempt`] adapter for a closure that takes an [`Attempt`].
pub struct WithAttempt<F, E> {
    make_attempt: F,
    last_error: Option<CallError<E>>,
}

impl<F, E> WithAttempt<F, E> {
    pub(super) const fn new(make_attempt: F) -> Self {
        Self {
            make_attempt,
            last_error: None,
        }
    }
}

impl<F, Fut, T, E> MakeAttempt<T, E> for WithAttempt<F, E>
where
    F: FnMut(Attempt<'_, E>) -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    type Future = Fut;

    fn make_attempt(&mut self, number: u32, _: impl FnOnce() -> bool) -> Fut {
        let last_error = self.last_error.take();
        (self.make_attempt)(Attempt {
            number,
            last_error: last_error.as_ref(),
        })
    }

    fn on_retry(&mut self, error: CallError<E>) {
        self.last_error = Some(error);
    }
}

impl<F, E: fmt::Debug> fmt::Debug for WithAttempt<F, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WithAttempt")
            .field("last_error", &self.last_error)
            .finish_non_exhaustive()
    }
}
