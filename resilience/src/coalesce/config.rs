//! [`SingleFlightConfig`] and its validation.

use std::time::Duration;

use thiserror::Error;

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

/// An error returned by [`SingleFlightConfig::validate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SingleFlightConfigError {
    /// The capacity is 0, so no call would ever be coalesced. Set it to the number of keys that are
    /// requested concurrently.
    #[error("single flight capacity must be at least 1")]
    ZeroCapacity,
    /// [`SingleFlightConfig::max_join_age`] is zero, so no call would ever be coalesced. Increase
    /// it or leave it unset.
    #[error("single flight `max_join_age` must be greater than zero")]
    ZeroJoinAge,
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
    /// Returns the first [`SingleFlightConfigError`] that applies:
    ///
    /// - [`ZeroCapacity`](SingleFlightConfigError::ZeroCapacity) if the capacity is 0.
    /// - [`ZeroJoinAge`](SingleFlightConfigError::ZeroJoinAge) if `max_join_age` is zero.
    pub const fn validate(&self) -> Result<(), SingleFlightConfigError> {
        match self {
            Self { capacity: 0, .. } => Err(SingleFlightConfigError::ZeroCapacity),
            Self {
                max_join_age: Some(Duration::ZERO),
                ..
            } => Err(SingleFlightConfigError::ZeroJoinAge),
            Self { .. } => Ok(()),
        }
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
            SingleFlightConfig::new(0).validate(),
            Err(SingleFlightConfigError::ZeroCapacity)
        );
        let zero_join_age = config.max_join_age(Duration::ZERO);
        assert_eq!(
            zero_join_age.validate(),
            Err(SingleFlightConfigError::ZeroJoinAge)
        );
    }
}
