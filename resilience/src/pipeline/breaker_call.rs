//! [`CircuitBreaker::call`]: wraps a call in a breaker that is not part of a pipeline.

use std::any::type_name;
use std::future::Future;

use super::error::{CallError, RejectReason, Rejected};
use super::inner_result::InnerResult;
use super::name::PipelineName;
use super::nesting;
use crate::breaker::{CallNotPermitted, CallPermit, CircuitBreaker};
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::deadline::Deadline;

impl CircuitBreaker {
    /// Calls `make_call` if the breaker permits it, and records the result. Every error counts as a
    /// failure, unless [`fails_when`](Self::fails_when) says otherwise.
    ///
    /// # Errors
    ///
    /// Returns [`CallError::Rejected`] if the breaker does not permit the call, and otherwise the
    /// call's error in [`CallError::Inner`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the call, which counts as
    /// [`on_cancel`](crate::CircuitBreakerConfig::on_cancel) says.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::io;
    ///
    /// use greenroom_resilience::breaker::{CircuitBreaker, CircuitBreakerConfig};
    ///
    /// # async fn fetch_stock(_: &str) -> io::Result<u32> { Ok(7) }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let breaker = CircuitBreaker::new(CircuitBreakerConfig::failure_rate(0.5))?
    ///     .fails_when(|error: &io::Error| error.kind() != io::ErrorKind::NotFound);
    /// let stock = breaker.call(|| fetch_stock("sku-1")).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn call<F, Fut, T, E>(&self, make_call: F) -> Result<T, CallError<E>>
    where
        F: FnOnce() -> Fut,
        Fut: Future<Output = Result<T, E>>,
        E: 'static,
    {
        let admitted = AdmittedCall::new(self)?;
        let result = make_call().await;

        let classification = match &result {
            Ok(_) => Classification::Success,
            Err(error) => self.error_classifiers().classify(error, type_name::<E>()),
        };
        admitted.finish(classification);
        result.map_err(|error| CallError::Inner(error, classification.outcome(), None))
    }
}

/// A call that holds a breaker's permit. Dropping it before `finish` records a canceled call.
struct AdmittedCall<'b> {
    breaker: &'b CircuitBreaker,
    permit: Option<CallPermit>,
}

impl<'b> AdmittedCall<'b> {
    fn new(breaker: &'b CircuitBreaker) -> Result<Self, Rejected> {
        let permit = Some(breaker.try_acquire().map_err(rejected)?);
        Ok(Self { breaker, permit })
    }

    fn finish(mut self, classification: Classification) {
        if let Some(permit) = self.permit.take() {
            self.breaker.record(permit, classification, None);
        }
    }
}

impl Drop for AdmittedCall<'_> {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            self.breaker.cancel(permit);
        }
    }
}

fn rejected(rejection: CallNotPermitted) -> Rejected {
    nesting::report(InnerResult::rejected(rejection.retry_after));
    Rejected {
        pipeline: PipelineName::NONE,
        reason: RejectReason::Breaker(rejection.state),
        retry_after: rejection.retry_after,
        attempts: 0,
        remaining: Deadline::current().map(Deadline::remaining),
        give_up_reason: None,
        outcome: Outcome::Refused,
        source: None,
    }
}
