//! Tests for load shedding, throttling and adaptive concurrency in a pipeline.

use futures::future::join_all;
use futures::poll;

use super::*;
use crate::adaptive::AdaptiveLimiterConfig;
use crate::backoff::Jitter;
use crate::bulkhead::BulkheadConfig;
use crate::rate_limit::RateLimiterConfig;
use crate::retry::RetryConfig;
use crate::shed::{Criticality, LoadShedderConfig, ShedReason};
use crate::throttle::ThrottleConfig;

fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().expect("the policies are valid")
}

/// Returns a seeded builder, so that runs are reproducible.
fn builder() -> PipelineBuilder {
    Pipeline::builder("overloaded").non_idempotent().seed(1)
}

async fn call(pipeline: &Pipeline, work: Duration) -> Result<u32, CallError<&'static str>> {
    let result = pipeline.call(|| async {
        sleep(work).await;
        ServiceResult::Ok(7)
    });
    result.await
}

/// Returns a bulkhead with two permits and a practically unbounded queue.
fn queueing_bulkhead() -> BulkheadConfig {
    BulkheadConfig::max_concurrent_calls(2)
        .max_queued(10_000)
        .max_wait(ms(60_000))
}

/// Starts `calls` calls of 10 ms each, one every 2 ms. Returns each call's latency or reject
/// reason.
async fn run_overload(pipeline: &Pipeline, calls: u64) -> Vec<Result<Duration, RejectReason>> {
    let start = Instant::now();
    let calls = (0..calls).map(async |index| {
        sleep(ms(index * 2)).await;
        let arrived = Instant::now();
        match call(pipeline, ms(10)).await {
            Ok(_) => Ok(arrived.elapsed()),
            result => Err(expect_rejected(result).reason),
        }
    });

    let results = join_all(calls).await;
    assert!(start.elapsed() < ms(600_000));

    results
}

#[tokio::test(start_paused = true)]
async fn codel_bounds_queue_delay_under_sustained_overload() {
    let shed = LoadShedderConfig::queue_delay(ms(20));
    let pipeline = build(builder().bulkhead(queueing_bulkhead()).load_shed(shed));
    let results = run_overload(&pipeline, 2_000).await;
    assert!(
        results[..25].iter().all(Result::is_ok),
        "the initial burst should be served"
    );

    let served: Vec<_> = results[500..]
        .iter()
        .filter_map(|result| result.ok())
        .collect();

    // Two of five calls are served. Each waits up to twice the target and then takes 10 ms.
    assert!((550..650).contains(&served.len()), "{}", served.len());
    let longest = served.iter().max().expect("some calls are served");
    assert!(*longest <= ms(51), "{longest:?}");

    let reasons = results.iter().filter_map(|result| result.err());
    for reason in reasons {
        assert!(
            matches!(
                reason,
                RejectReason::LoadShed(ShedReason::QueueDelay { .. })
            ),
            "{reason:?}"
        );
        assert_eq!(reason.policy(), "load_shed");
    }
}

#[tokio::test(start_paused = true)]
async fn queue_delay_is_reset_for_each_retry() {
    let retry = RetryConfig::constant(ms(500))
        .jitter(Jitter::None)
        .no_budget();
    let policies = builder().retry(retry.max_attempts(5)).idempotent();
    let rate_limit = RateLimiterConfig::per_second(1_000).max_wait(ms(1_000));

    let pipeline = build(
        policies
            .rate_limit(rate_limit)
            .load_shed(LoadShedderConfig::queue_delay(ms(1))),
    );
    let start = Instant::now();
    let calls = Cell::new(0);
    let result = pipeline.call(|| {
        calls.set(calls.get() + 1);
        async { ServiceResult::Err("down") }
    });
    assert_eq!(
        result.await,
        Err(CallError::Inner(
            "down",
            Outcome::Unknown,
            Some(GiveUpReason::AttemptsExhausted)
        ))
    );
    assert_eq!((calls.get(), start.elapsed()), (5, ms(2_000)));
}

