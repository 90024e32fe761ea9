//! Progress tracking for choreographed sagas.

use serde::{Deserialize, Serialize};

use super::output::SagaOutcome;
use super::step_graph::StepGraph;

/// The status of a step in a choreographed saga.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StepStatus<R> {
    /// The step completed with this result.
    Completed(R),
    /// The step was permanently refused or has been compensated.
    Compensated,
}

/// The next action for a step in a choreographed saga.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StepAction {
    /// Execute the step.
    Execute,
    /// Compensate the step, or refuse it permanently if it never executed.
    Compensate,
}

/// One participant's view of a saga that has no orchestrator (*choreography*).
///
/// Participants exchange their views. Merging is commutative and idempotent, so only the latest
/// view has to be delivered.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Progress<R>(Vec<Option<StepStatus<R>>>);

impl<R: Clone> Progress<R> {
    /// Creates the view of a new saga, in which no step has a status.
    #[must_use]
    pub fn new(graph: &StepGraph) -> Self {
        Self(graph.steps().map(|_| None).collect())
    }

    /// Returns the status of the saga step `step`, or `None` if this view has none for it.
    #[must_use]
    pub fn get(&self, step: usize) -> Option<&StepStatus<R>> {
        self.0.get(step)?.as_ref()
    }

    /// Records the status of `step`, and returns `false` if nothing changed. `Compensated` is
    /// final.
    pub fn record(&mut self, step: usize, status: StepStatus<R>) -> bool {
        let Some(current) = self.0.get_mut(step) else {
            return false;
        };

        let is_new = match (&current, &status) {
            (None, _) => true,
            (Some(StepStatus::Completed(_)), StepStatus::Compensated) => true,
            (Some(_), _) => false,
        };

        if is_new {
            *current = Some(status);
        }

        is_new
    }

    /// Merges `other` into this view, and returns `false` if nothing changed.
    pub fn merge(&mut self, other: &Self) -> bool {
        let mut is_changed = false;
        for (step, status) in other.0.iter().enumerate() {
            if let Some(status) = status {
                is_changed |= self.record(step, status.clone());
            }
        }

        is_changed
    }

    /// Returns the action that the participant responsible for `step` should take now, if any. A
    /// step executes only after its dependencies have completed, and is compensated only after its
    /// dependents are.
    #[must_use]
    pub fn next_action(&self, graph: &StepGraph, step: usize) -> Option<StepAction> {
        let node = graph.as_slice().get(step)?;
        let is_completed = |step: &usize| matches!(self.get(*step), Some(StepStatus::Completed(_)));
        let is_compensated =
            |step: &usize| matches!(self.get(*step), Some(StepStatus::Compensated));

        let is_compensating = self
            .0
            .iter()
            .flatten()
            .any(|status| matches!(status, StepStatus::Compensated));

        match self.get(step) {
            None if !is_compensating => {
                let is_ready = node.dependencies.iter().all(is_completed);
                is_ready.then_some(StepAction::Execute)
            }
            None | Some(StepStatus::Completed(_)) if is_compensating => {
                let is_ready = node.dependents.iter().all(is_compensated);
                is_ready.then_some(StepAction::Compensate)
            }
            _ => None,
        }
    }

    /// Returns the outcome of the saga, or `None` if it has not finished.
    #[must_use]
    pub fn outcome(&self) -> Option<SagaOutcome> {
        let all_steps = |predicate: fn(&StepStatus<R>) -> bool| {
            self.0
                .iter()
                .all(|slot| slot.as_ref().is_some_and(predicate))
        };

        if all_steps(|status| matches!(status, StepStatus::Completed(_))) {
            Some(SagaOutcome::Completed)
        } else if all_steps(|status| matches!(status, StepStatus::Compensated)) {
            Some(SagaOutcome::Compensated)
        } else {
            None
        }
    }
}
