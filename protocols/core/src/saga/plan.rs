//! [`SagaPlan`]: a graph with the limits of its steps.

use std::sync::Arc;
use std::time::Duration;

use super::step_graph::StepGraph;

/// How often a step is attempted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct StepLimits {
    /// The number of attempts with an unknown outcome after which a compensatable step is
    /// abandoned, and the pivot is resolved.
    pub max_attempts: u32,
    /// The number of failed attempts after which a compensation is stuck.
    pub max_compensation_attempts: u32,
}

impl Default for StepLimits {
    fn default() -> Self {
        Self {
            max_attempts: 10,
            max_compensation_attempts: 45,
        }
    }
}

/// A graph with the limits of its steps: all that a [`Saga`](super::Saga) needs to know about its
/// definition. Unlike the graph, the limits can change while a saga runs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SagaPlan {
    pub(super) graph: Arc<StepGraph>,
    pub(super) deadline: Option<Duration>,
    /// The ID of the restored cluster in which the saga is in doubt.
    pub(super) doubt: Option<u8>,
    /// The limits of each step, and for how long it waits.
    steps: Vec<(StepLimits, Duration)>,
}

impl SagaPlan {
    /// Creates a plan without a deadline, in which waits take no time. `limits` returns the limits
    /// of each step.
    #[must_use]
    pub fn new(graph: Arc<StepGraph>, limits: impl Fn(usize) -> StepLimits) -> Self {
        let steps = graph.steps().enumerate();
        let steps = steps.map(|(step, _)| (limits(step), Duration::ZERO));
        Self {
            steps: steps.collect(),
            deadline: None,
            doubt: None,
            graph,
        }
    }

    /// Sets the time from the start at which the saga is compensated, unless it is irreversible.
    pub const fn set_deadline(&mut self, deadline: Option<Duration>) {
        self.deadline = deadline;
    }

    /// Puts the saga [in doubt](super::Saga::is_in_doubt), unless its log says that an operator has
    /// cleared that in the restored cluster with the ID `cluster_id`.
    pub const fn set_doubt(&mut self, cluster_id: u8) {
        self.doubt = Some(cluster_id);
    }

    /// Sets for how long `step` sleeps, or waits for its signal.
    ///
    /// # Panics
    ///
    /// Panics if the graph has no such step.
    pub fn set_wait(&mut self, step: usize, duration: Duration) {
        let (_, wait) = &mut self.steps[step];
        *wait = duration;
    }

    pub(super) fn limits(&self, step: usize) -> StepLimits {
        let (limits, _) = self.steps[step];
        limits
    }

    pub(super) fn wait(&self, step: usize) -> Duration {
        let (_, wait) = self.steps[step];
        wait
    }
}
