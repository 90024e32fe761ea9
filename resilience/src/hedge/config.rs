//! [`Hedge`]: when another attempt is begun beside those that run, as a value.

use std::time::Duration;

use thiserror::Error;

use crate::retry::RetryBudgetConfig;

/// The most attempts at once. Each is worth less than the one before, and costs as much.
const MAX_ATTEMPTS: u32 = 5;

/// The largest share: of the 512 calls that are remembered, five are slower.
const MAX_QUANTILE: f64 = 0.99;

/// Attempts at once unless set: the second catches nearly all that the first was unlucky with.
const DEFAULT_MAX_ATTEMPTS: u32 = 2;

/// The shortest delay of a quantile unless set: the grain of tokio's timers.
const DEFAULT_MIN_DELAY: Duration = Duration::from_millis(1);

/// When another attempt is begun beside one that does not answer: plain data.
///
/// Building one cannot fail. Whoever takes one from a user calls [`check`](Self::check) and reports
/// its error.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::HedgeConfig;
///
/// let fixed = HedgeConfig::delay(Duration::from_millis(50));
/// fixed.validate()?;
///
/// let learnt = HedgeConfig::quantile(0.95).min_delay(Duration::from_millis(5)).max_attempts(3);
/// learnt.validate()?;
/// # Ok::<(), greenroom_resilience::hedge::HedgeConfigError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
#[must_use = "a hedge does nothing until a call is made through it"]
#[doc(alias = "HedgingStrategyOptions")]
#[doc(alias = "hedging")]
pub struct HedgeConfig {
    pub(super) delay: HedgeDelay,
    pub(super) max_attempts: u32,
    pub(super) budget: HedgeBudget,
}

/// How long the attempts before may take to answer.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum HedgeDelay {
    Fixed(Duration),
    Quantile { quantile: f64, min: Duration },
}

/// What bounds the hedges of all calls together.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum HedgeBudget {
    /// Nobody has said.
    Default,
    Custom(RetryBudgetConfig),
    Unbounded,
}

impl HedgeConfig {
    /// Begins another attempt when there is no answer after this time.
    pub const fn delay(delay: Duration) -> Self {
        Self::new(HedgeDelay::Fixed(delay))
    }

    /// Begins another attempt when there is no answer after the time within which this share of the
    /// calls had theirs: 0.95 for the slowest twentieth.
    ///
    /// The time is that of the last 512 calls, exactly; what was overtaken by a hedge counts with
    /// the time until then. Nothing is hedged before there were 20 calls, or as many as make the
    /// rest of the share one call: 100 for 0.99, which is the largest.
    pub const fn quantile(quantile: f64) -> Self {
        let min = DEFAULT_MIN_DELAY;
        Self::new(HedgeDelay::Quantile { quantile, min })
    }

    const fn new(delay: HedgeDelay) -> Self {
        Self {
            delay,
            max_attempts: DEFAULT_MAX_ATTEMPTS,
            budget: HedgeBudget::Default,
        }
    }

    /// Sets the shortest time after which a [quantile](Self::quantile) begins another attempt: 1 ms
    /// unless set, which is as exact as timers are. A fixed time stays what it is.
    pub const fn min_delay(mut self, delay: Duration) -> Self {
        if let HedgeDelay::Quantile { min, .. } = &mut self.delay {
            *min = delay;
        }
        self
    }

    /// Sets how many attempts may run at once, the first one included: 2 unless set, at most 5.
    /// Each is begun when there is no answer so long after the one before.
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = attempts;
        self
    }

    /// Sets how many hedges all calls together may cause: 20 %, and at least 3 a second, unless
    /// set.
    ///
    /// In a pipeline with a [retry](crate::retry) the retry's budget is that of both, and none is
    /// set here.
    pub const fn budget(mut self, budget: RetryBudgetConfig) -> Self {
        self.budget = HedgeBudget::Custom(budget);
        self
    }

    /// Hedges without a budget: when all calls are slow, the load is a multiple of the usual.
    pub const fn no_budget(mut self) -> Self {
        self.budget = HedgeBudget::Unbounded;
        self
    }

    /// The shortest time after which there can be another attempt.
    pub(crate) const fn shortest_delay(&self) -> Duration {
        match self.delay {
            HedgeDelay::Fixed(delay) => delay,
            HedgeDelay::Quantile { min, .. } => min,
        }
    }

    /// Whether something was said about the budget.
    pub(crate) const fn has_explicit_budget(&self) -> bool {
        !matches!(self.budget, HedgeBudget::Default)
    }

    /// Of what it withdraws its hedges; `None` for no bound.
    pub(super) fn budget_config(&self) -> Option<RetryBudgetConfig> {
        match self.budget {
            HedgeBudget::Default => Some(RetryBudgetConfig::default()),
            HedgeBudget::Custom(budget) => Some(budget),
            HedgeBudget::Unbounded => None,
        }
    }
}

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
