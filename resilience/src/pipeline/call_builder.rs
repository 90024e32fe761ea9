//! [`CallBuilder`]: a pipeline together with what depends on one call.

use std::future::Future;
use std::time::Duration;

use super::attempt::{Attempt, WithAttempt};
use super::call::Call;
use super::classify::{Classify, RetryAfter, Unclassified};
use super::options::CallOptions;
use super::pipeline::Pipeline;
use crate::shed::Criticality;

/// A pipeline together with what depends on one call, or on its types; see [`Pipeline::with`].
///
/// It is said in any order, but for [`classify`](Self::classify), which comes before
/// [`retry_after`](Self::retry_after).
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until `call`"]
pub struct CallBuilder<'p, K> {
    pipeline: &'p Pipeline,
    options: CallOptions,
    classifier: K,
}

impl Pipeline {
    /// What depends on one call: how its results are classified, whether it may be repeated, what
    /// it costs.
    pub const fn call_builder(&self) -> CallBuilder<'_, Unclassified> {
        CallBuilder {
            pipeline: self,
            options: CallOptions::new(),
            classifier: Unclassified,
        }
    }
}

impl<'p> CallBuilder<'p, Unclassified> {
    /// Sets what a result means to the policies.
    pub fn classify<K>(self, classifier: K) -> CallBuilder<'p, K> {
        self.map_classifier(|_| classifier)
    }
}

impl<'p, K> CallBuilder<'p, K> {
    /// Sets all options of the call, in place of those said before.
    pub const fn options(mut self, options: CallOptions) -> Self {
        self.options = options;
        self
    }

    /// Says that this call may have its effect twice without harm; see [`Options::idempotent`].
    pub const fn idempotent(mut self) -> Self {
        self.options = self.options.idempotent();
        self
    }

    /// Says that this call must not have its effect twice; see [`Options::non_idempotent`].
    pub const fn non_idempotent(mut self) -> Self {
        self.options = self.options.non_idempotent();
        self
    }

    /// Sets the time-out of the whole call, in place of the pipeline's; see [`Options::timeout`].
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.options = self.options.timeout(timeout);
        self
    }

    /// Sets how many permits of the rate limit each attempt costs; see [`Options::cost`].
    pub const fn cost(mut self, permits: u32) -> Self {
        self.options = self.options.cost(permits);
        self
    }

    /// Sets the priority in the queue of the bulkhead; see [`Options::priority`].
    pub const fn priority(mut self, priority: u8) -> Self {
        self.options = self.options.priority(priority);
        self
    }

    /// Sets how much it matters that this call is served; see [`Options::criticality`].
    pub const fn criticality(mut self, criticality: Criticality) -> Self {
        self.options = self.options.criticality(criticality);
        self
    }

    /// Finds in a result when the service asks to be called again: the `Retry-After` of HTTP. The
    /// verdicts stay as they are.
    ///
    /// A retry comes no earlier, and a circuit breaker that opens stays open so long, each up to
    /// its own bound.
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
    /// struct Busy { until: Duration }
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let pause = Duration::from_millis(10);
    /// let shop = Pipeline::builder("shop")
    ///     .retry(RetryConfig::constant(pause).jitter(Jitter::None))
    ///     .build()?;
    /// let mut answers = [Err(Busy { until: Duration::from_secs(2) }), Ok(7)].into_iter();
    /// let began = Instant::now();
    /// let answer = shop
    ///     .call_builder()
    ///     .classify(|answer: &Result<u32, Busy>| match answer {
    ///         Ok(_) => Classification::Success,
    ///         Err(_) => Classification::Refused,
    ///     })
    ///     .retry_after(|answer: &Result<u32, Busy>| Some(answer.as_ref().err()?.until))
    ///     .call(|| std::future::ready(answers.next().expect("there are two")))
    ///     .await;
    /// assert_eq!(answer, Ok(7));
    /// assert_eq!(began.elapsed(), Duration::from_secs(2) + pause);
    /// # Ok(())
    /// # }
    /// ```
    pub fn retry_after<H>(self, extract: H) -> CallBuilder<'p, RetryAfter<K, H>> {
        self.map_classifier(|classifier| RetryAfter {
            classifier,
            extract,
        })
    }

    /// Makes a call, as [`Pipeline::call`] does.
    ///
    /// # Errors
    ///
    /// [`CallError`](super::CallError): the call's own error, or the rejection of a policy.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the attempt, gives every permit back and leaves nothing behind.
    pub fn call<F, Fut, T, E>(self, make_attempt: F) -> Call<&'p Pipeline, K, F, Fut>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
    {
        Call::new(self.pipeline, self.options, self.classifier, make_attempt)
    }

    /// Makes a call with a closure that is told about each [`Attempt`]: its number, the time left
    /// for it, and why the one before failed.
    ///
    /// # Errors
    ///
    /// [`CallError`](super::CallError): the call's own error, or the rejection of a policy.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the attempt, gives every permit back and leaves nothing behind.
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
    /// let answer = read
    ///     .call_builder()
    ///     .call_with(|attempt| {
    ///         let replica = replicas[attempt.number() as usize % replicas.len()];
    ///         async move { if replica == "b" { Err("down") } else { Ok(replica) } }
    ///     })
    ///     .await;
    /// assert_eq!(answer, Ok("c"));
    /// # Ok(())
    /// # }
    /// ```
    pub fn call_with<F, Fut, T, E>(
        self,
        make_attempt: F,
    ) -> Call<&'p Pipeline, K, WithAttempt<F, E>, Fut>
    where
        F: FnMut(Attempt<'_, E>) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
    {
        let make_attempt = WithAttempt::new(make_attempt);
        Call::new(self.pipeline, self.options, self.classifier, make_attempt)
    }

    fn map_classifier<K2>(self, map: impl FnOnce(K) -> K2) -> CallBuilder<'p, K2> {
        CallBuilder {
            pipeline: self.pipeline,
            options: self.options,
            classifier: map(self.classifier),
        }
    }
}
