//! The retry limits, timeouts and retention periods of sagas.

use std::sync::Arc;
use std::time::Duration;

use greenroom_protocols_core::saga::{SagaPlan, StepGraph, StepLimits};
use greenroom_resilience::{Backoff, Jitter};

/// The retry limits and the timeout of a step.
#[derive(Debug, Clone, PartialEq)]
#[must_use]
#[non_exhaustive]
pub struct StepConfig {
    pub(crate) backoff: Backoff,
    limits: StepLimits,
    pub(crate) attempt_timeout: Duration,
}

impl Default for StepConfig {
    fn default() -> Self {
        let delays = Duration::from_millis(150)..=Duration::from_secs(120);
        Self {
            backoff: Backoff::exponential(delays).jitter(Jitter::Equal),
            limits: StepLimits::default(),
            attempt_timeout: Duration::from_secs(60),
        }
    }
}

impl StepConfig {
    /// Sets the delays between the attempts of a step or its compensation. Default: exponential
    /// from 150 ms to 2 min, with equal jitter, so that sagas that failed together do not retry
    /// together.
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Sets the number of attempts with an unknown outcome after which a compensatable step is
    /// abandoned and the saga compensates. For the pivot (the irreversible step), the saga instead
    /// asks the receiver to return the result, or to refuse the step permanently if it never
    /// executed. A retriable step has no limit. Default: 10, which is about a minute of backoff.
    pub const fn max_attempts(mut self, count: u32) -> Self {
        self.limits.max_attempts = count;
        self
    }

    /// Sets the number of failed attempts after which a compensation is stuck and needs an
    /// operator. Default: 45, which is about an hour of backoff.
    pub const fn max_compensation_attempts(mut self, count: u32) -> Self {
        self.limits.max_compensation_attempts = count;
        self
    }

    /// Sets the time after which an attempt is cancelled, and its outcome counts as unknown. For
    /// longer work, start it in one step and wait for a signal in the next. It does not limit
    /// the wait for a busy entity. Default: 60 s.
    pub const fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout;
        self
    }
}

/// The settings of all sagas of one definition.
#[derive(Debug, Clone, PartialEq)]
#[must_use]
#[non_exhaustive]
pub struct SagaConfig {
    pub(crate) steps: StepConfig,
    pub(crate) deadline: Option<Duration>,
    pub(crate) retention: Duration,
    pub(crate) history_retention: Duration,
    pub(crate) max_running: usize,
    pub(crate) max_due_timers: usize,
}

impl Default for SagaConfig {
    fn default() -> Self {
        Self {
            steps: StepConfig::default(),
            deadline: None,
            retention: Duration::from_secs(24 * 60 * 60),
            history_retention: Duration::from_secs(60 * 60),
            max_running: 65_536,
            max_due_timers: 8_192,
        }
    }
}

impl SagaConfig {
    /// Sets the settings of each step that has none of its own. Default: [`StepConfig::default`].
    pub const fn steps(mut self, steps: StepConfig) -> Self {
        self.steps = steps;
        self
    }

    /// Sets the time, measured from the start of the saga, at which it is compensated unless it has
    /// passed its pivot or started a retriable step. It does not limit the compensation. A change
    /// applies only to new sagas. Default: `None`.
    pub fn deadline(mut self, duration: impl Into<Option<Duration>>) -> Self {
        self.deadline = duration.into();
        self
    }

    /// Sets how long the ID, the input, the signals and the result of a finished saga are kept.
    /// Until then, repeating the ID returns the result; afterwards, it starts a new saga. It must
    /// exceed the time for which any client retries. Default: 24 hours, like the idempotency keys
    /// of payment APIs.
    ///
    /// The new saga has new idempotency keys, because a hash of the ID and the input is kept for
    /// another 400 days. Both retention periods are those of the definition when a saga finishes,
    /// and follow the wall clock. Finished sagas are on disk and in the backups, however many there
    /// are.
    pub const fn retention(mut self, duration: Duration) -> Self {
        self.retention = duration;
        self
    }

    /// Sets how long the history of a finished saga is kept. It is never kept longer than the ID.
    /// Default: 1 hour.
    pub const fn history_retention(mut self, duration: Duration) -> Self {
        self.history_retention = duration;
        self
    }

    /// Sets the most sagas in memory in the whole cluster, beyond which new ones are refused. Sagas
    /// that only wait do not count, and can wake up until there are twice as many. Default: 65,536.
    ///
    /// At twice this number, signals are refused too, and waits end late.
    pub const fn max_running(mut self, count: usize) -> Self {
        self.max_running = count;
        self
    }

    /// Sets the most due timers that a node keeps in memory. They are retried while their sagas
    /// have no room to wake up, and further ones wait in the store meanwhile. Default: 8,192.
    pub const fn max_due_timers(mut self, count: usize) -> Self {
        self.max_due_timers = count;
        self
    }

    /// Returns the plan for `graph`, whose steps have the settings `steps`.
    pub(super) fn plan(&self, graph: &Arc<StepGraph>, steps: &[StepConfig]) -> SagaPlan {
        let mut plan = SagaPlan::new(Arc::clone(graph), |step| steps[step].limits);
        plan.set_deadline(self.deadline);
        plan
    }
}
