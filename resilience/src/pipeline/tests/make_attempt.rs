//! Tests for custom `MakeAttempt` implementations with a limited number of attempts.

use std::future::Pending;
use std::pin::Pin;

use super::*;
use crate::backoff::Jitter;
use crate::retry::RetryConfig;

/// A factory for up to `remaining` attempts that never complete.
struct LimitedAttempts<'t> {
    remaining: u32,
    /// Whether attempts reach the service. Those that do not are added back to `remaining`.
    reaches_service: bool,
    /// The number of attempts for which `may_retry` returned `true`.
    may_retry_count: &'t Cell<u32>,
}

impl MakeAttempt<u32, &'static str> for LimitedAttempts<'_> {
    type Future = Pending<ServiceResult>;

    fn make_attempt(&mut self, _: u32, may_retry: impl FnOnce() -> bool) -> Self::Future {
        self.remaining -= 1;
        self.may_retry_count
            .set(self.may_retry_count.get() + u32::from(may_retry()));
        pending()
    }

    fn reclaim(&mut self, _: Pin<&mut Self::Future>) -> bool {
        self.remaining += u32::from(!self.reaches_service);
        self.reaches_service
    }

    fn can_retry(&self) -> bool {
        self.remaining > 0
    }
}

/// Makes a call of up to five attempts that all time out. Returns the rejection and the number of
/// attempts for which `may_retry` returned `true`.
async fn call(builder: PipelineBuilder, remaining: u32, reaches_service: bool) -> (Rejected, u32) {
    let retry = RetryConfig::constant(ms(10))
        .jitter(Jitter::None)
        .no_budget();
    let pipeline = builder.retry(retry.max_attempts(5)).attempt_timeout(ms(50));
    let pipeline = pipeline.build().expect("the policies are valid");

    let may_retry_count = &Cell::new(0);
    let factory = LimitedAttempts {
        remaining,
        reaches_service,
        may_retry_count,
    };
    let result = CallFuture::new(&pipeline, CallOptions::new(), Unclassified, factory).await;
    (expect_rejected(result), may_retry_count.get())
}

fn idempotent() -> PipelineBuilder {
    Pipeline::builder("supplies").idempotent()
}

#[tokio::test(start_paused = true)]
async fn retries_stop_when_attempt_factory_is_exhausted() {
    let (rejected, may_retry_count) = call(idempotent(), 2, true).await;
    assert_eq!((rejected.attempts, may_retry_count), (2, 2));
    assert_eq!(rejected.outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn may_retry_is_false_for_last_attempt() {
    let (rejected, may_retry_count) = call(idempotent(), 9, true).await;
    assert_eq!((rejected.attempts, may_retry_count), (5, 4));
}

#[tokio::test(start_paused = true)]
async fn attempt_that_never_reached_service_is_refused() {
    let non_idempotent = Pipeline::builder("supplies").non_idempotent();
    let (rejected, _) = call(non_idempotent.clone(), 1, false).await;
    assert_eq!(rejected.attempts, 5, "reclaimed attempts should be reused");
    assert_eq!(rejected.outcome(), Outcome::Refused);

    let (rejected, _) = call(non_idempotent, 9, true).await;
    assert_eq!(
        rejected.attempts, 1,
        "an unknown outcome must not be retried"
    );
}
