//! Scripted, idempotent step receivers.

use super::*;

/// The scripted outcome and faults of one step.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Script {
    pub(super) is_refused: bool,
    /// The number of responses to drop.
    pub(super) lost_responses: u32,
    /// The number of compensation attempts that fail.
    pub(super) compensation_failures: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    None,
    Done,
    /// Permanently refused, or compensated.
    Refused,
}

/// The receivers of all steps. Each records a step's outcome atomically with its effect.
pub(super) struct Receivers {
    graph: Arc<StepGraph>,
    scripts: Vec<Script>,
    effects: Vec<Effect>,
    /// The number of executions and compensations of each step.
    counts: Vec<(u32, u32)>,
}

impl Receivers {
    pub(super) fn new(graph: &Arc<StepGraph>, scripts: &[Script]) -> Self {
        Self {
            graph: Arc::clone(graph),
            scripts: scripts.to_vec(),
            effects: vec![Effect::None; scripts.len()],
            counts: vec![(0, 0); scripts.len()],
        }
    }

    /// Returns `true` if the script drops the next response of `step`.
    fn drop_response(&mut self, step: usize) -> bool {
        let remaining = &mut self.scripts[step].lost_responses;
        let is_lost = *remaining > 0;
        *remaining = remaining.saturating_sub(1);
        is_lost
    }

    pub(super) fn execute(&mut self, step: usize) -> StepOutcome<usize> {
        for dependency in &self.graph.as_slice()[step].dependencies {
            let is_done = self.effects[*dependency] == Effect::Done;
            assert!(is_done, "step {step} must execute after step {dependency}");
        }

        if self.effects[step] == Effect::None {
            self.effects[step] = match self.scripts[step].is_refused {
                true => Effect::Refused,
                false => Effect::Done,
            };
            self.counts[step].0 += u32::from(!self.scripts[step].is_refused);
        }

        self.resolve_or_reject(step)
    }

    pub(super) fn resolve_or_reject(&mut self, step: usize) -> StepOutcome<usize> {
        if self.effects[step] == Effect::None {
            self.effects[step] = Effect::Refused;
        }

        if self.drop_response(step) {
            return StepOutcome::Unknown;
        }

        match self.effects[step] {
            Effect::Done => StepOutcome::Completed(step),
            _ => StepOutcome::Refused,
        }
    }

    pub(super) fn compensate(&mut self, step: usize) -> bool {
        for dependent in &self.graph.as_slice()[step].dependents {
            let is_done = self.effects[*dependent] == Effect::Done;
            assert!(
                !is_done,
                "step {step} must be compensated after step {dependent}"
            );
        }

        if self.scripts[step].compensation_failures > 0 {
            self.scripts[step].compensation_failures -= 1;
            return false;
        }

        self.counts[step].1 += u32::from(self.effects[step] == Effect::Done);
        self.effects[step] = Effect::Refused;
        true
    }

    /// Checks that each step executed at most once, and was compensated once if `outcome` requires
    /// it.
    pub(super) fn check(&self, outcome: SagaOutcome) {
        for (step, (executed, compensated)) in self.counts.iter().enumerate() {
            let is_valid = match outcome {
                SagaOutcome::Completed => (*executed, *compensated) == (1, 0),
                SagaOutcome::Compensated => *executed <= 1 && executed == compensated,
            };
            assert!(
                is_valid,
                "{outcome:?}, step {step}: {executed} executions, {compensated} compensations"
            );
        }
    }
}
