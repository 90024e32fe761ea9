//! Greenroom's policies.

use std::time::Duration;

use greenroom::resilience::breaker::Window;
use greenroom::resilience::pipeline::PipelineBuilder;
use greenroom::resilience::{
    BulkheadConfig, CircuitBreakerConfig, Pipeline, RateLimiterConfig, RetryConfig,
};
use greenroom_benches::BoxError;

use crate::harness::{CONCURRENCY, Contender, Echo, Load, RATE, TIMEOUT, measure};

pub const ALL: [(&str, Contender); 6] = [
    ("breaker", |load| Box::pin(run(load, breaker))),
    ("bulkhead", |load| Box::pin(run(load, bulkhead))),
    ("timeout", |load| Box::pin(run(load, timeout))),
    ("retry", |load| Box::pin(run(load, retry))),
    ("rate_limit", |load| Box::pin(run(load, rate_limit))),
    ("pipeline5", |load| {
        let all = |builder| rate_limit(bulkhead(breaker(retry(timeout(builder)))));
        Box::pin(run(load, all))
    }),
];

fn breaker(builder: PipelineBuilder) -> PipelineBuilder {
    builder.circuit_breaker(CircuitBreakerConfig::failure_rate(0.5).window(Window::calls(100)))
}

fn bulkhead(builder: PipelineBuilder) -> PipelineBuilder {
    builder.bulkhead(BulkheadConfig::max_concurrent_calls(CONCURRENCY))
}

fn timeout(builder: PipelineBuilder) -> PipelineBuilder {
    builder.timeout(TIMEOUT)
}

fn retry(builder: PipelineBuilder) -> PipelineBuilder {
    let delays = Duration::from_millis(50)..=Duration::from_secs(1);
    builder
        .retry(RetryConfig::exponential(delays))
        .non_idempotent()
}

fn rate_limit(builder: PipelineBuilder) -> PipelineBuilder {
    builder.rate_limit(RateLimiterConfig::per_second(RATE))
}

async fn run(
    load: Load,
    policies: fn(PipelineBuilder) -> PipelineBuilder,
) -> Result<f64, BoxError> {
    let pipeline = policies(Pipeline::builder("compare")).build()?;
    let echo = Echo::start(load);

    measure(load, |calls| {
        let (pipeline, echo) = (pipeline.clone(), echo.clone());
        calls.repeat(async move |value| pipeline.call(|| echo.call(value)).await)
    })
    .await
}
