//! [`ChaosConfigError`]: what can be wrong with chaos, and the check for it.

use std::time::Duration;

use thiserror::Error;

use super::config::ChaosConfig;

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
