//! [`retry`]: retries one call, without a pipeline to build and share.

use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use pin_project::pin_project;

use super::call_future::CallFuture;
use super::call_options::CallOptions;
use super::classifier::Classify;
use super::error::CallError;
use super::pipeline::Pipeline;
use crate::backoff::Backoff;
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::error_classifiers::from_predicate;
use crate::logging;
use crate::retry::RetryConfig;

const DEFAULT_BACKOFF: Backoff =
    Backoff::exponential(Duration::from_millis(100)..=Duration::from_secs(5));

/// Calls `make_attempt` until it returns `Ok`, by default at most three times.
///
/// Any error is retried, so the call must be safe to execute more than once. If only some errors
/// allow that, select them with [`when`](RetryCall::when). No retry starts after the current
/// [`Deadline`](crate::Deadline).
///
/// Each call has all its attempts, whatever other calls do. To limit the retries that many callers
/// send to one service, share a [`Pipeline`], which has a retry budget.
///
/// # Errors
///
/// Awaiting the call returns a [`CallError`] with the last attempt's error or timeout, and the
/// reason why there was no further attempt. Any error may have had an effect, so its outcome is
/// unknown.
///
/// # Cancel safety
///
/// Dropping the future cancels the running attempt.
///
/// # Examples
///
/// ```
/// use std::io;
///
/// use greenroom_resilience::retry;
///
/// # async fn fetch_stock(_: &str) -> io::Result<u32> { Ok(7) }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let stock = retry(|| fetch_stock("sku-1")).await?;
///
/// let stock = retry(|| fetch_stock("sku-1"))
///     .when(|error| error.kind() != io::ErrorKind::NotFound)
///     .max_attempts(10)
///     .await?;
/// # Ok(())
/// # }
/// ```
pub fn retry<F, Fut, T, E>(make_attempt: F) -> RetryCall<F, fn(&E) -> bool>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    RetryCall {
        make_attempt,
        is_retryable: |_| true,
        limits: Limits {
            retry: RetryConfig::new(DEFAULT_BACKOFF).no_budget(),
            attempt_timeout: None,
            timeout: None,
        },
    }
}

/// A call that is retried when it is awaited. Created by [`retry`].
#[must_use = "a call does nothing until it is awaited"]
pub struct RetryCall<F, P> {
    make_attempt: F,
    is_retryable: P,
    limits: Limits,
}

/// The settings of a [`RetryCall`] that do not depend on its types.
#[derive(Debug)]
struct Limits {
    retry: RetryConfig,
    attempt_timeout: Option<Duration>,
    timeout: Option<Duration>,
}

impl<F, P> RetryCall<F, P> {
    /// Retries only the errors for which `is_retryable` returns `true`. Default: all errors.
    pub fn when<Q, Fut, T, E>(self, is_retryable: Q) -> RetryCall<F, Q>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, E>>,
        Q: Fn(&E) -> bool,
    {
        RetryCall {
            make_attempt: self.make_attempt,
            is_retryable,
            limits: self.limits,
        }
    }

    /// Sets the delays between attempts. Default: exponential from 100 ms to 5 s, with full jitter.
    ///
    /// A backoff that is not [valid](Backoff::validate) is logged as an error, and not used.
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.limits.set_backoff(backoff);
        self
    }

    /// Sets the maximum number of attempts, including the first, which is always made. Default: 3.
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.limits.retry = self.limits.retry.max_attempts(attempts);
        self
    }

    /// Drops and retries an attempt that takes longer than `timeout`. Default: no limit.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.limits.attempt_timeout = Some(timeout);
        self
    }

    /// Limits the whole call, including all attempts and delays. Default: no limit.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.limits.timeout = Some(timeout);
        self
    }
}

impl Limits {
    fn set_backoff(&mut self, backoff: Backoff) {
        // Failing the call would turn a wrong delay into an outage.
        match backoff.validate() {
            Ok(()) => self.retry = self.retry.clone().backoff(backoff),
            Err(error) => logging::error!(%error, "`retry` ignores an invalid backoff"),
        }
    }

    fn into_pipeline(self) -> Pipeline {
        let mut builder = Pipeline::builder("").idempotent();
        if let Some(timeout) = self.timeout {
            builder = builder.timeout(timeout);
        }
        builder = builder.retry(self.retry);
        if let Some(timeout) = self.attempt_timeout {
            builder = builder.attempt_timeout(timeout);
        }

        // These limits have an obvious meaning at any value: the first one that is reached applies.
        builder
            .build_without_validation()
            .expect("timeouts and retries accept any setting")
    }
}

impl<F, P, Fut, T, E> IntoFuture for RetryCall<F, P>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
    P: Fn(&E) -> bool,
{
    type Output = Result<T, CallError<E>>;
    type IntoFuture = RetryFuture<F, P, Fut, E>;

    fn into_future(self) -> Self::IntoFuture {
        let pipeline = self.limits.into_pipeline();
        let classifier = RetryWhen(self.is_retryable);
        let call = CallFuture::new(pipeline, CallOptions::new(), classifier, self.make_attempt);
        RetryFuture { call }
    }
}

impl<F, P> fmt::Debug for RetryCall<F, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RetryCall").field(&self.limits).finish()
    }
}

/// The future of a [`RetryCall`].
///
/// # Cancel safety
///
/// Dropping the future cancels the running attempt.
#[pin_project]
#[must_use = "futures do nothing unless polled"]
pub struct RetryFuture<F, P, Fut, E> {
    #[pin]
    call: CallFuture<Pipeline, RetryWhen<P>, F, Fut, E>,
}

impl<F, P, Fut, T, E> Future for RetryFuture<F, P, Fut, E>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
    P: Fn(&E) -> bool,
{
    type Output = Result<T, CallError<E>>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut result = ready!(self.project().call.poll(cx));

        // The pipeline takes an error that is not retried for a final answer, but the caller may
        // have excluded it because nobody knows its effect.
        if let Err(CallError::Inner(_, outcome, _)) = &mut result {
            *outcome = Outcome::Unknown;
        }

        Poll::Ready(result)
    }
}

impl<F, P, Fut, E> fmt::Debug for RetryFuture<F, P, Fut, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RetryFuture").field(&self.call).finish()
    }
}

/// The classifier of a [`RetryCall`].
struct RetryWhen<P>(P);

impl<T, E, P: Fn(&E) -> bool> Classify<T, E> for RetryWhen<P> {
    fn classify(&self, result: &Result<T, E>) -> Classification {
        match result {
            Ok(_) => Classification::Success,
            Err(error) => from_predicate(&self.0)(error),
        }
    }
}
