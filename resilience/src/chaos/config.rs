//! [`ChaosConfig`] and its validation.

use std::ops::RangeInclusive;
use std::time::Duration;

use thiserror::Error;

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
/// # Ok::<(), greenroom_resilience::chaos::ChaosConfigError>(())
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

/// An error returned by [`ChaosConfig::validate`].
///
/// Errors compare by value, so one that contains a NaN rate is not equal to itself.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[non_exhaustive]
pub enum ChaosConfigError {
    /// A fault injection rate is not between 0 and 1.
    #[error("chaos {name} rate must be between 0 and 1, got {rate}")]
    InvalidRate {
        /// The name of the invalid fault injection rate: `"refused"`, `"unknown"` or `"latency"`.
        name: &'static str,
        /// The invalid fault injection rate that was configured.
        rate: f64,
    },
    /// The two failure rates sum to more than 1.
    #[error("chaos `refused_rate` ({refused}) plus `unknown_rate` ({unknown}) must not exceed 1")]
    FaultRatesExceedOne {
        /// The configured `refused_rate`, whose sum with `unknown_rate` exceeds 1.
        refused: f64,
        /// The configured `unknown_rate`, whose sum with `refused_rate` exceeds 1.
        unknown: f64,
    },
    /// The minimum latency is greater than the maximum.
    #[error("chaos minimum latency ({min:?}) must not exceed the maximum ({max:?})")]
    InvertedLatency {
        /// The configured minimum of the injected latency, which exceeds the maximum.
        min: Duration,
        /// The configured maximum of the injected latency, which is below the minimum.
        max: Duration,
    },
    /// The latency rate is positive, but the maximum latency is zero.
    #[error("chaos maximum latency must be greater than zero if the latency rate is positive")]
    ZeroLatency,
}

impl ChaosConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns the first [`ChaosConfigError`] that applies.
    pub fn validate(&self) -> Result<(), ChaosConfigError> {
        let Self {
            refused_rate: refused,
            unknown_rate: unknown,
            latency_rate,
            ..
        } = *self;
        for (name, rate) in [
            ("refused", refused),
            ("unknown", unknown),
            ("latency", latency_rate),
        ] {
            if !(0.0..=1.0).contains(&rate) {
                return Err(ChaosConfigError::InvalidRate { name, rate });
            }
        }
        if refused + unknown > 1.0 {
            return Err(ChaosConfigError::FaultRatesExceedOne { refused, unknown });
        }
        let (min, max) = (*self.latency.start(), *self.latency.end());
        if min > max {
            return Err(ChaosConfigError::InvertedLatency { min, max });
        }
        if latency_rate > 0.0 && max.is_zero() {
            return Err(ChaosConfigError::ZeroLatency);
        }
        Ok(())
    }
}
