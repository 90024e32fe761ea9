//! [`HedgeError`]: what can be wrong with a hedge, and the check for it.

use std::time::Duration;

use thiserror::Error;

use super::config::{HedgeBudget, HedgeConfig, HedgeDelay};

/// The most attempts at once. Each is worth less than the one before, and costs as much.
const MAX_ATTEMPTS: u32 = 5;

/// The largest share: of the 512 calls that are remembered, five are slower.
const MAX_QUANTILE: f64 = 0.99;

/// Why [`Hedge::check`] refused settings.
///
/// Compares by value, so an error about a share that is NaN does not equal itself.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[non_exhaustive]
pub enum HedgeConfigError {
    /// Every call would be made twice at once. Give the first attempt time to answer.
    #[error("a hedge after no time doubles every call")]
    ZeroDelay,
    /// It is no share of calls that can be told from a few hundred of them. Use one over 0, and up
    /// to 0.99.
    #[error("quantile {quantile} is not over 0 and at most {MAX_QUANTILE}")]
    InvalidQuantile {
        /// The share as given.
        quantile: f64,
    },
    /// There would never be another attempt, or far too many. The first one counts: use 2 to
    /// 5.
    #[error("{attempts} attempts at once are not from 2 to {MAX_ATTEMPTS}")]
    InvalidAttempts {
        /// The attempts as given.
        attempts: u32,
    },
    /// What is to be the share of calls that may be hedged is no share. Use one from 0 to 1.
    #[error("hedge budget's share {ratio} is not between 0 and 1")]
    InvalidBudgetRatio {
        /// The share as given.
        ratio: f64,
    },
    /// No hedge would ever be within the budget. Raise its share or what there may be a second.
    #[error("hedge budget grants nothing: its share and its hedges a second are both zero")]
    EmptyBudget,
}

impl HedgeConfig {
    /// Says whether these settings make sense.
    ///
    /// # Errors
    ///
    /// The first of [`HedgeError`] that applies.
    pub fn validate(&self) -> Result<(), HedgeConfigError> {
        match self.delay {
            HedgeDelay::Fixed(Duration::ZERO)
            | HedgeDelay::Quantile {
                min: Duration::ZERO,
                ..
            } => return Err(HedgeConfigError::ZeroDelay),
            HedgeDelay::Quantile { quantile, .. }
                if !(quantile > 0.0 && quantile <= MAX_QUANTILE) =>
            {
                return Err(HedgeConfigError::InvalidQuantile { quantile });
            }
            HedgeDelay::Fixed(_) | HedgeDelay::Quantile { .. } => {}
        }
        let attempts = self.max_attempts;
        if !(2..=MAX_ATTEMPTS).contains(&attempts) {
            return Err(HedgeConfigError::InvalidAttempts { attempts });
        }
        if let HedgeBudget::Custom(budget) = self.budget {
            if let Some(ratio) = budget.invalid_ratio() {
                return Err(HedgeConfigError::InvalidBudgetRatio { ratio });
            }
            if budget.is_empty() {
                return Err(HedgeConfigError::EmptyBudget);
            }
        }
        Ok(())
    }
}
