//! Tests of fault sampling, and of how outer policies handle injected faults.

use std::cell::Cell;
use std::time::Duration;

use futures::poll;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use tokio::time::Instant;

use super::{ChaosConfig, InjectedFault};
use crate::backoff::Jitter;
use crate::breaker::{BreakerState, CircuitBreakerConfig};
use crate::call_effect::Outcome;
use crate::hedge::HedgeConfig;
use crate::pipeline::{CallError, Pipeline, PipelineBuilder, RejectReason, Rejected};
use crate::retry::RetryConfig;
use crate::test_support::ms;

type TestResult = Result<u32, &'static str>;

fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().expect("valid pipeline")
}

/// Returns a builder with a fixed seed, so that tests are deterministic.
fn builder() -> PipelineBuilder {
    Pipeline::builder("wild").non_idempotent().seed(1)
}

/// Makes one call. Returns its result, the number of times the service was called, and the elapsed
/// time.
async fn call(pipeline: &Pipeline) -> (Result<u32, CallError<&'static str>>, u32, Duration) {
    let calls = Cell::new(0);
    let started_at = Instant::now();
    let result = pipeline.call(|| {
        calls.set(calls.get() + 1);
        async { TestResult::Ok(7) }
    });
    let result = result.await;
    (result, calls.get(), started_at.elapsed())
}

fn rejected(result: Result<u32, CallError<&'static str>>) -> Rejected {
    match result {
        Err(CallError::Rejected(rejected, _)) => rejected,
        other => panic!("expected a rejection, got {other:?}"),
    }
}

#[test]
fn invalid_config_is_rejected() {
    let chaos = ChaosConfig::new;
    for rate in [-0.1, 1.1, f64::INFINITY] {
        assert_eq!(
            chaos().refused_rate(rate).validate().unwrap_err().key(),
            "chaos.refused_rate"
        );
        assert_eq!(
            chaos().unknown_rate(rate).validate().unwrap_err().key(),
            "chaos.unknown_rate"
        );
        assert_eq!(
            chaos()
                .latency(rate, ms(1)..=ms(2))
                .validate()
                .unwrap_err()
                .key(),
            "chaos.latency"
        );
    }

    assert!(chaos().refused_rate(f64::NAN).validate().is_err());
    let refused = 0.6;
    let unknown = 0.5;
    let both = chaos().refused_rate(refused).unknown_rate(unknown);
    assert_eq!(both.validate().unwrap_err().key(), "chaos.unknown_rate");

    let min = ms(2);
    let max = ms(1);
    assert_eq!(
        chaos()
            .latency(0.1, min..=max)
            .validate()
            .unwrap_err()
            .key(),
        "chaos.latency"
    );

    let zero_latency = chaos().latency(0.1, ms(0)..=ms(0));
    assert_eq!(zero_latency.validate().unwrap_err().key(), "chaos.latency");
    assert_eq!(chaos().validate(), Ok(()));
}

#[test]
fn fault_rates_match_config_and_are_deterministic_per_seed() {
    let chaos = ChaosConfig::new().refused_rate(0.2).unknown_rate(0.1);
    let chaos = chaos.latency(0.3, ms(10)..=ms(20));
    let sample = |seed| {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        (0..10_000)
            .map(|_| chaos.sample(&mut rng))
            .collect::<Vec<_>>()
    };

    let faults = sample(1);
    let count_where = |predicate: fn(&InjectedFault) -> bool| {
        faults.iter().filter(|fault| predicate(fault)).count()
    };
    let near = |count: usize, expected: usize| count.abs_diff(expected) < 200;
    assert!(near(
        count_where(|fault| fault.failure == Some(Outcome::Refused)),
        2_000
    ));
    assert!(near(
        count_where(|fault| fault.failure == Some(Outcome::Unknown)),
        1_000
    ));
    assert!(near(
        count_where(|fault| fault.latency > Duration::ZERO),
        3_000
    ));
    assert!(near(count_where(|fault| fault.latency > ms(15)), 1_500));

    let in_range = |fault: &InjectedFault| {
        fault.latency.is_zero() || (ms(10)..=ms(20)).contains(&fault.latency)
    };
    assert!(faults.iter().all(in_range));
    assert_eq!(faults, sample(1));
    assert_ne!(faults, sample(2));
}

#[test]
fn invalid_config_does_not_panic() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for rate in [f64::NAN, f64::INFINITY, -1.0, 2.0] {
        let chaos = ChaosConfig::new().refused_rate(rate).unknown_rate(rate);
        chaos.clone().latency(rate, ms(9)..=ms(1)).sample(&mut rng);
        chaos.latency(rate, ms(1)..=Duration::MAX).sample(&mut rng);
    }
}

#[tokio::test(start_paused = true)]
async fn default_config_injects_nothing() {
    let pipeline = build(builder().chaos(ChaosConfig::new()));
    for _ in 0..100 {
        assert_eq!(call(&pipeline).await, (Ok(7), 1, ms(0)));
    }
}

