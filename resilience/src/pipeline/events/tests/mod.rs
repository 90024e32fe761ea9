//! Tests for events, logs and metrics, run on a paused clock.

mod delivery;
mod log;
#[cfg(feature = "metrics")]
mod metrics;

use super::*;
use crate::breaker::{CircuitBreakerConfig, HalfOpen};
use crate::pipeline::{CallError, Pipeline, PipelineBuilder};
use crate::test_support::ms;

fn builder() -> PipelineBuilder {
    Pipeline::builder("shop").idempotent()
}

fn build(builder: PipelineBuilder) -> Pipeline {
    builder.build().expect("the policies are valid")
}

/// Returns a breaker that opens for 1 s after two consecutive failures and allows one trial call.
fn sensitive_breaker() -> CircuitBreakerConfig {
    CircuitBreakerConfig::consecutive_failures(2)
        .open_duration(ms(1_000))
        .half_open(HalfOpen::Calls(1))
}

type PipelineResult = Result<u32, CallError<&'static str>>;

async fn succeed(pipeline: &Pipeline) -> PipelineResult {
    pipeline.call(|| async { Ok(7) }).await
}

async fn fail(pipeline: &Pipeline) -> PipelineResult {
    pipeline.call(|| async { Err("down") }).await
}

/// Returns all buffered events, formatted as strings.
fn drain_events(events: &mut PipelineEvents) -> Vec<String> {
    let lines = std::iter::from_fn(|| events.try_recv());
    lines.map(|event| event.to_string()).collect()
}
