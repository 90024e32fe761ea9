//! Checks that configuration files produce the same builders as the equivalent code.

use super::*;
use crate::adaptive::AdaptiveLimiterConfig;
use crate::backoff::{Backoff, Jitter};
use crate::breaker::{CircuitBreakerConfig, HalfOpen, OnCancel, Window};
use crate::bulkhead::BulkheadConfig;
use crate::hedge::HedgeConfig;
use crate::rate_limit::RateLimiterConfig;
use crate::retry::{RetryBudgetConfig, RetryConfig};
use crate::shed::LoadShedderConfig;
use crate::throttle::ThrottleConfig;

fn shop_builder() -> PipelineBuilder {
    Pipeline::builder("shop")
}

fn builder_with_every_option() -> PipelineBuilder {
    let backoff = Backoff::exponential(ms(20)..=secs(2))
        .factor(3.0)
        .jitter(Jitter::Equal);
    let retry = RetryConfig::new(backoff)
        .max_attempts(4)
        .max_elapsed(ms(1_500))
        .max_retry_after(secs(10))
        .budget(RetryBudgetConfig::ratio(0.1).min_per_second(5));

    let breaker = CircuitBreakerConfig::failure_rate(0.4)
        .or_consecutive_failures(7)
        .slow_calls(secs(1), 0.8)
        .window(Window::calls(200))
        .min_calls(50)
        .open_duration(secs(9))
        .max_retry_after(secs(60))
        .half_open(HalfOpen::Ramp(secs(3)))
        .half_open_timeout(secs(30))
        .on_cancel(OnCancel::Failure);

    shop_builder()
        .timeout(secs(2))
        .retry(retry)
        .circuit_breaker(breaker)
        .bulkhead(
            BulkheadConfig::max_concurrent_calls(64)
                .max_queued(128)
                .max_wait(ms(50))
                .lifo(),
        )
        .rate_limit(
            RateLimiterConfig::per(100, secs(60))
                .burst(20)
                .max_wait(ms(50)),
        )
        .attempt_timeout(ms(400))
        .idempotent()
}

#[test]
fn every_policy_option_is_configurable() {
    let text = r#"
        [instances.shop]
        idempotent = true
        attempt_timeout = "400ms"
        timeout = "2s"

        [instances.shop.retry]
        max_attempts = 4
        max_elapsed = "1500ms"
        max_retry_after = "10s"
        backoff = { min = "20ms", max = "2s", factor = 3, jitter = "equal" }
        budget = { ratio = 0.1, min_per_second = 5 }

        [instances.shop.circuit_breaker]
        failure_rate = 0.4
        consecutive_failures = 7
        slow_calls = { duration_threshold = "1s", rate_threshold = 0.8 }
        window = 200
        min_calls = 50
        open_duration = "9s"
        max_retry_after = "1m"
        half_open = { ramp = "3s" }
        half_open_timeout = "30s"
        on_cancel = "failure"

        [instances.shop.rate_limit]
        permits = 100
        period = "1m"
        burst = 20
        max_wait = "50ms"

        [instances.shop.bulkhead]
        max_concurrent_calls = 64
        max_queued = 128
        max_wait = "50ms"
        order = "lifo"
    "#;

    let expected = builder_with_every_option();
    assert_eq!(
        parse_shop(text),
        expected,
        "policy order should not depend on key order"
    );
}

#[test]
fn omitted_settings_match_builder_defaults() {
    let text = r#"
        [instances.shop]
        retry = {}
        idempotent = false
        circuit_breaker = {}
        rate_limit = { permits = 5 }
        bulkhead = { max_concurrent_calls = 5 }
        throttle = {}
        adaptive_concurrency = { algorithm = "vegas" }
    "#;

    let expected = shop_builder()
        .retry(RetryConfig::exponential(ms(50)..=secs(1)))
        .non_idempotent()
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
        .throttle(ThrottleConfig::default())
        .bulkhead(BulkheadConfig::max_concurrent_calls(5))
        .rate_limit(RateLimiterConfig::per_second(5))
        .adaptive_concurrency(AdaptiveLimiterConfig::vegas());
    assert_eq!(parse_shop(text), expected);
    assert_eq!(parse_shop("[instances.shop]"), shop_builder());
}