#[tokio::test(start_paused = true)]
async fn injected_failure_rejects_without_calling_service() {
    let cases = [
        (ChaosConfig::new().refused_rate(1.0), Outcome::Refused),
        (ChaosConfig::new().unknown_rate(1.0), Outcome::Unknown),
    ];

    for (chaos, outcome) in cases {
        let (result, calls, elapsed) = call(&build(builder().chaos(chaos))).await;
        let rejected = rejected(result);
        assert_eq!(rejected.reason, RejectReason::Chaos(outcome));
        assert_eq!(rejected.reason.policy(), "chaos");
        assert_eq!((rejected.outcome(), rejected.attempts), (outcome, 1));
        assert_eq!((calls, elapsed), (0, ms(0)));

        let text = format!(
            "call through pipeline \"wild\" failed: injected fault with outcome {outcome} \
             (attempts: 1)"
        );
        assert_eq!(rejected.to_string(), text);
    }
}

#[tokio::test(start_paused = true)]
async fn outer_policies_treat_injected_failure_as_service_failure() {
    let breaker = CircuitBreakerConfig::consecutive_failures(2).open_duration(ms(1_000));
    let pipeline = build(
        builder()
            .circuit_breaker(breaker)
            .chaos(ChaosConfig::new().refused_rate(1.0)),
    );

    for _ in 0..2 {
        let reason = rejected(call(&pipeline).await.0).reason;
        assert_eq!(reason, RejectReason::Chaos(Outcome::Refused));
    }

    let reason = rejected(call(&pipeline).await.0).reason;
    assert_eq!(reason, RejectReason::Breaker(BreakerState::Open));

    let retry = || {
        RetryConfig::constant(ms(10))
            .jitter(Jitter::None)
            .no_budget()
    };
    let attempts = async |builder: PipelineBuilder, chaos: ChaosConfig| {
        let pipeline = build(builder.retry(retry()).chaos(chaos));
        rejected(call(&pipeline).await.0).attempts
    };

    let chaos = ChaosConfig::new();
    assert_eq!(
        attempts(builder(), chaos.clone().refused_rate(1.0)).await,
        3
    );
    assert_eq!(
        attempts(builder(), chaos.clone().unknown_rate(1.0)).await,
        1
    );

    let idempotent = builder().idempotent();
    assert_eq!(attempts(idempotent, chaos.unknown_rate(1.0)).await, 3);
}

#[tokio::test(start_paused = true)]
async fn injected_latency_delays_call_and_counts_toward_timeout() {
    let with_latency = ChaosConfig::new().latency(1.0, ms(30)..=ms(30));
    let pipeline = build(builder().chaos(with_latency.clone()));
    assert_eq!(call(&pipeline).await, (Ok(7), 1, ms(30)));

    let faulty = build(builder().chaos(with_latency.clone().unknown_rate(1.0)));
    let (result, calls, elapsed) = call(&faulty).await;
    let reason = rejected(result).reason;
    assert_eq!(reason, RejectReason::Chaos(Outcome::Unknown));
    assert_eq!((calls, elapsed), (0, ms(30)));

    let breaker = CircuitBreakerConfig::consecutive_failures(1).open_duration(ms(1_000));
    let with_timeout = build(
        builder()
            .circuit_breaker(breaker)
            .attempt_timeout(ms(20))
            .chaos(with_latency),
    );

    let (result, calls, elapsed) = call(&with_timeout).await;
    let rejected = rejected(result);
    assert_eq!(rejected.reason, RejectReason::AttemptTimeout(ms(20)));
    assert_eq!(
        (rejected.outcome(), rejected.attempts),
        (Outcome::Unknown, 1)
    );
    assert_eq!((calls, elapsed), (0, ms(20)));

    let reason = self::rejected(call(&with_timeout).await.0).reason;
    assert_eq!(
        reason,
        RejectReason::Breaker(BreakerState::Open),
        "the timeout counts as a breaker failure"
    );
}

#[tokio::test(start_paused = true)]
async fn call_dropped_during_injected_latency_counts_as_started() {
    let breaker = CircuitBreakerConfig::consecutive_failures(1).open_duration(ms(1_000));
    let breaker = breaker.on_cancel(crate::breaker::OnCancel::Failure);
    let with_latency = ChaosConfig::new().latency(1.0, ms(30)..=ms(30));
    let pipeline = build(builder().circuit_breaker(breaker).chaos(with_latency));
    let mut dropped = Box::pin(call(&pipeline));
    assert!(poll!(&mut dropped).is_pending());

    drop(dropped);
    let reason = rejected(call(&pipeline).await.0).reason;
    assert_eq!(reason, RejectReason::Breaker(BreakerState::Open));
}

#[test]
fn chaos_must_be_innermost_policy_except_for_hedge() {
    let limit = ms(100);
    let inner = "attempt_timeout";
    let outside = builder()
        .chaos(ChaosConfig::new())
        .attempt_timeout(limit)
        .build();
    let error = outside.expect_err("chaos must be inside the attempt timeout");
    assert_eq!(error.key(), "chaos");
    assert!(error.reason().contains(inner), "{error}");

    let hedged = builder().idempotent().attempt_timeout(limit);
    let hedged = hedged
        .chaos(ChaosConfig::new())
        .hedge(HedgeConfig::delay(ms(10)));
    assert!(hedged.build().is_ok());

    let invalid = builder()
        .chaos(ChaosConfig::new().refused_rate(2.0))
        .build();
    assert_eq!(invalid.unwrap_err().key(), "chaos.refused_rate");
}
