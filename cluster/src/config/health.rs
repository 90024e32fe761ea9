//! [`HealthConfig`]: the `health` keys.

use std::time::Duration;

use crate::error::ClusterError;

/// The settings of the health checks. The guide describes them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HealthConfig {
    pub(crate) interval: Duration,
    pub(crate) timeout: Duration,
    pub(crate) failure_duration: Duration,
    pub(crate) recovery_duration: Duration,
    pub(crate) max_disk_latency: Duration,
    pub(crate) max_write_age: Duration,
    pub(crate) probation: Duration,
    pub(crate) allow_stranded: bool,
}

impl Default for HealthConfig {
    fn default() -> Self {
        Self {
            interval: Duration::from_millis(250),
            // Kubernetes gives a probe 1 s by default.
            timeout: Duration::from_millis(800),
            failure_duration: Duration::from_millis(1_500),
            recovery_duration: Duration::from_secs(5),
            max_disk_latency: Duration::from_millis(200),
            max_write_age: Duration::from_secs(3),
            probation: Duration::from_secs(5),
            allow_stranded: false,
        }
    }
}

impl HealthConfig {
    pub(super) fn validate(&self) -> Result<(), ClusterError> {
        for (key, value) in [
            ("health.interval", self.interval),
            ("health.timeout", self.timeout),
            ("health.failure_duration", self.failure_duration),
            ("health.recovery_duration", self.recovery_duration),
            ("health.max_disk_latency", self.max_disk_latency),
            ("health.max_write_age", self.max_write_age),
            ("health.probation", self.probation),
        ] {
            if !(Duration::from_millis(10)..=Duration::from_hours(24)).contains(&value) {
                return Err(ClusterError::config(
                    key,
                    "use a duration from 10 ms to 24 hours",
                ));
            }
        }

        let round = self.interval + self.timeout;
        if self.failure_duration <= round {
            let reason = format!(
                "use more than `health.interval` plus `health.timeout`, which is {round:?}, so \
                 that all nodes notice a common problem before one of them gives up its work"
            );
            return Err(ClusterError::config("health.failure_duration", reason));
        }

        Ok(())
    }
}
