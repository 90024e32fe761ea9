//! [`Watermarks`]: the mapping from utilization to shedding probability.

use std::ops::RangeInclusive;

use rand_core::Rng;

use super::config_error::LoadShedderConfigError;
use super::criticality::Criticality;
use crate::backoff::random_fraction;

/// The low and high utilization thresholds for shedding calls of each criticality.
///
/// Utilization ranges from 0 (idle) to 1 (full). No calls are shed up to the low watermark, all
/// calls are shed from the high watermark, and the probability rises linearly in between. Shedding
/// therefore starts gradually, and a load between the watermarks stays stable instead of
/// oscillating. The defaults are:
///
/// | criticality | low | high | reason |
/// | --- | --- | --- | --- |
/// | sheddable | 0.5 | 0.7 | frees capacity before other calls need it |
/// | sheddable-plus | 0.6 | 0.8 | |
/// | critical | 0.8 | 0.95 | reserves capacity for critical-plus calls |
/// | critical-plus | 0.95 | 1 | |
///
/// The algorithm is stateless, so this type both configures and implements it.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::Criticality;
/// use greenroom_resilience::shed::Watermarks;
///
/// let watermarks = Watermarks::default().with_range(Criticality::Sheddable, 0.2..=0.4);
/// watermarks.validate()?;
/// assert_eq!(watermarks.shed_probability(Criticality::Sheddable, 0.4), 1.0);
/// assert_eq!(watermarks.shed_probability(Criticality::Critical, 0.4), 0.0);
/// # Ok::<(), greenroom_resilience::shed::LoadShedderConfigError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Watermarks {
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
    /// Sets the low and high watermarks for `criticality`. With watermarks above 1, a signal that
    /// is capped at 1 never sheds that criticality.
    #[must_use]
    pub const fn with_range(
        mut self,
        criticality: Criticality,
        range: RangeInclusive<f64>,
    ) -> Self {
        self.ranges[criticality.index()] = (*range.start(), *range.end());
        self
    }

    /// Validates the watermarks.
    ///
    /// # Errors
    ///
    /// - [`LoadShedderConfigError::InvalidWatermarks`] if a watermark is negative or not finite, or
    ///   if a high watermark is 0 or below its low watermark.
    /// - [`LoadShedderConfigError::InvertedWatermarks`] if a criticality would be shed before a
    ///   less critical one.
    pub fn validate(&self) -> Result<(), LoadShedderConfigError> {
        for (index, criticality) in Criticality::ALL.into_iter().enumerate() {
            let (low, high) = self.ranges[index];
            let is_valid = low >= 0.0 && high > 0.0 && high >= low && high.is_finite();
            if !is_valid {
                return Err(LoadShedderConfigError::InvalidWatermarks {
                    criticality,
                    low,
                    high,
                });
            }
            let Some(previous) = index.checked_sub(1) else {
                continue;
            };
            let (previous_low, previous_high) = self.ranges[previous];
            if low < previous_low || high < previous_high {
                let less_critical = Criticality::ALL[previous];
                return Err(LoadShedderConfigError::InvertedWatermarks {
                    criticality,
                    less_critical,
                });
            }
        }
        Ok(())
    }

    /// Returns the probability, from 0 to 1, that a call of this `criticality` is shed at
    /// `utilization`. Returns 0 if `utilization` is NaN.
    #[must_use]
    pub fn shed_probability(&self, criticality: Criticality, utilization: f64) -> f64 {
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
    pub fn admit(
        &self,
        criticality: Criticality,
        utilization: f64,
        rng: &mut (impl Rng + ?Sized),
    ) -> bool {
        let probability = self.shed_probability(criticality, utilization);
        probability == 0.0 || (probability < 1.0 && random_fraction(rng) >= probability)
    }
}
