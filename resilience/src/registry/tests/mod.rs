//! Pipelines by name, whose policies change while calls go through them.

mod in_flight;
mod names;
mod overload;
mod state;

use std::time::Duration;

use super::{Registry, RegistryError};
use crate::pipeline::{CallError, Pipeline, PipelineBuilder, RejectReason};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// With a seed, so that each run draws the same.
fn builder() -> PipelineBuilder {
    Pipeline::builder("inventory").seed(1)
}

fn insert(registry: &Registry, builder: PipelineBuilder) -> Pipeline {
    registry.insert(builder).expect("sound policies")
}

fn update(registry: &Registry, builder: PipelineBuilder) {
    registry.update(builder).expect("sound policies");
}

type PipelineResult = Result<u32, CallError<&'static str>>;

async fn call(pipeline: &Pipeline) -> PipelineResult {
    pipeline.call(|| async { Ok(7) }).await
}

async fn fail(pipeline: &Pipeline) -> PipelineResult {
    pipeline.call(|| async { Err("down") }).await
}

/// Why a call was rejected.
fn reject_reason(result: PipelineResult) -> Option<RejectReason> {
    match result {
        Err(CallError::Rejected(rejected)) => Some(rejected.reason),
        Ok(_) | Err(CallError::Inner(..)) => None,
    }
}
