//! [`CacheConfig`] and its validation.

use std::time::Duration;

use crate::coalesce::SingleFlightConfig;
use crate::config_error::ConfigError;

/// The configuration of a [`Cache`](super::Cache): its capacity and time to live (TTL).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::CacheConfig;
///
/// let config = CacheConfig::new(10_000)
///     .ttl(Duration::from_secs(30))
///     .stale_if_error(Duration::from_secs(600));
/// assert_eq!(config.validate(), Ok(()));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a configuration does nothing until it is passed to `Cache::new`"]
pub struct CacheConfig {
    pub(super) capacity: usize,
    pub(super) ttl: Option<Duration>,
    pub(super) stale_if_error: Duration,
    pub(super) max_join_age: Option<Duration>,
}

impl CacheConfig {
    /// Creates a configuration for a cache of up to `capacity` entries. Eviction keeps the entries
    /// that were used frequently and recently.
    pub const fn new(capacity: usize) -> Self {
        Self {
            capacity,
            ttl: None,
            stale_if_error: Duration::ZERO,
            max_join_age: None,
        }
    }

    /// Sets how long a result stays fresh, measured from when its call completed. Required.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Sets how long after its [`ttl`](Self::ttl) a stale result may be served if the call to
    /// refresh it fails.
    ///
    /// Default: zero, because callers cannot tell that a result is stale.
    pub const fn stale_if_error(mut self, after_ttl: Duration) -> Self {
        self.stale_if_error = after_ttl;
        self
    }

    /// Sets the maximum age of a call in flight that other callers may join. See
    /// [`SingleFlightConfig::max_join_age`]. An older call still fills the cache when it completes,
    /// unless a newer one already has. Default: unlimited.
    pub const fn max_join_age(mut self, age: Duration) -> Self {
        self.max_join_age = Some(age);
        self
    }

    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if `ttl` is unset, or if it, the capacity or `max_join_age` is
    /// zero.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.capacity == 0 {
            return Err(ConfigError::new("cache.capacity", "must be at least 1"));
        }

        if matches!(self.ttl, None | Some(Duration::ZERO)) {
            return Err(ConfigError::new(
                "cache.ttl",
                "must be set and greater than zero",
            ));
        }

        if self.max_join_age == Some(Duration::ZERO) {
            return Err(ConfigError::new(
                "cache.max_join_age",
                "must be greater than zero",
            ));
        }

        Ok(())
    }

    /// Returns the single-flight configuration for misses, with the same capacity as the cache.
    pub(super) const fn single_flight_config(&self) -> SingleFlightConfig {
        let config = SingleFlightConfig::new(self.capacity);
        match self.max_join_age {
            Some(age) => config.max_join_age(age),
            None => config,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn validate_rejects_zero_capacity_ttl_or_join_age() {
        let config = CacheConfig::new(1).ttl(SECOND);
        assert_eq!(config.validate(), Ok(()));

        let longest = CacheConfig::new(usize::MAX).ttl(Duration::MAX);
        assert_eq!(longest.stale_if_error(Duration::MAX).validate(), Ok(()));
        assert_eq!(
            CacheConfig::new(0)
                .ttl(SECOND)
                .validate()
                .unwrap_err()
                .key(),
            "cache.capacity"
        );
        assert_eq!(
            CacheConfig::new(1).validate().unwrap_err().key(),
            "cache.ttl"
        );
        assert_eq!(
            config.ttl(Duration::ZERO).validate().unwrap_err().key(),
            "cache.ttl"
        );

        let zero_join_age = config.max_join_age(Duration::ZERO);
        assert_eq!(
            zero_join_age.validate().unwrap_err().key(),
            "cache.max_join_age"
        );
    }
}
