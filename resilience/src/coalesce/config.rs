//! [`SingleFlightConfig`] and its validation.

use std::time::Duration;

use crate::config_error::ConfigError;

/// The configuration of a [`SingleFlight`](super::SingleFlight).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::SingleFlightConfig;
///
/// let config = SingleFlightConfig::new(10_000).max_join_age(Duration::from_secs(1));
/// assert_eq!(config.validate(), Ok(()));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a configuration does nothing until it is passed to `SingleFlight::new`"]
pub struct SingleFlightConfig {
    pub(super) capacity: usize,
    pub(super) max_join_age: Option<Duration>,
}

impl SingleFlightConfig {
    /// Creates a configuration that coalesces calls for up to `capacity` distinct keys at a time.
    ///
    /// There is no default: use the number of keys that are requested concurrently, which is
    /// bounded by the number of callers and of keys. At capacity, a call for another key is
    /// executed without coalescing. To reject such calls instead, put a [bulkhead](crate::bulkhead)
    /// outside.
    pub const fn new(capacity: usize) -> Self {
        Self {
            capacity,
            max_join_age: None,
        }
    }

    /// Sets the maximum age of a call in flight that a new caller may join. Default: unlimited.
    ///
    /// A later caller starts a new call, while existing waiters stay with the old one. A slow call
    /// thus delays only the callers that arrived within `age`, and no caller gets the result of a
    /// call that started more than `age` before its own request.
    pub const fn max_join_age(mut self, age: Duration) -> Self {
        self.max_join_age = Some(age);
        self
    }

    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the capacity or `max_join_age` is zero.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.capacity == 0 {
            return Err(ConfigError::new(
                "single_flight.capacity",
                "must be at least 1",
            ));
        }

        if self.max_join_age == Some(Duration::ZERO) {
            return Err(ConfigError::new(
                "single_flight.max_join_age",
                "must be greater than zero",
            ));
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validate_rejects_zero_capacity_or_join_age() {
        let config = SingleFlightConfig::new(1);
        assert_eq!(config.validate(), Ok(()));
        assert_eq!(
            config.max_join_age(Duration::from_nanos(1)).validate(),
            Ok(())
        );
        assert_eq!(SingleFlightConfig::new(usize::MAX).validate(), Ok(()));
        assert_eq!(
            SingleFlightConfig::new(0).validate().unwrap_err().key(),
            "single_flight.capacity"
        );

        let zero_join_age = config.max_join_age(Duration::ZERO);
        assert_eq!(
            zero_join_age.validate().unwrap_err().key(),
            "single_flight.max_join_age"
        );
    }
}
