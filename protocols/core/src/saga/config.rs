//! [`Settings`]: how often a saga tries something.

use std::time::Duration;

use crate::exponential_backoff;

/// How often a saga tries something, and for how long.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SagaConfig {
    /// Before something is tried again, then twice as long, and so on up to 1,024 times. 100 ms.
    pub initial_backoff: Duration,
    /// After so many attempts of which nobody knows what has come, a step that can be undone is
    /// given up. Ten: that is after a minute.
    pub max_attempts: u32,
    /// After so many attempts to undo a step it is left for somebody to look after. 45: an hour.
    pub max_compensation_attempts: u32,
    /// After so long an attempt counts as one without an answer. A minute: what takes longer is to
    /// be begun by one step, and to be asked after by the next.
    pub attempt_timeout: Duration,
    /// A saga that is not decided by then is undone. None, unless set.
    pub deadline: Option<Duration>,
}

impl Default for SagaConfig {
    fn default() -> Self {
        Self {
            initial_backoff: Duration::from_millis(100),
            max_attempts: 10,
            max_compensation_attempts: 45,
            attempt_timeout: Duration::from_secs(60),
            deadline: None,
        }
    }
}

impl SagaConfig {
    /// How long is waited after so many attempts.
    pub(super) fn backoff(&self, attempts: u32) -> Duration {
        let exponent = attempts.saturating_sub(1).min(10);
        exponential_backoff(self.initial_backoff, exponent)
    }
}
