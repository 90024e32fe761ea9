//! [`Progress`]: how far a saga is that nobody leads.

use serde::{Deserialize, Serialize};

use super::output::SagaOutcome;
use super::step_graph::StepGraph;

/// What has become of a step.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StepStatus<R> {
    /// It is done, with this result.
    Completed(R),
    /// It is not done, and will not be, or not any more.
    Compensated,
}

/// What is to be done about a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StepAction {
    /// To do it.
    Execute,
    /// To undo it, or to refuse it for ever if it was not done.
    Compensate,
}

/// How far a saga is that nobody leads (*choreography*), as one of those knows who do its steps.
/// They tell each other what they know. It can be put together in any order, and again and again:
/// so nothing has to arrive but the last word.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Progress<R>(Vec<Option<StepStatus<R>>>);

impl<R: Clone> Progress<R> {
    /// Of a saga that begins.
    #[must_use]
    pub fn new(graph: &StepGraph) -> Self {
        Self(graph.steps().map(|_| None).collect())
    }

    /// What is known of a step.
    #[must_use]
    pub fn get(&self, step: usize) -> Option<&StepStatus<R>> {
        self.0.get(step)?.as_ref()
    }

    /// Something has become of a step; false if that was known. What is undone stays so.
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

    /// Learns all that somebody else knows; false if that was known.
    pub fn merge(&mut self, other: &Self) -> bool {
        let statuses = other.0.iter().enumerate();
        let statuses = statuses.filter_map(|(step, status)| Some((step, status.clone()?)));
        statuses.fold(false, |is_new, (step, status)| {
            self.record(step, status) || is_new
        })
    }

    /// What is to be done about a step now, by whom it concerns: nothing before all is done that
    /// comes before it, and nothing undone before all is that comes after it.
    #[must_use]
    pub fn next_action(&self, graph: &StepGraph, step: usize) -> Option<StepAction> {
        let node = graph.as_slice().get(step)?;
        let has_status = |step: &usize, compensated: bool| match self.get(*step) {
            Some(StepStatus::Completed(_)) => !compensated,
            Some(StepStatus::Compensated) => compensated,
            None => false,
        };
        let is_compensating = self
            .0
            .iter()
            .flatten()
            .any(|status| matches!(status, StepStatus::Compensated));
        match self.get(step) {
            None if !is_compensating => node
                .dependencies
                .iter()
                .all(|dependency| has_status(dependency, false))
                .then_some(StepAction::Execute),
            None | Some(StepStatus::Completed(_)) if is_compensating => node
                .dependents
                .iter()
                .all(|dependent| has_status(dependent, true))
                .then_some(StepAction::Compensate),
            _ => None,
        }
    }

    /// How it has ended, if it has.
    #[must_use]
    pub fn outcome(&self) -> Option<SagaOutcome> {
        let all_steps = |predicate: fn(&StepStatus<R>) -> bool| {
            self.0
                .iter()
                .all(|slot| slot.as_ref().is_some_and(predicate))
        };
        if all_steps(|status| matches!(status, StepStatus::Completed(_))) {
            return Some(SagaOutcome::Completed);
        }
        all_steps(|status| matches!(status, StepStatus::Compensated))
            .then_some(SagaOutcome::Compensated)
    }
}
