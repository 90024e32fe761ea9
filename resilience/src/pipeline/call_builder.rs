//! [`CallBuilder`]: sets the options and the classifier of a single call.

use std::future::Future;
use std::time::Duration;

use super::attempt::{Attempt, WithAttempt};
use super::call_future::CallFuture;
use super::call_options::CallOptions;
use super::classifier::{Classify, RetryAfter, Unclassified};
use super::pipeline::Pipeline;
use crate::shed::Criticality;

/// A builder for a single call with its own options or classifier. Created by
/// [`Pipeline::call_builder`].
///
/// The methods can be called in any order, except that [`classify`](Self::classify) must precede
/// [`retry_after`](Self::retry_after).
#[derive(Debug, Clone, Copy)]
#[must_use = "a call builder does nothing until `call` or `call_with` is called"]
pub struct CallBuilder<'p, K> {
    pub(super) pipeline: &'p Pipeline,
    pub(super) options: CallOptions,
    pub(super) classifier: K,
}

impl Pipeline {
    /// Returns a builder for a call with its own settings, such as a classifier, idempotency or
    /// cost.
    pub const fn call_builder(&self) -> CallBuilder<'_, Unclassified> {
        CallBuilder {
            pipeline: self,
            options: CallOptions::new(),
            classifier: Unclassified,
        }
    }
}

impl<'p> CallBuilder<'p, Unclassified> {
    /// Sets the classifier that decides which results the policies count as failures.
    pub fn classify<K>(self, classifier: K) -> CallBuilder<'p, K> {
        self.map_classifier(|_| classifier)
    }
}

impl<'p, K> CallBuilder<'p, K> {
    /// Sets all options of the call, replacing any that were set earlier.
    pub const fn options(mut self, options: CallOptions) -> Self {
        self.options = options;
        self
    }

    /// Marks this call as safe to execute more than once; see [`CallOptions::idempotent`].
    pub const fn idempotent(mut self) -> Self {
        self.options = self.options.idempotent();
        self
    }

    /// Marks this call as unsafe to execute more than once; see [`CallOptions::non_idempotent`].
    pub const fn non_idempotent(mut self) -> Self {
        self.options = self.options.non_idempotent();
        self
    }

    /// Declares that the closure only makes a call through another pipeline; see
    /// [`CallOptions::only_delegates`].
    pub const fn only_delegates(mut self) -> Self {
        self.options = self.options.only_delegates();
        self
    }

    /// Overrides the pipeline's timeout for this call; see [`CallOptions::timeout`].
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.options = self.options.timeout(timeout);
        self
    }

    /// Sets the number of rate limit permits that the call costs; see [`CallOptions::cost`].
    pub const fn cost(mut self, permits: u32) -> Self {
        self.options = self.options.cost(permits);
        self
    }

    /// Sets the call's priority in the bulkhead queue; see [`CallOptions::priority`].
    pub const fn priority(mut self, priority: u8) -> Self {
        self.options = self.options.priority(priority);
        self
    }

    /// Sets the criticality for load shedding and throttling; see [`CallOptions::criticality`].
    pub const fn criticality(mut self, criticality: Criticality) -> Self {
        self.options = self.options.criticality(criticality);
        self
    }

    /// Sets a closure that extracts the retry delay requested by the service from a result, like
    /// HTTP's `Retry-After`. The classification of results is unchanged.
    ///
    /// A retry waits at least this long, or gives up if that exceeds its `max_retry_after`. A
    /// circuit breaker that opens stays open this long, up to its own `max_retry_after`.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::{Jitter, Pipeline, RetryConfig, Classification};
    /// use tokio::time::Instant;
    ///
    /// #[derive(Debug, PartialEq)]
    /// struct Busy { retry_after: Duration }
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let backoff = Duration::from_millis(10);
    /// let shop = Pipeline::builder("shop")
    ///     .non_idempotent().retry(RetryConfig::constant(backoff).jitter(Jitter::None))
    ///     .build()?;
    /// let mut responses = [Err(Busy { retry_after: Duration::from_secs(2) }), Ok(7)].into_iter();
    /// let start = Instant::now();
    /// let result = shop
    ///     .call_builder()
    ///     .classify(|result: &Result<u32, Busy>| match result {
    ///         Ok(_) => Classification::Success,
    ///         Err(_) => Classification::Refused,
    ///     })
    ///     .retry_after(|result: &Result<u32, Busy>| Some(result.as_ref().err()?.retry_after))
    ///     .call(|| std::future::ready(responses.next().expect("at most two attempts are made")))
    ///     .await;
    /// assert_eq!(result, Ok(7));
    /// assert_eq!(start.elapsed(), Duration::from_secs(2) + backoff);
    /// # Ok(())
    /// # }
    /// ```
    pub fn retry_after<H>(self, extract: H) -> CallBuilder<'p, RetryAfter<K, H>> {
        self.map_classifier(|classifier| RetryAfter {
            classifier,
            extract,
        })
    }

    /// Executes the call with these settings; see [`Pipeline::call`].
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`](super::CallError) with the last attempt's error or a policy's
    /// rejection.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the running attempt and releases all permits.
    pub fn call<F, Fut, T, E>(self, make_attempt: F) -> CallFuture<&'p Pipeline, K, F, Fut, E>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
    {
        CallFuture::new(self.pipeline, self.options, self.classifier, make_attempt)
    }

    /// Executes the call with a closure that receives an [`Attempt`], which provides the attempt
    /// number, the remaining time and the previous error.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`](super::CallError) with the last attempt's error or a policy's
    /// rejection.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the running attempt and releases all permits.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::{Pipeline, RetryConfig};
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let replicas = ["a", "b", "c"];
    /// let read = Pipeline::builder("replicas")
    ///     .retry(RetryConfig::constant(Duration::from_millis(10)))
    ///     .idempotent()
    ///     .build()?;
    /// let result = read
    ///     .call_builder()
    ///     .call_with(|attempt| {
    ///         let replica = replicas[attempt.number() as usize % replicas.len()];
    ///         async move { if replica == "b" { Err("down") } else { Ok(replica) } }
    ///     })
    ///     .await;
    /// assert_eq!(result, Ok("c"));
    /// # Ok(())
    /// # }
    /// ```
    pub fn call_with<F, Fut, T, E>(
        self,
        make_attempt: F,
    ) -> CallFuture<&'p Pipeline, K, WithAttempt<F, E>, Fut, E>
    where
        F: FnMut(Attempt<'_, E>) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
    {
        let make_attempt = WithAttempt::new(make_attempt);
        CallFuture::new(self.pipeline, self.options, self.classifier, make_attempt)
    }

    fn map_classifier<K2>(self, map: impl FnOnce(K) -> K2) -> CallBuilder<'p, K2> {
        CallBuilder {
            pipeline: self.pipeline,
            options: self.options,
            classifier: map(self.classifier),
        }
    }
}
