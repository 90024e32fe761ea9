//! Tests for the defaults that depend on the other policies of a pipeline.

use futures::future::join_all;

use super::*;
use crate::retry::RetryBudgetConfig;
use crate::{BulkheadConfig, HedgeConfig, Registry, RetryConfig};

fn builder() -> PipelineBuilder {
    Pipeline::builder("shop").idempotent().seed(7)
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Makes one call whose attempts all fail at once, and returns their number.
async fn attempts_of_failing_call(pipeline: &Pipeline) -> u32 {
    let attempts = Cell::new(0);
    let call = pipeline.call(|| {
        attempts.set(attempts.get() + 1);
        async { ServiceResult::Err("down") }
    });
    assert!(call.await.is_err());

    attempts.get()
}

#[tokio::test(start_paused = true)]
async fn call_on_idle_pipeline_gets_all_its_attempts() {
    let registry = Registry::new();
    let reconfigured = registry.insert(builder()).unwrap();
    for backoff in [ms(0)..=ms(0), ms(50)..=ms(5_000)] {
        for (retries, hedges) in [(3, 1), (10, 1), (100, 1), (3, 2), (10, 5), (1, 5), (0, 5)] {
            let retry = match backoff.end().is_zero() {
                true => RetryConfig::constant(ms(0)).budget(RetryBudgetConfig::ratio(0.1)),
                false => RetryConfig::exponential(backoff.clone()),
            };

            let mut builder = builder();
            if retries > 0 {
                builder = builder.retry(retry.max_attempts(retries));
            }

            if hedges > 1 {
                builder = builder.hedge(HedgeConfig::delay(ms(10)).max_attempts(hedges));
            }

            registry.update(builder.clone()).unwrap();
            let pipeline = builder.build().unwrap();
            assert_eq!(pipeline.lints(), []);

            for pipeline in [&pipeline, &pipeline, &reconfigured] {
                let attempts = attempts_of_failing_call(pipeline).await;
                assert_eq!(attempts, retries.max(1) * hedges, "{retries} × {hedges}");
                advance(secs(10)).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reserve_does_not_raise_the_retry_rate_of_a_storm() {
    // The limit is the minimum of 3 per second, the reserve of 99 per 10 s, or 20% of the calls.
    for (max_attempts, calls_per_second, retries_per_second) in
        [(10, 5, 3), (100, 5, 10), (100, 100, 20)]
    {
        let retry = RetryConfig::constant(ms(10)).max_attempts(max_attempts);
        let pipeline = builder().retry(retry).build().unwrap();
        let mut retries = 0;
        for _ in 0..60 * calls_per_second {
            let (attempts, ()) = tokio::join!(
                attempts_of_failing_call(&pipeline),
                sleep(secs(1) / calls_per_second)
            );
            retries += attempts - 1;
        }

        let limit = 60 * retries_per_second + max_attempts;
        assert!(
            (limit / 2..=limit).contains(&retries),
            "{retries} of {limit}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn default_breaker_opens_for_a_hung_service_behind_any_bulkhead() {
    for (limit, timeout, interval) in [(8, 5, 1), (1, 5, 1), (1, 120, 10), (64, 1, 600)] {
        let pipeline = builder()
            .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5).open_duration(secs(999_999)))
            .bulkhead(BulkheadConfig::max_concurrent_calls(limit))
            .attempt_timeout(secs(timeout))
            .build()
            .unwrap();

        for _ in 0..1_000 {
            assert_eq!(
                pipeline.call(|| async { ServiceResult::Ok(7) }).await,
                Ok(7)
            );
        }

        let calls = (0..300).map(async |number| {
            sleep(secs(interval * number)).await;
            expect_rejected(pipeline.call(pending::<ServiceResult>).await).reason
        });
        let reasons = join_all(calls).await;
        let is_timeout = |reason: &&_| matches!(reason, RejectReason::AttemptTimeout(_));
        let timeouts = reasons.iter().filter(is_timeout).count();
        assert!(
            (10..=20 + limit).contains(&timeouts),
            "{timeouts} behind {limit}"
        );
        assert_eq!(reasons[299], RejectReason::Breaker(BreakerState::Open));
    }
}

#[tokio::test(start_paused = true)]
async fn default_breaker_closes_although_trial_calls_take_minutes() {
    let breaker = || CircuitBreakerConfig::failure_rate(0.5);
    for builder in [
        builder().timeout(secs(120)).circuit_breaker(breaker()),
        builder()
            .circuit_breaker(breaker())
            .attempt_timeout(secs(120)),
    ] {
        let pipeline = builder.build().unwrap();
        fail(&pipeline, 20).await;
        let slow = || async {
            sleep(secs(90)).await;
            ServiceResult::Ok(7)
        };
        let calls = (0..120).map(async |number| {
            sleep(secs(number)).await;
            pipeline.call(slow).await
        });
        assert_eq!(join_all(calls).await[119], Ok(7));
        assert_eq!(pipeline.breaker().unwrap().state(), BreakerState::Closed);
    }
}
