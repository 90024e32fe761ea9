//! [`Chaos`]: how many calls fail or are late on purpose, as a value.

use std::ops::RangeInclusive;
use std::time::Duration;

use thiserror::Error;

/// How many calls fail, or are late, on purpose: plain data. Unless set, none.
///
/// Building one cannot fail. Whoever takes one from a user calls [`check`](Self::check) and reports
/// its error; one that was not checked still never panics.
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
#[must_use = "chaos does nothing until a call is made through it"]
#[doc(alias = "Simmy")]
pub struct ChaosConfig {
    pub(super) refused_rate: f64,
    pub(super) unknown_rate: f64,
    pub(super) latency_rate: f64,
    pub(super) latency: RangeInclusive<Duration>,
}

impl ChaosConfig {
    /// Nothing happens yet.
    pub const fn new() -> Self {
        Self {
            refused_rate: 0.0,
            unknown_rate: 0.0,
            latency_rate: 0.0,
            latency: Duration::ZERO..=Duration::ZERO,
        }
    }

    /// Sets the share of calls, from 0 to 1, that fail as if the service had
    /// [refused](crate::Outcome::Refused) them.
    pub const fn refused_rate(mut self, rate: f64) -> Self {
        self.refused_rate = rate;
        self
    }

    /// Sets the share of calls, from 0 to 1, that fail as if the connection had broken: of
    /// [unknown](crate::Outcome::Unknown) outcome, although nothing was called. No call fails both
    /// ways, so that the two shares are at most 1 together.
    pub const fn unknown_rate(mut self, rate: f64) -> Self {
        self.unknown_rate = rate;
        self
    }

    /// Sets the share of calls, from 0 to 1, that are late, and by how much: anything in the range
    /// alike. What fails may be late too.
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

/// Why [`Chaos::check`] refused settings.
///
/// Compares by value, so an error about a share that is NaN does not equal itself.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[non_exhaustive]
pub enum ChaosConfigError {
    /// A share of calls is none. Use one from 0 to 1.
    #[error("the share {rate} of calls that are {name} is not between 0 and 1")]
    InvalidRate {
        /// What is to become of them.
        name: &'static str,
        /// The share as given.
        rate: f64,
    },
    /// More calls are to fail than there are: the shares of those refused and of those of unknown
    /// outcome are over 1 together. Lower one.
    #[error("the shares of failures, {refused} refused and {unknown} unknown, are over 1 together")]
    FaultRatesExceedOne {
        /// The share of those refused.
        refused: f64,
        /// The share of those of unknown outcome.
        unknown: f64,
    },
    /// The shortest delay is longer than the longest. Swap them.
    #[error("the latency from {min:?} to {max:?} is inverted")]
    InvertedLatency {
        /// The start of the range.
        min: Duration,
        /// Its end.
        max: Duration,
    },
    /// Calls are to be late, by nothing. Give the range a length, or leave it out.
    #[error("calls are to be late by no time")]
    ZeroLatency,
}

impl ChaosConfig {
    /// Says whether these settings make sense.
    ///
    /// # Errors
    ///
    /// The first of [`ChaosConfigError`] that applies.
    pub fn validate(&self) -> Result<(), ChaosConfigError> {
        let Self {
            refused_rate: refused,
            unknown_rate: unknown,
            latency_rate: late,
            ..
        } = *self;
        for (name, rate) in [("refused", refused), ("unknown", unknown), ("late", late)] {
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
        if late > 0.0 && max.is_zero() {
            return Err(ChaosConfigError::ZeroLatency);
        }
        Ok(())
    }
}
