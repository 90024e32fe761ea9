//! [`ChaosConfig`] and its validation.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::config_error::ConfigError;

/// The configuration of fault injection: the rates of injected failures and latency. By default,
/// nothing is injected.
///
/// The setters never fail. Call [`validate`](Self::validate) on a user-supplied configuration. An
/// invalid configuration never causes a panic.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::ChaosConfig;
///
/// let ms = Duration::from_millis;
/// let chaos = ChaosConfig::new()
///     .refused_rate(0.05)
///     .unknown_rate(0.01)
///     .latency(0.1, ms(200)..=ms(900));
/// chaos.validate()?;
/// # Ok::<(), greenroom_resilience::ConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
#[must_use = "a configuration does nothing until it is added to a pipeline"]
#[doc(alias = "Simmy")]
pub struct ChaosConfig {
    pub(super) refused_rate: f64,
    pub(super) unknown_rate: f64,
    pub(super) latency_rate: f64,
    pub(super) latency: RangeInclusive<Duration>,
}

impl ChaosConfig {
    /// Creates a configuration that injects nothing.
    pub const fn new() -> Self {
        Self {
            refused_rate: 0.0,
            unknown_rate: 0.0,
            latency_rate: 0.0,
            latency: Duration::ZERO..=Duration::ZERO,
        }
    }

    /// Sets the fraction of calls, from 0 to 1, that fail as if the service had
    /// [refused](crate::Outcome::Refused) them. Default: 0.
    pub const fn refused_rate(mut self, rate: f64) -> Self {
        self.refused_rate = rate;
        self
    }

    /// Sets the fraction of calls, from 0 to 1, that fail with an
    /// [unknown](crate::Outcome::Unknown) outcome, as if the connection had broken. The service is
    /// not actually called. Default: 0.
    ///
    /// The two kinds of failure are mutually exclusive, so this rate and
    /// [`refused_rate`](Self::refused_rate) must sum to at most 1.
    pub const fn unknown_rate(mut self, rate: f64) -> Self {
        self.unknown_rate = rate;
        self
    }

    /// Delays the fraction `rate` of calls, from 0 to 1, by a uniformly random duration in `range`.
    /// A delayed call can also get an injected failure. Default: no delay.
    pub const fn latency(mut self, rate: f64, range: RangeInclusive<Duration>) -> Self {
        self.latency_rate = rate;
        self.latency = range;
        self
    }
}

impl Default for ChaosConfig {
    fn default() -> Self {
        Self::new()
    }
}

impl ChaosConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if a rate or the sum of the failure rates is not in `[0, 1]`, or
    /// if the latency range is inverted, or is zero with a positive rate.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let Self {
            refused_rate: refused,
            unknown_rate: unknown,
            latency_rate,
            ..
        } = *self;

        for (key, rate) in [
            ("chaos.refused_rate", refused),
            ("chaos.unknown_rate", unknown),
            ("chaos.latency", latency_rate),
        ] {
            if !(0.0..=1.0).contains(&rate) {
                return Err(ConfigError::new(
                    key,
                    &format!("the rate must be between 0 and 1, but is {rate}"),
                ));
            }
        }

        if refused + unknown > 1.0 {
            return Err(ConfigError::new(
                "chaos.unknown_rate",
                &format!("{unknown} plus `refused_rate` ({refused}) must not exceed 1"),
            ));
        }

        let min = *self.latency.start();
        let max = *self.latency.end();
        if min > max {
            return Err(ConfigError::new(
                "chaos.latency",
                &format!("the minimum ({min:?}) must not exceed the maximum ({max:?})"),
            ));
        }

        if latency_rate > 0.0 && max.is_zero() {
            return Err(ConfigError::new(
                "chaos.latency",
                "the maximum must be greater than zero if the rate is positive",
            ));
        }

        Ok(())
    }
}
