//! [`AdmissionConfig`] and [`AdmissionInfo`]: the settings and the state of the admission of sagas.

use std::ops::RangeInclusive;
use std::time::Duration;

use greenroom_protocols_core::ConfigError;
use serde::{Deserialize, Serialize};

/// The settings of the admission control of [`Sagas`](super::Sagas) on one node.
///
/// Each node sends as many calls to `run` and `start` as the store and the CPU keep up with, and
/// queues the others in arrival order. The duration of the steps does not matter. A call fails with
/// [`SagaError::Overloaded`](super::SagaError::Overloaded) at once if its expected wait exceeds
/// [`target_wait`](Self::target_wait) or its deadline, and otherwise after waiting for
/// [`max_wait`](Self::max_wait). It has then sent nothing.
///
/// See `docs/entities/sagas.md#overload`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct AdmissionConfig {
    pub(crate) concurrency: RangeInclusive<usize>,
    pub(crate) target_wait: Duration,
    pub(crate) max_wait: Duration,
}

impl Default for AdmissionConfig {
    fn default() -> Self {
        Self {
            concurrency: 16..=usize::MAX,
            target_wait: Duration::from_millis(500),
            max_wait: Duration::from_secs(5),
        }
    }
}

impl AdmissionConfig {
    /// Sets the bounds of the number of concurrent calls. Default: 16, and no upper bound.
    ///
    /// The lower bound is the fewest calls that may wait for the store at once. The upper one also
    /// covers the steps: `run` counts toward it until its saga finishes or only waits, even if the
    /// call is cancelled or its deadline passes, but for at most 10 s. `start` counts only until
    /// the saga is durable.
    pub const fn concurrency(mut self, concurrency: RangeInclusive<usize>) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Sets the expected wait above which a call is refused instead of queued. Under sustained
    /// overload, this is about what the queue adds to the latency. Default: 500 ms.
    pub const fn target_wait(mut self, duration: Duration) -> Self {
        self.target_wait = duration;
        self
    }

    /// Sets the time after which a queued call is refused. Default: 5 s, which outlasts a failover.
    pub const fn max_wait(mut self, duration: Duration) -> Self {
        self.max_wait = duration;
        self
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let refuse = |key, reason: &str| Err(ConfigError::new("admission", key, reason));

        if self.concurrency.is_empty() || self.concurrency.contains(&0) {
            let reason = format!("{:?} must start above 0 and not be empty", self.concurrency);
            return refuse("concurrency", &reason);
        }
        if self.max_wait.is_zero() {
            return refuse("max_wait", "must be greater than zero");
        }
        Ok(())
    }
}

/// The state of the admission control of sagas on one node.
///
/// See `docs/entities/sagas.md#overload`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AdmissionInfo {
    /// The current limit of the calls that wait for the store at once.
    pub limit: usize,
    /// The number of calls that wait to be admitted.
    pub queued: usize,
    /// The number of calls that have been refused since the sagas were opened.
    pub refused: u64,
}
