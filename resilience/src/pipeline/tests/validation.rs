//! Tests for pipeline validation.

use super::*;
use crate::config_error::ConfigError;
use crate::hedge::HedgeConfig;
use crate::retry::{RetryBudgetConfig, RetryConfig};

fn build_error(builder: PipelineBuilder) -> ConfigError {
    builder.build().expect_err("the configuration is invalid")
}

fn retry() -> RetryConfig {
    RetryConfig::constant(ms(10))
}

fn builder() -> PipelineBuilder {
    Pipeline::builder("refused")
}

#[test]
fn incompatible_policies_fail_validation() {
    let attempt_timeout = ms(100);
    let timeout = ms(100);
    assert_eq!(
        build_error(builder().timeout(timeout).attempt_timeout(attempt_timeout)).key(),
        "attempt_timeout"
    );
    assert_eq!(
        build_error(
            builder()
                .circuit_breaker(sensitive_breaker())
                .timeout(timeout)
        )
        .key(),
        "timeout"
    );
    assert_eq!(
        build_error(
            builder()
                .attempt_timeout(attempt_timeout)
                .circuit_breaker(sensitive_breaker())
        )
        .key(),
        "attempt_timeout"
    );

    let misordered = builder()
        .circuit_breaker(sensitive_breaker())
        .retry(retry());
    let policy = "circuit_breaker";
    assert_eq!(build_error(misordered).key(), policy);

    let unspecified = || builder().retry(retry());
    assert_eq!(build_error(unspecified()).key(), "idempotent");
    assert!(unspecified().idempotent().build().is_ok());
    assert!(unspecified().non_idempotent().build().is_ok());

    let policy = "circuit_breaker";
    let duplicate = builder().circuit_breaker(sensitive_breaker());
    assert_eq!(
        build_error(duplicate.circuit_breaker(sensitive_breaker())).key(),
        policy
    );
}

#[test]
fn hedge_must_be_innermost_and_requires_declared_idempotency() {
    let hedge = || HedgeConfig::delay(ms(20));
    assert_eq!(
        build_error(
            builder()
                .hedge(hedge())
                .attempt_timeout(ms(100))
                .idempotent()
        )
        .key(),
        "hedge"
    );
    assert_eq!(build_error(builder().hedge(hedge())).key(), "idempotent");
    assert!(builder().hedge(hedge()).non_idempotent().build().is_ok());

    let with_attempt_timeout = || builder().attempt_timeout(ms(100)).idempotent();
    assert!(with_attempt_timeout().hedge(hedge()).build().is_ok());

    let attempt_timeout = ms(100);
    let timeout = ms(100);
    assert_eq!(
        build_error(
            builder()
                .timeout(timeout)
                .attempt_timeout(attempt_timeout)
                .idempotent()
                .hedge(hedge())
        )
        .key(),
        "attempt_timeout"
    );

    for budget in [
        hedge().budget(RetryBudgetConfig::default()),
        hedge().no_budget(),
    ] {
        let both = builder().retry(retry()).idempotent().hedge(budget);
        assert_eq!(build_error(both).key(), "hedge.budget");
        assert!(builder().idempotent().hedge(budget).build().is_ok());
    }

    let invalid = builder().idempotent().hedge(hedge().max_attempts(1));
    assert_eq!(build_error(invalid).key(), "hedge.max_attempts");
}

#[test]
fn invalid_policy_config_fails_validation() {
    let policy = "timeout";
    assert_eq!(build_error(builder().timeout(ms(0))).key(), policy);

    let policy = "attempt_timeout";
    let zero = builder().attempt_timeout(ms(0));
    assert_eq!(build_error(zero).key(), policy);

    let invalid = builder().idempotent().retry(retry().max_attempts(0));
    assert_eq!(build_error(invalid).key(), "retry.max_attempts");

    let invalid = builder().circuit_breaker(CircuitBreakerConfig::consecutive_failures(0));
    assert_eq!(
        build_error(invalid).key(),
        "circuit_breaker.consecutive_failures"
    );
}

#[tokio::test(start_paused = true)]
async fn maximum_timeout_does_not_overflow() {
    let pipeline = builder().timeout(Duration::MAX).build();
    let pipeline = pipeline.expect("the maximum timeout is valid");
    let result = pipeline.call(|| async {
        sleep(ms(1)).await;
        ServiceResult::Ok(7)
    });
    assert_eq!(result.await, Ok(7));
}

#[test]
fn idle_timeout_must_be_innermost_and_able_to_expire() {
    let idle = |builder: PipelineBuilder| builder.idle_timeout(ms(100));
    for (invalid, reason) in [
        (builder().idle_timeout(Duration::ZERO), "greater than zero"),
        (idle(builder().timeout(ms(100))), "limits the whole stream"),
        (
            idle(builder()).attempt_timeout(ms(1)),
            "after `attempt_timeout`",
        ),
        (
            idle(builder()).circuit_breaker(sensitive_breaker()),
            "after `circuit_breaker`",
        ),
    ] {
        let error = build_error(invalid);
        assert_eq!(error.key(), "idle_timeout");
        assert!(error.reason().contains(reason), "{error}");
    }

    let valid = idle(builder().timeout(ms(900)).attempt_timeout(ms(200)));
    assert!(
        valid
            .hedge(HedgeConfig::delay(ms(20)))
            .idempotent()
            .build()
            .is_ok()
    );
}
