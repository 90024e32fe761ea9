//! What a saga in memory tells its callers, and leaves as its outcome.

use greenroom::codec;
use greenroom_protocols_core::saga::{SagaOutcome, SignalState, StepKind, StepState};

use super::Active;
use crate::saga::hosted::stored::{Outcome, waiting_step};
use crate::saga::hosted::wire::SagaResult;
use crate::saga::{Aborted, ActiveSaga, FailedStep, WaitingStep};
use crate::wall_time::WallTime;

impl Active {
    pub(in crate::saga::hosted) fn waiting_steps(&self) -> Vec<WaitingStep> {
        let steps = self.definition.graph.steps().zip(self.machine.steps());
        let waiting = steps.filter_map(|(name, state)| match state {
            StepState::Waiting(until) => Some(waiting_step(name, self.started_at, *until)),
            _ => None,
        });
        waiting.collect()
    }

    /// Describes the saga, whose bucket has the name `executor` in idempotency keys.
    pub(in crate::saga::hosted) fn status(&self, executor: &str) -> ActiveSaga {
        let bare = ActiveSaga {
            id: self.id.to_string(),
            is_in_doubt: self.machine.is_in_doubt(),
            idempotency_keys: self.keys_in_doubt(executor),
            ..ActiveSaga::default()
        };
        if let Some(suspension) = &self.suspension {
            return ActiveSaga {
                suspended: Some(suspension.reason.clone()),
                ..bare
            };
        }

        let graph = &self.definition.graph;
        let states = self.machine.steps();
        let stuck = graph
            .steps()
            .zip(states)
            .filter(|(_, state)| **state == StepState::Stuck);
        let failing = self
            .attempts
            .failures
            .iter()
            .filter(|(step, _)| states[**step] != StepState::Compensated)
            .map(|(step, failures)| FailedStep {
                step: graph.name_of(*step).to_owned(),
                attempts: failures.attempts,
                error: failures.last_error.clone(),
            });

        ActiveSaga {
            waiting: self.waiting_steps(),
            failing: failing.collect(),
            failed_compensations: stuck.map(|(name, _)| name.to_owned()).collect(),
            is_compensating: self.machine.is_compensating(),
            ..bare
        }
    }

    /// Returns the result of the saga, whose last entry must have been appended.
    pub(in crate::saga::hosted) fn result(&self) -> SagaResult {
        let graph = &self.definition.graph;
        let last = self.definition.steps.len() - 1;
        let has_result = graph.kind_of(last) != Some(StepKind::OptionalSignal);
        let value = self
            .outputs
            .get(&self.definition.names[last])
            .filter(|_| has_result);

        let unit = || codec::encode(1, &()).unwrap_or_default().into();
        match self.machine.outcome() {
            // Without a value, the last step only waits, or an operator has skipped it.
            Some(SagaOutcome::Completed) => {
                Ok(value.map_or_else(unit, |output| output.record.clone()))
            }
            _ => Err(self.aborted.clone().unwrap_or(Aborted::Cancelled)),
        }
    }

    /// Returns whether an operator has skipped the step that would have given the saga its result.
    pub(in crate::saga::hosted) fn lacks_result(&self) -> bool {
        let last = self.machine.steps().last();
        let has_ended = matches!(last, Some(StepState::Completed(_) | StepState::Elapsed));
        self.definition.has_result && !has_ended
    }

    /// Returns what is kept of the saga besides its log.
    pub(in crate::saga::hosted) fn outcome(&self, history_until: WallTime) -> Outcome {
        let signal = |(step, name): (usize, &str)| match self.machine.signal(step) {
            SignalState::Received(_) => Some((name.to_owned(), Some(step))),
            SignalState::TimedOut => Some((name.to_owned(), None)),
            SignalState::Open | SignalState::Closed => None,
        };

        let steps = self.definition.graph.steps().enumerate();
        Outcome {
            result: self.result(),
            signals: steps.filter_map(signal).collect(),
            history_until,
        }
    }
}

pub(in crate::saga::hosted) fn bare_status(id: &str, suspended: Option<&str>) -> ActiveSaga {
    ActiveSaga {
        id: id.to_owned(),
        suspended: suspended.map(str::to_owned),
        ..ActiveSaga::default()
    }
}
