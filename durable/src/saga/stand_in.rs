//! [`StandIn`]: what a release can do for the sagas of a definition that it lacks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom_protocols_core::saga::{AbortCause, SagaLogRecord, StepGraph, StepKind};
use serde::{Deserialize, Serialize};

use super::any_definition::AnyDefinition;
use super::definition::StepHandlers;
use super::input::AnyInput;

/// Replaces the time of a wait that has not begun, which only the real definition knows.
const ENDLESS_WAIT: Duration = Duration::from_hours(100 * 365 * 24);

/// The steps of a definition, as each bucket stores them.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredSteps {
    graph: StepGraph,
    is_on_entity: Vec<bool>,
}

impl StoredSteps {
    pub(super) fn of(definition: &AnyDefinition) -> Self {
        let steps = definition.steps.iter();
        Self {
            graph: StepGraph::clone(&definition.graph),
            is_on_entity: steps.map(|step| step.migrate_reply.is_some()).collect(),
        }
    }

    /// Returns the index of the step of `definition` that has the name and the kind of `step`.
    fn find_in(&self, definition: &AnyDefinition, step: usize) -> Option<usize> {
        let other = definition.step_index(self.graph.name_of(step))?;

        let is_on_entity = definition.steps[other].migrate_reply.is_some();
        let is_alike = definition.graph.kind_of(other) == self.graph.kind_of(step)
            && self.is_on_entity.get(step) == Some(&is_on_entity);
        is_alike.then_some(other)
    }
}

pub(super) struct StandIn {
    /// It has the stored steps, and can execute none. Those that this release still has can check
    /// their signals and be compensated.
    pub(super) definition: Arc<AnyDefinition>,
    has_compensation: Vec<bool>,
}

impl StandIn {
    pub(super) fn new(
        fingerprint: u32,
        stored: &StoredSteps,
        known: &[Arc<AnyDefinition>],
    ) -> Self {
        let graph = Arc::new(stored.graph.clone());
        let config = known[0].config.clone();

        let mut step_configs = vec![config.steps.clone(); graph.steps().count()];
        let mut steps = Vec::new();
        let mut names = Vec::new();
        let mut has_compensation = Vec::new();
        for (step, (mut name, kind, _)) in graph.describe().enumerate() {
            let found = known
                .iter()
                .find_map(|definition| Some((definition, stored.find_in(definition, step)?)));

            let mut handlers = StepHandlers::unsupported();
            handlers.signal = Some(Box::new(|earlier, value| Ok(earlier == Some(value))));
            if let Some((definition, other)) = found {
                step_configs[step] = definition.step_configs[other].clone();
                handlers = borrow_handlers(definition, other);
                name = &definition.names[other];
            }
            if !matches!(kind, StepKind::Signal | StepKind::OptionalSignal) {
                handlers.signal = None;
            }

            steps.push(handlers);
            names.push(name.to_owned());
            has_compensation.push(found.is_some() && kind == StepKind::Compensatable);
        }

        let mut plan = config.plan(&graph, &step_configs);
        for step in 0..steps.len() {
            plan.set_wait(step, ENDLESS_WAIT);
        }

        let unused = || CodecError::new("only the current definition decodes inputs");
        let definition = Arc::new(AnyDefinition {
            has_result: true,
            graph,
            names,
            fingerprint,
            plan: Arc::new(plan),
            config,
            step_configs,
            version: known[0].version,
            steps,
            migrate_result: known[0].migrate_result,
            decode: Box::new(move |_, _| Err(unused())),
            is_repeat: Box::new(move |_, _| Err(unused())),
            canonical: Box::new(move |_| Err(unused())),
        });
        Self {
            definition,
            has_compensation,
        }
    }

    /// Returns whether the saga with `records` is cancelled, and needs only known compensations.
    pub(super) fn can_finish(&self, records: &[SagaLogRecord<Bytes>]) -> bool {
        let can_undo = |record: &_| match *record {
            SagaLogRecord::StepStarted(step) => {
                self.has_compensation.get(step) == Some(&true)
                    || records.contains(&SagaLogRecord::StepCompensated(step))
            }
            _ => true,
        };

        let is_cancelled = records.contains(&SagaLogRecord::AbortRequested(AbortCause::Cancelled));
        is_cancelled && records.iter().all(can_undo)
    }
}

fn borrow_handlers(definition: &Arc<AnyDefinition>, step: usize) -> StepHandlers<AnyInput> {
    let compensator = Arc::clone(definition);
    let checker = Arc::clone(definition);

    StepHandlers {
        compensate: Box::new(move |context| (compensator.steps[step].compensate)(context)),
        signal: Some(Box::new(move |earlier, value| {
            checker.check_signal(step, earlier, value)
        })),
        migrate_reply: definition.steps[step].migrate_reply,
        ..StepHandlers::unsupported()
    }
}