#[tokio::test(start_paused = true)]
async fn in_flight_calls_are_counted_until_completed_or_dropped() {
    let config = LoadShedderConfig::in_flight(3).watermarks(Criticality::Critical, 0.95..=1.0);
    let pipeline = build(builder().load_shed(config));
    for _ in 0..3 {
        let mut calls: Vec<_> = (0..3)
            .map(|_| Box::pin(pipeline.call(pending::<ServiceResult>)))
            .collect();
        for call in &mut calls {
            assert!(poll!(call).is_pending());
        }

        let rejected = expect_rejected(call(&pipeline, ms(1)).await);
        assert_eq!(rejected.outcome(), Outcome::Refused);

        let text = "call through pipeline \"overloaded\" failed: \
                    the critical call was shed at a utilization of 100 %";
        assert_eq!(rejected.to_string(), text);
    }

    for _ in 0..9 {
        assert_eq!(call(&pipeline, ms(1)).await, Ok(7));
    }
}

#[tokio::test(start_paused = true)]
async fn least_critical_calls_are_shed_first() {
    let pipeline = build(builder().load_shed(LoadShedderConfig::in_flight(10)));
    let admits = async |criticality: Criticality| {
        let call = pipeline.call_builder().criticality(criticality);
        call.call(|| async { ServiceResult::Ok(7) }).await.is_ok()
    };

    let mut in_flight = Vec::new();
    for (additional, served) in [
        (0, [true, true, true, true]),
        (7, [false, false, true, true]),
        (1, [false, false, true, true]),
        (1, [false, false, false, true]),
        (1, [false, false, false, false]),
    ] {
        for _ in 0..additional {
            let call = pipeline
                .call_builder()
                .criticality(Criticality::CriticalPlus);
            let mut call = Box::pin(call.call(pending::<ServiceResult>));
            assert!(poll!(&mut call).is_pending());

            in_flight.push(call);
        }

        for (criticality, expected) in Criticality::ALL.into_iter().zip(served) {
            // Between its watermarks, a criticality is shed at random.
            let is_probabilistic = in_flight.len() == 7
                && criticality == Criticality::SheddablePlus
                || in_flight.len() == 9 && criticality == Criticality::Critical;
            if !is_probabilistic {
                let in_flight_count = in_flight.len();
                assert_eq!(
                    admits(criticality).await,
                    expected,
                    "{criticality} at {in_flight_count}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn throttle_tracks_each_criticality_separately() {
    let pipeline = build(builder().throttle(ThrottleConfig::default()));
    for _ in 0..1_000 {
        let batch = pipeline.call_builder().criticality(Criticality::Sheddable);
        let refused = batch
            .call(|| async { ServiceResult::Err("overloaded") })
            .await;
        assert!(refused.is_err());
        assert_eq!(call(&pipeline, ms(0)).await, Ok(7));
    }
}

#[tokio::test(start_paused = true)]
async fn throttle_rejects_most_calls_to_failing_service() {
    let policies = builder().circuit_breaker(CircuitBreakerConfig::consecutive_failures(10_000));
    let pipeline = build(policies.throttle(ThrottleConfig::default()));
    let called = Cell::new(0);
    let mut reasons = Vec::new();
    for _ in 0..1_000 {
        let result = pipeline.call(|| {
            called.set(called.get() + 1);
            async { ServiceResult::Err("overloaded") }
        });
        if let Err(CallError::Rejected(rejected, _)) = result.await {
            reasons.push(rejected.reason);
        }
    }

    assert!(called.get() < 100, "{}", called.get());
    assert_eq!(reasons.len(), 1_000 - called.get());
    assert!(reasons.iter().all(|reason| reason.policy() == "throttle"));

    advance(ms(120_000)).await;
    assert_eq!(call(&pipeline, ms(1)).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn throttle_ignores_policy_rejections_and_dropped_calls() {
    let rate_limit = RateLimiterConfig::per(1, ms(3_600_000));
    let pipeline = build(
        builder()
            .throttle(ThrottleConfig::default())
            .rate_limit(rate_limit),
    );
    assert_eq!(call(&pipeline, ms(1)).await, Ok(7));

    for _ in 0..200 {
        let rejected = expect_rejected(call(&pipeline, ms(1)).await);
        assert_eq!(rejected.reason, RejectReason::RateLimit);
    }

    let pipeline = build(builder().throttle(ThrottleConfig::default()));
    for _ in 0..200 {
        let mut dropped = Box::pin(pipeline.call(pending::<ServiceResult>));
        assert!(poll!(&mut dropped).is_pending());
    }

    advance(ms(30_000)).await;
    assert_eq!(call(&pipeline, ms(1)).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn adaptive_limit_falls_on_timeouts_and_releases_permits() {
    let limit = AdaptiveLimiterConfig::aimd().initial_limit(20);
    let pipeline = build(
        builder()
            .adaptive_concurrency(limit)
            .attempt_timeout(ms(200)),
    );

    let rejected_in_burst = async |work| {
        let results = join_all((0..30).map(|_| call(&pipeline, work))).await;
        let reasons = results.into_iter().filter_map(|result| match result {
            Err(CallError::Rejected(rejected, _)) => Some(rejected.reason),
            _ => None,
        });
        reasons
            .filter(|reason| matches!(reason, RejectReason::Adaptive(_)))
            .count()
    };
    assert_eq!(rejected_in_burst(ms(10)).await, 10);

    // The first timeout closes the window of successful calls, which raises the limit to 21.
    for (round, expected) in [10, 9, 12].into_iter().enumerate() {
        assert_eq!(
            rejected_in_burst(ms(1_000)).await,
            expected,
            "round {round}"
        );
    }

    let mut hanging: Vec<_> = (0..5)
        .map(|_| Box::pin(call(&pipeline, ms(9_000))))
        .collect();
    for call in &mut hanging {
        assert!(poll!(call).is_pending());
    }

    drop(hanging);
    assert_eq!(
        rejected_in_burst(ms(10)).await,
        12,
        "dropped calls should release their permits"
    );
}

#[test]
fn invalid_overload_policies_fail_validation() {
    let error =
        |builder: PipelineBuilder| builder.build().expect_err("the configuration is invalid");
    let retry = || RetryConfig::constant(ms(10));
    let policy = "throttle";
    let misordered = builder().throttle(ThrottleConfig::default()).retry(retry());
    assert_eq!(error(misordered).key(), policy);

    let policy = "adaptive_concurrency";
    let misordered = builder().adaptive_concurrency(AdaptiveLimiterConfig::vegas());
    assert_eq!(error(misordered.retry(retry())).key(), policy);

    let shed = || LoadShedderConfig::queue_delay(ms(10));
    for without_queue in [
        builder(),
        builder().bulkhead(BulkheadConfig::max_concurrent_calls(1)),
        builder().bulkhead(queueing_bulkhead().lifo()),
        builder().rate_limit(RateLimiterConfig::per_second(1)),
    ] {
        assert_eq!(
            error(without_queue.load_shed(shed())).key(),
            "load_shed.target_delay"
        );
    }

    let misordered = builder().load_shed(shed()).bulkhead(queueing_bulkhead());
    assert_eq!(error(misordered).key(), "load_shed.target_delay");

    let invalid = builder().load_shed(LoadShedderConfig::in_flight(0));
    assert_eq!(error(invalid).key(), "load_shed.max_in_flight");

    let invalid = builder().throttle(ThrottleConfig::default().window(ms(0)));
    assert_eq!(error(invalid).key(), "throttle.window");

    let invalid = builder().adaptive_concurrency(AdaptiveLimiterConfig::aimd().window(ms(0)));
    assert_eq!(error(invalid).key(), "adaptive_concurrency.window");
}
