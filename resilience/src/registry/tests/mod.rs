//! Tests for the registry and for reconfiguration at runtime.

mod in_flight;
mod names;
mod overload;
mod state;

use super::{Registry, RegistryError};
use crate::pipeline::{CallError, Pipeline, PipelineBuilder, RejectReason};
use crate::test_support::ms;

/// Returns a seeded builder, so that runs are reproducible.
fn builder() -> PipelineBuilder {
    Pipeline::builder("inventory").seed(1)
}

fn insert(registry: &Registry, builder: PipelineBuilder) -> Pipeline {
    registry.insert(builder).expect("the policies are valid")
}

fn update(registry: &Registry, builder: PipelineBuilder) {
    registry.update(builder).expect("the policies are valid");
}

type PipelineResult = Result<u32, CallError<&'static str>>;

async fn call(pipeline: &Pipeline) -> PipelineResult {
    pipeline.call(|| async { Ok(7) }).await
}

async fn fail(pipeline: &Pipeline) -> PipelineResult {
    pipeline.call(|| async { Err("down") }).await
}

fn reject_reason(result: PipelineResult) -> Option<RejectReason> {
    match result {
        Err(CallError::Rejected(rejected, _)) => Some(rejected.reason),
        Ok(_) | Err(CallError::Inner(..)) => None,
    }
}
