//! [`Watermarks`]: the mapping from utilization to shedding probability.

use std::ops::RangeInclusive;

use rand_core::Rng;

use super::criticality::Criticality;
use crate::backoff::random_fraction;
use crate::config_error::ConfigError;

/// The low and high utilization thresholds for shedding calls of each criticality.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Watermarks {
    /// The `(low, high)` watermarks, indexed by criticality.
    ranges: [(f64, f64); 4],
}

impl Default for Watermarks {
    fn default() -> Self {
        Self {
            ranges: [(0.5, 0.7), (0.6, 0.8), (0.8, 0.95), (0.95, 1.0)],
        }
    }
}

impl Watermarks {
    /// Sets the low and high watermarks for `criticality`.
    #[must_use]
    pub(super) const fn with_range(
        mut self,
        criticality: Criticality,
        range: RangeInclusive<f64>,
    ) -> Self {
        self.ranges[criticality.index()] = (*range.start(), *range.end());
        self
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        for (index, criticality) in Criticality::ALL.into_iter().enumerate() {
            let (low, high) = self.ranges[index];
            let is_valid = low >= 0.0 && high > 0.0 && high >= low && high.is_finite();
            if !is_valid {
                return Err(ConfigError::new(
                    "load_shed.watermarks",
                    &format!(
                        "those for {criticality} calls must be finite, with 0 <= low <= high \
                         and high > 0, but are {low} and {high}"
                    ),
                ));
            }

            let Some(previous) = index.checked_sub(1) else {
                continue;
            };
            let (previous_low, previous_high) = self.ranges[previous];
            if low < previous_low || high < previous_high {
                let less_critical = Criticality::ALL[previous];
                return Err(ConfigError::new(
                    "load_shed.watermarks",
                    &format!(
                        "those for {criticality} calls must not be below those for \
                         {less_critical} calls"
                    ),
                ));
            }
        }

        Ok(())
    }

    /// Returns the probability, from 0 to 1, that a call of this `criticality` is shed at
    /// `utilization`. Returns 0 if `utilization` is NaN.
    #[must_use]
    pub(super) fn shed_probability(&self, criticality: Criticality, utilization: f64) -> f64 {
        let (low, high) = self.ranges[criticality.index()];
        if utilization >= high {
            1.0
        } else if utilization > low {
            (utilization - low) / (high - low)
        } else {
            0.0
        }
    }

    /// Randomly decides whether to admit a call. Uses `rng` only if `utilization` is between the
    /// watermarks.
    #[must_use = "a call that is not admitted must be shed"]
    pub(super) fn admit(
        &self,
        criticality: Criticality,
        utilization: f64,
        rng: &mut (impl Rng + ?Sized),
    ) -> bool {
        let probability = self.shed_probability(criticality, utilization);
        probability == 0.0 || (probability < 1.0 && random_fraction(rng) >= probability)
    }
}
