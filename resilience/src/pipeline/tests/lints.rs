//! Tests for pipeline lints.

use super::*;
use crate::backoff::Jitter;
use crate::breaker::Window;
use crate::bulkhead::BulkheadConfig;
use crate::hedge::HedgeConfig;
use crate::rate_limit::RateLimiterConfig;
use crate::retry::{RetryBudgetConfig, RetryConfig};

fn lints(builder: PipelineBuilder) -> Vec<String> {
    let pipeline = builder
        .idempotent()
        .build()
        .expect("the policies are valid");
    pipeline.lints().iter().map(ToString::to_string).collect()
}

fn builder() -> PipelineBuilder {
    Pipeline::builder("doubtful")
}

/// Returns a retry with three attempts and backoff delays of up to 100 ms and 200 ms.
fn retry() -> RetryConfig {
    RetryConfig::exponential(ms(100)..=ms(1_000))
}

#[test]
fn valid_policies_produce_no_lints() {
    let all = builder()
        .timeout(ms(2_000))
        .retry(retry())
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5).slow_calls(ms(399), 0.5))
        .bulkhead(
            BulkheadConfig::max_concurrent_calls(1)
                .max_queued(1)
                .max_wait(ms(1_999)),
        )
        .rate_limit(RateLimiterConfig::per_second(10).max_wait(ms(1_999)))
        .attempt_timeout(ms(400));
    assert_eq!(lints(all), [""; 0]);
    assert_eq!(lints(builder()), [""; 0]);
}

#[test]
fn lints_attempts_exceeding_timeout() {
    let lints_with_timeout = |timeout_ms| {
        let call = builder().timeout(ms(timeout_ms)).retry(retry());
        lints(call.attempt_timeout(ms(400)))
    };
    assert_eq!(lints_with_timeout(1_500), [""; 0]);

    let expected = "retry: 3 attempts of 400ms plus 300ms of backoff exceed the timeout of 1.499s";
    assert_eq!(lints_with_timeout(1_499), [expected]);
}

#[test]
fn lints_backoff_exceeding_timeout() {
    let lints_with_timeout = |timeout_ms, retry: RetryConfig| {
        let call = builder().timeout(ms(timeout_ms)).retry(retry);
        lints(call.attempt_timeout(ms(1)))
    };
    let expected = "retry: a backoff of 200ms uses up the timeout of 200ms";
    assert_eq!(lints_with_timeout(200, retry()), [expected]);
    assert_eq!(lints_with_timeout(304, retry()), [""; 0]);
    assert_eq!(lints_with_timeout(200, retry().max_attempts(2)), [""; 0]);

    let decorrelated = || retry().jitter(Jitter::Decorrelated);
    let expected = "retry: a backoff of 900ms uses up the timeout of 304ms";
    assert_eq!(lints_with_timeout(304, decorrelated()), [expected]);
    assert_eq!(lints_with_timeout(200, retry().max_attempts(1)), [""; 0]);
}

#[test]
fn lints_missing_attempt_timeout() {
    let expected =
        "retry: the first of 3 attempts can use up the timeout of 2s; set attempt_timeout";
    let call = || builder().timeout(ms(2_000));
    assert_eq!(lints(call().retry(retry())), [expected]);
    assert_eq!(lints(builder().retry(retry())), [""; 0]);
    assert_eq!(lints(call().retry(retry().max_attempts(1))), [""; 0]);
}

#[test]
fn lints_max_wait_exceeding_timeout() {
    let bulkhead = |wait| {
        BulkheadConfig::max_concurrent_calls(1)
            .max_queued(1)
            .max_wait(wait)
    };
    let call = || builder().timeout(ms(100));
    let limit = RateLimiterConfig::per_second(10).max_wait(ms(150));
    assert_eq!(
        lints(call().bulkhead(bulkhead(ms(100))).rate_limit(limit)),
        [
            "bulkhead: a max_wait of 100ms uses up the timeout of 100ms",
            "rate_limit: a max_wait of 150ms uses up the timeout of 100ms",
        ]
    );

    let unbounded_wait = call().bulkhead(bulkhead(Duration::MAX));
    assert_eq!(
        lints(unbounded_wait),
        [""; 0],
        "an unbounded wait deliberately relies on the call timeout"
    );
    assert_eq!(lints(builder().bulkhead(bulkhead(ms(100)))), [""; 0]);
}

#[test]
fn lints_bulkhead_and_rate_limit_outside_retry() {
    let bulkhead = || BulkheadConfig::max_concurrent_calls(1);
    let limit = || RateLimiterConfig::per_second(10);
    let outside = builder().bulkhead(bulkhead()).rate_limit(limit());
    assert_eq!(
        lints(outside.retry(retry())),
        [
            "bulkhead: a permit is held during up to 300ms of backoff; add it after retry",
            "rate_limit: one permit covers up to 3 attempts; add it after retry",
        ]
    );

    let inside = builder().retry(retry());
    assert_eq!(
        lints(inside.bulkhead(bulkhead()).rate_limit(limit())),
        [""; 0]
    );

    let single_attempt = builder().bulkhead(bulkhead()).rate_limit(limit());
    assert_eq!(
        lints(single_attempt.retry(retry().max_attempts(1))),
        [""; 0]
    );
}

