//! Adapter for greenroom's resilience policies: single-policy pipelines, a five-policy pipeline and
//! the standalone rate limiter.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ::greenroom::resilience::breaker::Window;
use ::greenroom::resilience::pipeline::{CallError, PipelineBuilder, RejectReason};
use ::greenroom::resilience::rate_limit::RateLimiter;
use ::greenroom::resilience::{
    BulkheadConfig, CircuitBreakerConfig, Pipeline, RateLimiterConfig, RetryConfig,
};

use super::{
    CALL_TIMEOUT, Capacity, PolicyBenchmarkFn, SystemKind, SystemUnderTest, always_available,
    block_on_tokio,
};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::policy::{Policy, ServiceDown, Tasks, ready_call};
use crate::scenario::Load;

pub(super) const BENCHMARKS: &[(Policy, PolicyBenchmarkFn)] = &[
    (Policy::Breaker, |load, tasks| {
        Box::pin(bench_pipeline(load, tasks, |builder| {
            builder.circuit_breaker(breaker())
        }))
    }),
    (Policy::BreakerWindow, |load, tasks| {
        let window = Window::time(Duration::from_secs(10));
        let breaker = breaker()
            .window(window)
            .slow_calls(Duration::from_secs(1), 0.5);
        Box::pin(bench_pipeline(load, tasks, |builder| {
            builder.circuit_breaker(breaker)
        }))
    }),
    (Policy::BreakerOpen, |load, tasks| {
        Box::pin(bench_open(load, tasks))
    }),
    (Policy::Bulkhead, |load, tasks| {
        Box::pin(bench_pipeline(load, tasks, |builder| {
            builder.bulkhead(BulkheadConfig::max_concurrent_calls(64))
        }))
    }),
    (Policy::Timeout, |load, tasks| {
        Box::pin(bench_pipeline(load, tasks, |builder| {
            builder.timeout(CALL_TIMEOUT)
        }))
    }),
    (Policy::Retry, |load, tasks| {
        Box::pin(bench_pipeline(load, tasks, |builder| {
            builder.non_idempotent().retry(retry())
        }))
    }),
    (Policy::RateLimit, |load, tasks| {
        Box::pin(bench_pipeline(load, tasks, |builder| {
            builder.rate_limit(rate_limit())
        }))
    }),
    (Policy::Pipeline5, |load, tasks| {
        Box::pin(bench_pipeline(load, tasks, |builder| {
            builder
                .timeout(CALL_TIMEOUT)
                .retry(retry())
                .non_idempotent()
                .circuit_breaker(breaker())
                .bulkhead(BulkheadConfig::max_concurrent_calls(64))
                .rate_limit(rate_limit())
        }))
    }),
];

/// The standalone rate limiter, checked before each call in the same way as governor.
pub(crate) const LIMITER_SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "greenroom_limiter",
    kind: SystemKind::Policies,
    capacity: || Capacity::None,
    setup: "`try_acquire(1)` before each call",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[],
    single_task_only: &[],
    policies: &[(Policy::RateLimit, |load, tasks| {
        Box::pin(bench_rate_limit(load, tasks))
    })],
};

fn breaker() -> CircuitBreakerConfig {
    let hour = Duration::from_secs(3_600);
    CircuitBreakerConfig::failure_rate(0.5)
        .window(Window::calls(100))
        .min_calls(10)
        .open_duration(hour)
}

fn retry() -> RetryConfig {
    RetryConfig::exponential(Duration::from_millis(50)..=Duration::from_secs(1))
}

/// Returns a limit that the benchmark cannot reach.
fn rate_limit() -> RateLimiterConfig {
    RateLimiterConfig::per_second(1_000_000_000)
}

async fn bench_pipeline(
    load: Load,
    tasks: Tasks,
    policies: impl FnOnce(PipelineBuilder) -> PipelineBuilder,
) -> RoundResult {
    let pipeline = policies(Pipeline::builder("compare")).build()?;
    harness::calls(load, tasks, pipeline, call_all).await
}

async fn call_all(pipeline: Pipeline, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        sum += pipeline.call(|| ready_call(value)).await?;
    }
    Ok(sum)
}

async fn bench_rate_limit(load: Load, tasks: Tasks) -> RoundResult {
    let limiter = RateLimiter::new(&rate_limit())?;
    harness::calls(load, tasks, Arc::new(limiter), call_all_limited).await
}

async fn call_all_limited(limiter: Arc<RateLimiter>, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        let _reservation = limiter.try_acquire(1)?;
        sum += ready_call(value).await?;
    }

    Ok(sum)
}

async fn bench_open(load: Load, tasks: Tasks) -> RoundResult {
    let pipeline = Pipeline::builder("compare").circuit_breaker(breaker());
    let pipeline = pipeline.build()?;
    for _ in 0..10 {
        let result = pipeline.call(async || Err::<u64, _>(ServiceDown)).await;
        drop(result.expect_err("the call always fails"));
    }

    harness::calls(load, tasks, pipeline, call_all_rejected).await
}

async fn call_all_rejected(pipeline: Pipeline, values: Range<u64>) -> Result<u64, BoxError> {
    let mut sum = 0;
    for value in values {
        match pipeline.call(|| ready_call(value)).await {
            Err(CallError::Rejected(rejection, _))
                if matches!(rejection.reason, RejectReason::Breaker(_)) =>
            {
                sum += value;
            }
            other => return Err(format!("expected a rejection, got {other:?}").into()),
        }
    }

    Ok(sum)
}
