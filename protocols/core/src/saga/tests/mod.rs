//! Saga tests: execution rules, crash recovery, idempotency and graph validation.

use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::Machine;

use super::*;

mod crashes;
mod idempotency;
mod receivers;
mod rules;
mod step_graph;
mod waits;

fn plan(graph: StepGraph, config: &SagaConfig) -> Arc<SagaPlan> {
    Arc::new(SagaPlan::new(Arc::new(graph), config))
}