#[test]
fn every_overload_policy_option_is_configurable() {
    let text = r#"
        [instances.shop]
        idempotent = true
        throttle = { factor = 1.5, window = "30s", min_calls = 5, per_criticality = false }
        bulkhead = { max_concurrent_calls = 4, max_queued = 9, max_wait = "1s" }
        load_shed = { target_delay = "5ms", interval = "70ms" }
        hedge = { quantile = 0.9, min_delay = "3ms", max_attempts = 3, budget = { ratio = 0.1 } }

        [instances.shop.adaptive_concurrency]
        algorithm = "aimd"
        min_limit = 2
        max_limit = 50
        initial_limit = 9
        window = "1s"
        failure_rate = 0.2
        latency_threshold = "80ms"
    "#;

    let throttle = ThrottleConfig::default()
        .factor(1.5)
        .window(secs(30))
        .min_calls(5)
        .ignore_criticality();

    let limit = AdaptiveLimiterConfig::aimd()
        .limit_range(2..=50)
        .initial_limit(9)
        .window(secs(1))
        .failure_rate(0.2)
        .latency_threshold(ms(80));

    let hedge = HedgeConfig::quantile(0.9)
        .min_delay(ms(3))
        .max_attempts(3)
        .budget(RetryBudgetConfig::ratio(0.1));

    let expected = shop_builder()
        .throttle(throttle)
        .bulkhead(
            BulkheadConfig::max_concurrent_calls(4)
                .max_queued(9)
                .max_wait(secs(1)),
        )
        .load_shed(LoadShedderConfig::queue_delay(ms(5)).interval(ms(70)))
        .adaptive_concurrency(limit)
        .hedge(hedge)
        .idempotent();
    assert_eq!(parse_shop(text), expected);

    let text = r#"
        [instances.shop]
        idempotent = true
        load_shed = { max_in_flight = 7 }
        adaptive_concurrency = { algorithm = "gradient2" }
        hedge = { delay = "20ms", budget = false }
    "#;

    let expected = shop_builder()
        .load_shed(LoadShedderConfig::in_flight(7))
        .adaptive_concurrency(AdaptiveLimiterConfig::gradient2())
        .hedge(HedgeConfig::delay(ms(20)).no_budget())
        .idempotent();
    assert_eq!(parse_shop(text), expected);
}

#[test]
fn alternative_setting_forms_are_parsed() {
    let text = r#"
        [instances.shop]
        idempotent = false
        retry = { backoff = "20ms", budget = false }
        rate_limit = { permits = 5, kind = "sliding_window" }

        [instances.shop.circuit_breaker]
        failure_rate = false
        consecutive_failures = 3
        half_open = { calls = 4 }
        window = "3s"
    "#;

    let breaker = CircuitBreakerConfig::consecutive_failures(3)
        .half_open(HalfOpen::Calls(4))
        .window(Window::time(secs(3)));
    let expected = shop_builder()
        .retry(RetryConfig::constant(ms(20)).no_budget())
        .circuit_breaker(breaker)
        .rate_limit(RateLimiterConfig::per_second(5).sliding_window())
        .non_idempotent();
    assert_eq!(parse_shop(text), expected);

    let text = r#"
        [instances.shop]
        retry.backoff = { schedule = "fibonacci", jitter = "none" }
        idempotent = false
        circuit_breaker.open_duration = { max = "20s" }
    "#;
    let backoff = Backoff::fibonacci(ms(50)..=secs(1)).jitter(Jitter::None);
    let open = Backoff::exponential(secs(5)..=secs(20)).jitter(Jitter::Equal);
    let expected = shop_builder()
        .retry(RetryConfig::new(backoff))
        .non_idempotent()
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5).open_backoff(open));
    assert_eq!(parse_shop(text), expected);
}
