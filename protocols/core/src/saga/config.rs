//! The retry limits, timeouts and retention periods of sagas.

use std::sync::Arc;
use std::time::Duration;

use super::step_graph::StepGraph;
use crate::backoff::{exponential_backoff, jittered};

/// The longest delay that a receiver can ask for. It keeps the time of a retry within the range of
/// every clock.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The retry limits and the timeout of a step.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[must_use]
#[non_exhaustive]
pub struct StepConfig {
    pub(crate) initial_backoff: Duration,
    pub(crate) max_backoff: Duration,
    pub(crate) max_attempts: u32,
    pub(crate) max_compensation_attempts: u32,
    pub(crate) attempt_timeout: Duration,
}

impl Default for StepConfig {
    fn default() -> Self {
        Self {
            initial_backoff: Duration::from_millis(100),
            max_backoff: Duration::from_secs(100),
            max_attempts: 10,
            max_compensation_attempts: 45,
            attempt_timeout: Duration::from_secs(60),
        }
    }
}

impl StepConfig {
    /// Sets the delay before the first retry. It doubles with each attempt. Each delay varies at
    /// random by up to half in either direction, so that sagas that failed together do not retry
    /// together. Default: 100 ms.
    pub const fn initial_backoff(mut self, duration: Duration) -> Self {
        self.initial_backoff = duration;
        self
    }

    /// Sets the longest delay before a retry, apart from its random variation. Default: 100 s.
    pub const fn max_backoff(mut self, duration: Duration) -> Self {
        self.max_backoff = duration;
        self
    }

    /// Sets the number of attempts with an unknown outcome after which a compensatable step is
    /// abandoned and the saga compensates. For the pivot (the irreversible step), the saga instead
    /// asks the receiver to return the result, or to refuse the step permanently if it never
    /// executed. A retriable step has no limit. Default: 10, which is about a minute of backoff.
    pub const fn max_attempts(mut self, count: u32) -> Self {
        self.max_attempts = count;
        self
    }

    /// Sets the number of failed attempts after which a compensation is stuck and needs an
    /// operator. Default: 45, which is about an hour of backoff.
    pub const fn max_compensation_attempts(mut self, count: u32) -> Self {
        self.max_compensation_attempts = count;
        self
    }

    /// Sets the time after which an attempt is cancelled, and its outcome counts as unknown. For
    /// longer work, start it in one step and wait for a signal in the next. Default: 60 s.
    pub const fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout;
        self
    }

    /// Returns the mean retry delay after `attempts` attempts.
    #[must_use]
    pub fn backoff(&self, attempts: u32) -> Duration {
        let exponent = attempts.saturating_sub(1).min(31);
        exponential_backoff(self.initial_backoff, exponent).min(self.max_backoff)
    }

    /// Returns the retry delay after `attempts` attempts, with jitter from `random`.
    ///
    /// It is at least `retry_after`, which the receiver has asked for, up to a year. That is
    /// extended by up to half, because a short backoff would hardly spread the retries after it.
    #[must_use]
    pub fn retry_delay(&self, attempts: u32, retry_after: Duration, random: u64) -> Duration {
        let retry_after = retry_after.min(MAX_RETRY_AFTER);
        let extension = jittered(retry_after / 2, random) - retry_after / 4;
        jittered(self.backoff(attempts), random).saturating_add(retry_after + extension)
    }
}

/// The settings of all sagas of one definition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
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
}

/// A graph with the settings of its steps: all that a [`Saga`](super::Saga) needs to know about its
/// definition. Unlike the graph, the settings can change while a saga runs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SagaPlan {
    pub(super) graph: Arc<StepGraph>,
    pub(super) deadline: Option<Duration>,
    /// The settings of each step, and for how long it waits.
    steps: Vec<(StepConfig, Duration)>,
}

impl SagaPlan {
    /// Creates a plan in which all steps have the settings of `config`, and waits take no time.
    #[must_use]
    pub fn new(graph: Arc<StepGraph>, config: &SagaConfig) -> Self {
        let step = |_| (config.steps.clone(), Duration::ZERO);
        Self {
            steps: graph.steps().map(step).collect(),
            deadline: config.deadline,
            graph,
        }
    }

    /// Replaces the settings of `step`.
    ///
    /// # Panics
    ///
    /// Panics if the graph has no such step.
    pub fn set_config(&mut self, step: usize, config: StepConfig) {
        let (current, _) = &mut self.steps[step];
        *current = config;
    }

    /// Replaces the [deadline](SagaConfig::deadline).
    pub const fn set_deadline(&mut self, deadline: Option<Duration>) {
        self.deadline = deadline;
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

    /// Returns the settings of `step`.
    ///
    /// # Panics
    ///
    /// Panics if the graph has no such step.
    pub fn config(&self, step: usize) -> &StepConfig {
        let (config, _) = &self.steps[step];
        config
    }

    pub(super) fn wait(&self, step: usize) -> Duration {
        let (_, wait) = self.steps[step];
        wait
    }
}
