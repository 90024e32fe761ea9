//! [`ThrottleConfig`] and its validation.

use std::time::Duration;

use crate::config_error::ConfigError;

/// The configuration of a client-side throttle, which rejects a growing share of calls without
/// sending them as more calls to the service fail.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::ThrottleConfig;
///
/// let throttle = ThrottleConfig::default().factor(1.5).window(Duration::from_secs(30));
/// assert_eq!(throttle.validate(), Ok(()));
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ThrottleConfig {
    pub(super) factor: f64,
    pub(super) window: Duration,
    pub(super) min_calls: u32,
    pub(super) per_criticality: bool,
}

/// By default, a throttle sends about 2 calls for each call that the service accepted in the last
/// two minutes, with each criticality counted separately. Throttling starts once the window holds
/// at least 10 calls.
impl Default for ThrottleConfig {
    fn default() -> Self {
        Self {
            factor: 2.0,
            window: Duration::from_secs(120),
            min_calls: 10,
            per_criticality: true,
        }
    }
}

impl ThrottleConfig {
    /// Sets the number of calls sent for each call that the service accepts, that is, handles
    /// without a failure. This is `K` in Google's SRE book. Default: 2.
    ///
    /// A lower `factor` protects the service more, but detects its recovery later. At 1.1, an
    /// overloaded service rejects one call for every 10 that it accepts. At 2, it rejects one for
    /// each.
    #[must_use]
    pub const fn factor(mut self, factor: f64) -> Self {
        self.factor = factor;
        self
    }

    /// Sets the length of the sliding window, which is divided into 10 buckets. Default: 2 minutes,
    /// as in the SRE book.
    ///
    /// After an outage, it takes about one window until all calls are sent again.
    #[must_use]
    pub const fn window(mut self, window: Duration) -> Self {
        self.window = window;
        self
    }

    /// Sets the minimum number of calls in the window before throttling starts, so that a single
    /// failure cannot dominate. Default: 10.
    #[must_use]
    pub const fn min_calls(mut self, calls: u32) -> Self {
        self.min_calls = calls;
        self
    }

    /// Counts calls of all criticalities together.
    ///
    /// By default, each [criticality](crate::Criticality) is counted separately, as in the SRE
    /// book. If the service sheds only less critical calls, only those are then throttled.
    #[must_use]
    pub const fn ignore_criticality(mut self) -> Self {
        self.per_criticality = false;
        self
    }

    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if `factor` is below 1 or not finite, or `window` is zero.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let factor = self.factor;
        if !(factor >= 1.0 && factor.is_finite()) {
            return Err(ConfigError::new(
                "throttle.factor",
                &format!("must be finite and at least 1, but is {factor}"),
            ));
        }

        if self.window.is_zero() {
            return Err(ConfigError::new(
                "throttle.window",
                "must be greater than zero",
            ));
        }

        Ok(())
    }
}
