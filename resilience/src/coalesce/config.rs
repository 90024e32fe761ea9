//! [`Coalesce`]: how calls are shared, as plain data; and the check for it.

use std::time::Duration;

use thiserror::Error;

/// How calls for the same thing share one: what a [`SingleFlight`](super::SingleFlight) is made of.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::SingleFlightConfig;
///
/// let settings = SingleFlightConfig::new(10_000).max_join_age(Duration::from_secs(1));
/// assert_eq!(settings.validate(), Ok(()));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "settings do nothing by themselves"]
pub struct SingleFlightConfig {
    pub(super) capacity: usize,
    pub(super) max_join_age: Option<Duration>,
}

/// Why [`Coalesce::check`] refused settings. Nothing was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SingleFlightConfigError {
    /// There is room for no flight, so that nothing would ever be shared. Give it room for as many
    /// keys as are called at a time.
    #[error("there is room for no flight: nothing would be shared")]
    ZeroCapacity,
    /// A flight takes callers for no time, so that nothing would ever be shared. Set a longer
    /// [`Coalesce::max_join_age`], or leave it out.
    #[error("a flight can be joined for 0s: nothing would be shared")]
    ZeroJoinAge,
}

impl SingleFlightConfig {
    /// At most so many calls, each for another key, that others can join at a time: as many keys as
    /// are called at once. There is no good default: it is the number of callers, or of keys.
    ///
    /// Where there are as many, a call for another key is made all the same, and not shared. Who
    /// wants to reject it puts a [bulkhead](crate::bulkhead) around.
    pub const fn new(capacity: usize) -> Self {
        Self {
            capacity,
            max_join_age: None,
        }
    }

    /// Sets how old a flight may be that takes another caller. Who comes later begins a new one,
    /// and those in the old one stay there. Without a limit unless set.
    ///
    /// Two things need it. One slow call holds up those that came within this time and nobody else.
    /// And no caller gets an answer to a question that was put longer than this before its own.
    pub const fn max_join_age(mut self, age: Duration) -> Self {
        self.max_join_age = Some(age);
        self
    }

    /// Says whether these settings make sense.
    ///
    /// # Errors
    ///
    /// The first that applies, of [`SingleFlightConfigError`]:
    ///
    /// - [`ZeroCapacity`](SingleFlightConfigError::ZeroCapacity): room for none.
    /// - [`ZeroJoinAge`](SingleFlightConfigError::ZeroJoinAge): no time to join one.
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
