//! Tests of calls that overlap, or that fail at the same time.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use tokio::time::{Instant, advance};

use crate::breaker::{BreakerState, CircuitBreaker, Window};
use crate::test_support::ms;
use crate::{CircuitBreakerConfig, Classification, Pipeline, RetryConfig};

#[tokio::test(start_paused = true)]
async fn calls_that_fail_together_retry_at_different_times() {
    let retry = RetryConfig::exponential(ms(100)..=Duration::from_secs(10))
        .max_attempts(2)
        .no_budget();

    let pipeline = Pipeline::builder("jitter").retry(retry).idempotent();
    let pipeline = pipeline.build().expect("the config is valid");
    let started = Instant::now();
    let delays = join_all((0..20).map(|_| async {
        let failed = pipeline.call(|| async { Err::<u32, _>("down") }).await;
        failed.expect_err("the service is down");
        started.elapsed()
    }));

    // Timers have millisecond resolution, so some delays may coincide.
    assert!(BTreeSet::from_iter(delays.await).len() > 10);
}

#[tokio::test(start_paused = true)]
async fn running_classifier_does_not_block_other_calls() {
    let pipeline =
        Pipeline::builder("other").circuit_breaker(CircuitBreakerConfig::failure_rate(0.5));

    let pipeline = pipeline.build().expect("the config is valid");
    let succeed = || async { Ok::<u32, &'static str>(1) };
    let completed = AtomicBool::new(false);
    let classify = |_: &Result<u32, &'static str>| {
        let other = pipeline.call(succeed).now_or_never();
        completed.store(other == Some(Ok(1)), Ordering::Relaxed);
        Classification::Success
    };
    let call = pipeline.call_builder().classify(classify).call(succeed);
    assert_eq!(call.await, Ok(1));
    assert!(
        completed.load(Ordering::Relaxed),
        "the other call should complete"
    );
}

#[tokio::test(start_paused = true)]
async fn failures_within_one_instant_open_a_time_window() {
    let config = CircuitBreakerConfig::failure_rate(0.5)
        .window(Window::time(Duration::from_secs(10)))
        .min_calls(10);
    let breaker = CircuitBreaker::with_seed(config, 1).expect("the config is valid");
    let call = |classification| {
        let permit = breaker.try_acquire();
        permit
            .map(|permit| breaker.record(permit, classification, None))
            .is_ok()
    };

    // These fill the window.
    for _ in 0..101 {
        assert!(call(Classification::Success));
        advance(ms(100)).await;
    }

    let failed = (0..1_000).take_while(|_| call(Classification::Unknown));
    assert!(
        failed.count() <= 101,
        "should open once half of the calls have failed"
    );
    assert_eq!(breaker.state(), BreakerState::Open);
}
