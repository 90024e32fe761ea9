//! [`WithFallback`]: a call builder with a fallback.

use std::fmt;
use std::future::{Future, Ready, ready};

use super::call::{FallbackCall, Trigger};
use crate::pipeline::{
    Attempt, CallBuilder, CallError, CallFuture, Classify, Pipeline, WithAttempt,
};

/// A call builder with a fallback, created by [`CallBuilder::fallback`].
#[derive(Clone, Copy)]
#[must_use = "a call builder does nothing until `call` is invoked"]
#[doc(alias = "FallbackStrategyOptions")]
pub struct WithFallback<'p, K, G> {
    builder: CallBuilder<'p, K>,
    fallback: G,
    trigger: Trigger,
}

impl<'p, K> CallBuilder<'p, K> {
    /// Sets a fallback that runs if the call fails or is rejected. This must be the last option set
    /// before the call.
    ///
    /// `fallback` receives the error and returns a future whose result, `Ok` or `Err`, goes to the
    /// caller. It does not run for an error that the classifier treats as a non-failure (outcome
    /// [`Done`](crate::Outcome::Done)), nor for any `Ok`, however that is classified. For a call
    /// that is declared non-idempotent, it does not run after an unknown outcome either.
    ///
    /// The fallback runs outside the pipeline: the call's permits have been released, and its
    /// timeouts no longer apply. See the [`fallback`](crate::fallback) module for an example that
    /// falls back to another pipeline.
    pub const fn fallback<G>(self, fallback: G) -> WithFallback<'p, K, G> {
        WithFallback {
            builder: self,
            fallback,
            trigger: Trigger::AnyFailure,
        }
    }

    /// Like [`fallback`](Self::fallback), but `fallback` runs only if the call is known to have had
    /// no effect, as when a breaker rejected it. After an [unknown](crate::Outcome::Unknown)
    /// outcome, such as a timeout, the caller gets the error.
    ///
    /// Use this if the fallback performs the same operation elsewhere, such as a payment.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::pipeline::{CallError, Pipeline};
    ///
    /// # async fn charge(_: &str) -> std::io::Result<()> { Ok(()) }
    /// async fn pay(first: &Pipeline, second: &Pipeline) -> Result<(), CallError<std::io::Error>> {
    ///     first
    ///         .call_builder()
    ///         .fallback_if_refused(|_| second.call(|| charge("second provider")))
    ///         .call(|| charge("first provider"))
    ///         .await
    /// }
    /// ```
    pub const fn fallback_if_refused<G>(self, fallback: G) -> WithFallback<'p, K, G> {
        WithFallback {
            builder: self,
            fallback,
            trigger: Trigger::Refusal,
        }
    }

    /// Sets a `value` to return if the call fails or is rejected. This is shorthand for
    /// [`fallback`](Self::fallback).
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::Pipeline;
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let ratings = Pipeline::builder("ratings").build()?;
    /// let stars = ratings
    ///     .call_builder()
    ///     .fallback_value(None)
    ///     .call(|| async { Err::<Option<f32>, _>("down") })
    ///     .await;
    /// assert_eq!(stars, Ok(None));
    /// # Ok(())
    /// # }
    /// ```
    #[expect(clippy::type_complexity, reason = "the closure type cannot be named")]
    pub fn fallback_value<T, E>(
        self,
        value: T,
    ) -> WithFallback<'p, K, impl FnOnce(CallError<E>) -> Ready<Result<T, CallError<E>>>> {
        self.fallback(|_| ready(Ok(value)))
    }
}

impl<'p, K, G> WithFallback<'p, K, G> {
    /// Makes a call like [`Pipeline::call`], and runs the fallback if it fails.
    ///
    /// # Errors
    ///
    /// Returns the fallback's [`CallError`], or the call's own error if that is not classified as a
    /// failure.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the running attempt or fallback, and releases all permits.
    pub fn call<F, Fut, B, T, E>(
        self,
        make_call: F,
    ) -> FallbackCall<CallFuture<&'p Pipeline, K, F, Fut, E>, G, B>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
        G: FnOnce(CallError<E>) -> B,
        B: Future<Output = Result<T, CallError<E>>>,
    {
        FallbackCall::new(self.builder.call(make_call), self.fallback, self.trigger)
    }

    /// Makes a call like [`CallBuilder::call_with`], passing each [`Attempt`] to `make_call`, and
    /// runs the fallback if the call fails.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`call`](Self::call).
    ///
    /// # Cancel safety
    ///
    /// The same as for [`call`](Self::call).
    #[expect(
        clippy::type_complexity,
        reason = "each type parameter is chosen by the caller"
    )]
    pub fn call_with<F, Fut, B, T, E>(
        self,
        make_call: F,
    ) -> FallbackCall<CallFuture<&'p Pipeline, K, WithAttempt<F, E>, Fut, E>, G, B>
    where
        F: FnMut(Attempt<'_, E>) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
        G: FnOnce(CallError<E>) -> B,
        B: Future<Output = Result<T, CallError<E>>>,
    {
        FallbackCall::new(
            self.builder.call_with(make_call),
            self.fallback,
            self.trigger,
        )
    }
}

impl<K: fmt::Debug, G> fmt::Debug for WithFallback<'_, K, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WithFallback")
            .field("builder", &self.builder)
            .finish_non_exhaustive()
    }
}
