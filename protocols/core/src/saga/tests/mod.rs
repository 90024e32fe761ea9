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

/// The settings of a plan whose steps all have the same limits.
#[derive(Default)]
struct Settings {
    steps: StepLimits,
    deadline: Option<Duration>,
}

fn plan(graph: StepGraph, settings: &Settings) -> Arc<SagaPlan> {
    let mut plan = SagaPlan::new(Arc::new(graph), |_| settings.steps);
    plan.set_deadline(settings.deadline);
    Arc::new(plan)
}
