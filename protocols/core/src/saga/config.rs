//! Retry, timeout and retention configuration for sagas.

use std::time::Duration;

use crate::exponential_backoff;

/// Retry limits, timeouts and retention periods of a saga.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SagaConfig {
    /// The delay before the first retry. It doubles with each attempt, up to 1,024 times this
    /// value. Default: 100 ms.
    pub initial_backoff: Duration,
    /// The number of attempts with an unknown outcome after which a compensatable step is abandoned
    /// and the saga compensates. For the pivot (the irreversible step), the saga instead asks the
    /// receiver to return the result, or to refuse the step permanently if it never executed.
    /// Default: 10, which is about a minute of backoff.
    pub max_attempts: u32,
    /// The number of failed attempts after which a compensation is stuck and needs an operator.
    /// Default: 45, which is about an hour of backoff.
    pub max_compensation_attempts: u32,
    /// The time after which the outcome of an attempt counts as unknown. For longer work, start it
    /// in one step and poll for it in the next. Default: 60 s.
    pub attempt_timeout: Duration,
    /// The time, measured from the start of the saga, at which it is compensated unless it has
    /// passed its pivot. Default: `None`.
    pub deadline: Option<Duration>,
    /// How long the ID and the outcome of a finished saga are kept, at least. Until then, repeating
    /// the ID returns the outcome; afterwards, it starts a new saga. It must exceed the time for
    /// which any client retries. Default: 24 hours, like the idempotency keys of payment APIs.
    pub retention: Duration,
    /// How long the history and the input of a finished saga are kept. They are much larger than
    /// its ID, and are never kept longer than that. Default: 1 hour.
    pub history_retention: Duration,
}

impl Default for SagaConfig {
    fn default() -> Self {
        Self {
            initial_backoff: Duration::from_millis(100),
            max_attempts: 10,
            max_compensation_attempts: 45,
            attempt_timeout: Duration::from_secs(60),
            deadline: None,
            retention: Duration::from_secs(24 * 60 * 60),
            history_retention: Duration::from_secs(60 * 60),
        }
    }
}

impl SagaConfig {
    /// Returns the retry delay after `attempts` attempts.
    pub(super) fn backoff(&self, attempts: u32) -> Duration {
        let exponent = attempts.saturating_sub(1).min(10);
        exponential_backoff(self.initial_backoff, exponent)
    }
}