#[test]
fn lints_slow_call_threshold_above_timeout() {
    let breaker = || CircuitBreakerConfig::failure_rate(0.5).slow_calls(ms(400), 0.5);
    let call = builder().timeout(ms(400)).circuit_breaker(breaker());
    let expected =
        "circuit_breaker: slow-call threshold of 400ms is not below the timeout of 400ms";
    assert_eq!(lints(call), [expected]);

    let call = builder().timeout(ms(500)).circuit_breaker(breaker());
    let expected =
        "circuit_breaker: slow-call threshold of 400ms is not below the attempt_timeout of 300ms";
    assert_eq!(lints(call.attempt_timeout(ms(300))), [expected]);
}

#[test]
fn lints_hedge_delay_exceeding_timeout() {
    let hedge = || HedgeConfig::delay(ms(300));
    let expected = "hedge: delay of 300ms is not below the timeout of 300ms";
    assert_eq!(lints(builder().timeout(ms(300)).hedge(hedge())), [expected]);

    let call = builder().timeout(ms(900)).attempt_timeout(ms(200));
    let expected = "hedge: delay of 300ms is not below the attempt_timeout of 200ms";
    assert_eq!(lints(call.hedge(hedge())), [expected]);
    assert_eq!(lints(builder().timeout(ms(301)).hedge(hedge())), [""; 0]);

    let late = HedgeConfig::quantile(0.9).min_delay(ms(300));
    assert_eq!(lints(builder().timeout(ms(300)).hedge(late)).len(), 1);
    assert_eq!(lints(builder().hedge(hedge())), [""; 0]);
}

#[test]
fn lints_budget_that_stops_a_single_call() {
    let budget = |min| RetryBudgetConfig::ratio(0.2).min_per_second(min);
    let ten = |min| retry().max_attempts(10).budget(budget(min));
    let expected = "retry: the budget can stop a single call after 4 of 10 attempts; raise \
                    min_per_second or leave it unset";
    assert_eq!(lints(builder().retry(ten(3))), [expected]);
    assert_eq!(lints(builder().retry(ten(9))), [""; 0]);

    let spaced = RetryConfig::constant(ms(1_000)).jitter(Jitter::None);
    assert_eq!(lints(builder().retry(spaced.budget(budget(1)))), [""; 0]);

    let hedge = || HedgeConfig::delay(ms(10));
    let shared = lints(builder().retry(ten(9)).hedge(hedge()));
    assert_eq!(shared, [expected.replace("4 of 10", "10 of 20")]);

    let own = lints(builder().hedge(hedge().budget(budget(0))));
    let expected = expected
        .replace("retry", "hedge")
        .replace("4 of 10", "1 of 2");
    assert_eq!(own, [expected]);
}

#[test]
fn lints_backoff_exceeding_max_elapsed() {
    let limited = |max| builder().retry(retry().jitter(Jitter::None).max_elapsed(ms(max)));
    let expected =
        "retry: no retry can start, because a backoff of 100ms uses up the max_elapsed of 100ms";
    assert_eq!(lints(limited(100)), [expected]);
    assert_eq!(lints(limited(101)), [""; 0]);
}

#[test]
fn lints_window_that_cannot_reach_min_calls() {
    let default = || CircuitBreakerConfig::failure_rate(0.5);
    let timed = || default().window(Window::time(ms(10_000)));

    let behind_bulkhead = |breaker, limit| {
        let bulkhead = BulkheadConfig::max_concurrent_calls(limit);
        let builder = builder().circuit_breaker(breaker).bulkhead(bulkhead);
        lints(builder.attempt_timeout(ms(5_000)))
    };
    let expected = "circuit_breaker: min_calls is 20, but the bulkhead lets only 16 calls to a \
                    hung service fail within the window of 10s; use the default window or a \
                    count-based one";
    assert_eq!(behind_bulkhead(timed(), 8), [expected]);
    assert_eq!(behind_bulkhead(timed(), 10), [""; 0]);

    let counted = default().window(Window::calls(20));
    for breaker in [default(), counted, timed().or_consecutive_failures(5)] {
        assert_eq!(behind_bulkhead(breaker, 1), [""; 0]);
    }

    let behind_limit = |limit| lints(builder().circuit_breaker(timed()).rate_limit(limit));
    let expected = [expected.replace("bulkhead", "rate_limit")];
    let sliding = RateLimiterConfig::per(8, ms(5_000)).sliding_window();
    assert_eq!(behind_limit(sliding), expected);

    let bucket = |burst| RateLimiterConfig::per_second(1).burst(burst);
    assert_eq!(behind_limit(bucket(6)), expected);
    assert_eq!(behind_limit(bucket(10)), [""; 0]);
}

#[test]
fn rate_limit_before_a_queue_or_a_hedge_is_reported() {
    let rate = RateLimiterConfig::per_second(10);
    let unqueued = BulkheadConfig::max_concurrent_calls(4);
    let queued = unqueued.clone().max_queued(200).max_wait(ms(100));
    let lints = |builder: PipelineBuilder| builder.build().unwrap().lints();
    let limited = Pipeline::builder("shop").rate_limit(rate.clone());

    let expected = Lint::QueueBypassesRateLimit { max_queued: 200 };
    assert_eq!(lints(limited.clone().bulkhead(queued.clone())), [expected]);
    assert_eq!(lints(limited.clone().bulkhead(unqueued)), []);

    let hedged = limited.hedge(HedgeConfig::delay(ms(10)).max_attempts(2));
    let expected = Lint::HedgesBypassRateLimit { max_attempts: 2 };
    assert_eq!(lints(hedged.idempotent()), [expected]);
    assert_eq!(
        lints(Pipeline::builder("shop").bulkhead(queued).rate_limit(rate)),
        []
    );
}
