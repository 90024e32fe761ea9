//! [`Cache`]: how long answers are kept, as plain data; and the check for it.

use std::time::Duration;

use thiserror::Error;

use crate::coalesce::{SingleFlightConfig, SingleFlightConfigError};

/// How many answers are kept, and how long: what a [`Cache`](super::Cache) is made of.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::CacheConfig;
///
/// let settings = CacheConfig::new(10_000)
///     .ttl(Duration::from_secs(30))
///     .stale_if_error(Duration::from_secs(600));
/// assert_eq!(settings.validate(), Ok(()));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "settings do nothing by themselves"]
pub struct CacheConfig {
    pub(super) capacity: usize,
    pub(super) ttl: Option<Duration>,
    pub(super) stale_if_error: Duration,
    pub(super) max_join_age: Option<Duration>,
}

/// Why [`Cache::check`] refused settings. Nothing was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CacheConfigError {
    /// There is room for no answer. Give it room for as many as are asked for again and again.
    #[error("cache has room for no answer")]
    ZeroCapacity,
    /// Nobody has said how long an answer is kept, or that it is kept for no time. Set
    /// [`Cache::ttl`]: how old an answer may be is known to nobody but who uses it. To share calls
    /// and keep nothing, take [`SingleFlight`](crate::coalesce::SingleFlight).
    #[error("cache keeps answers for no time: set a ttl")]
    MissingTtl,
    /// The calls for what is missing can't be shared so.
    #[error("cache: {0}")]
    SingleFlight(#[from] SingleFlightConfigError),
}

impl CacheConfig {
    /// Room for so many answers. Those that were used often and lately are kept.
    pub const fn new(capacity: usize) -> Self {
        Self {
            capacity,
            ttl: None,
            stale_if_error: Duration::ZERO,
            max_join_age: None,
        }
    }

    /// Sets how long an answer is kept, from when it came. Must be set.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Sets for how long after its [`ttl`](Self::ttl) an answer is served where a call for another
    /// one fails. Not at all unless set: nobody is told that it is old.
    pub const fn stale_if_error(mut self, after_ttl: Duration) -> Self {
        self.stale_if_error = after_ttl;
        self
    }

    /// Sets how old a call may be for others to wait for its answer, as
    /// [`Coalesce::max_join_age`](crate::Coalesce::max_join_age) does. Without a limit unless set.
    pub const fn max_join_age(mut self, age: Duration) -> Self {
        self.max_join_age = Some(age);
        self
    }

    /// Says whether these settings make sense.
    ///
    /// # Errors
    ///
    /// The first that applies, of [`CacheConfigError`]:
    ///
    /// - [`ZeroCapacity`](CacheConfigError::ZeroCapacity): a capacity of 0.
    /// - [`MissingTtl`](CacheConfigError::MissingTtl): not set, or zero.
    /// - [`Coalesce`](CacheConfigError::Coalesce): what [`Coalesce::check`] finds.
    pub fn validate(&self) -> Result<(), CacheConfigError> {
        if self.capacity == 0 {
            return Err(CacheConfigError::ZeroCapacity);
        }
        if matches!(self.ttl, None | Some(Duration::ZERO)) {
            return Err(CacheConfigError::MissingTtl);
        }
        Ok(self.single_flight_config().validate()?)
    }

    /// How calls are shared: those of as many keys at a time as there is room for.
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
            CacheConfig::new(0).ttl(SECOND).validate(),
            Err(CacheConfigError::ZeroCapacity)
        );
        assert_eq!(
            CacheConfig::new(1).validate(),
            Err(CacheConfigError::MissingTtl)
        );
        assert_eq!(
            config.ttl(Duration::ZERO).validate(),
            Err(CacheConfigError::MissingTtl)
        );
        let zero_join_age = config.max_join_age(Duration::ZERO);
        let expected = CacheConfigError::SingleFlight(SingleFlightConfigError::ZeroJoinAge);
        assert_eq!(zero_join_age.validate(), Err(expected));
    }
}
