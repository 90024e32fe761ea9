//! [`HedgeConfig`] and its validation.

use std::time::Duration;

use crate::config_error::ConfigError;
use crate::retry::{RetryBudget, RetryBudgetConfig};

/// Upper bound on concurrent attempts. Each further attempt costs as much and helps less.
const MAX_ATTEMPTS: u32 = 5;

/// Upper bound on the latency quantile for the hedge delay, which leaves 5 slower calls in a window
/// of 512.
const MAX_QUANTILE: f64 = 0.99;

/// Default number of concurrent attempts. A second attempt avoids nearly all random delays.
const DEFAULT_MAX_ATTEMPTS: u32 = 2;

/// Default minimum for a hedge delay computed from a quantile: the resolution of tokio's timers.
const DEFAULT_MIN_DELAY: Duration = Duration::from_millis(1);

/// The configuration of hedged requests: when to start another attempt while earlier ones are still
/// running. An attempt that fails is followed by the next one at once.
///
/// The setters never fail. Call [`validate`](Self::validate) on a user-supplied configuration.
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
/// let adaptive = HedgeConfig::quantile(0.95).min_delay(Duration::from_millis(5)).max_attempts(3);
/// adaptive.validate()?;
/// # Ok::<(), greenroom_resilience::ConfigError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
#[must_use = "a configuration does nothing until it is added to a pipeline"]
#[doc(alias = "HedgingStrategyOptions")]
#[doc(alias = "hedging")]
pub struct HedgeConfig {
    pub(super) delay: HedgeDelay,
    pub(super) max_attempts: u32,
    pub(super) budget: HedgeBudget,
}

/// How long to wait for a response before starting the next attempt.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum HedgeDelay {
    Fixed(Duration),
    Quantile { quantile: f64, min: Duration },
}

/// The limit on hedged attempts across all calls.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum HedgeBudget {
    /// No hedge budget was configured, so hedged attempts use the retry policy's budget, or the
    /// default budget if there is no retry policy.
    Default,
    Custom(RetryBudgetConfig),
    Unbounded,
}

impl HedgeConfig {
    /// Creates a configuration that starts another attempt of an idempotent call if there is no
    /// response after `delay`.
    pub const fn delay(delay: Duration) -> Self {
        Self::new(HedgeDelay::Fixed(delay))
    }

    /// Creates a configuration that uses the given `quantile` of recent latencies as the hedge
    /// delay. For example, 0.95 hedges the slowest 5% of calls. The maximum is 0.99.
    ///
    /// The quantile is computed exactly over the last 512 samples. A failed or dropped call is
    /// sampled only if it lasted at least the hedge delay. A call that a hedged attempt wins is
    /// recorded with its total latency. Slow attempts are hedged once there are at least 20
    /// samples, and enough of them for one to lie above the quantile: 100 for 0.99.
    pub const fn quantile(quantile: f64) -> Self {
        Self::new(HedgeDelay::Quantile {
            quantile,
            min: DEFAULT_MIN_DELAY,
        })
    }

    const fn new(delay: HedgeDelay) -> Self {
        Self {
            delay,
            max_attempts: DEFAULT_MAX_ATTEMPTS,
            budget: HedgeBudget::Default,
        }
    }

    /// Sets the lower bound on a delay computed from a [quantile](Self::quantile). Has no effect on
    /// a fixed delay. Default: 1 ms, the timer resolution.
    pub const fn min_delay(mut self, delay: Duration) -> Self {
        if let HedgeDelay::Quantile { min, .. } = &mut self.delay {
            *min = delay;
        }
        self
    }

    /// Sets the maximum number of attempts, including the first, from 2 to 5. Default: 2.
    ///
    /// Each attempt starts one hedge delay after the previous one if there is still no response, or
    /// as soon as an attempt fails.
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = attempts;
        self
    }

    /// Sets the budget that limits hedged attempts across all calls. Default: 20% of calls, at
    /// least 3 per second, and a reserve that gives one call on an idle pipeline all its attempts.
    ///
    /// In a pipeline with a [retry](mod@crate::retry), hedges share its budget, and this option
    /// must not be set.
    pub const fn budget(mut self, budget: RetryBudgetConfig) -> Self {
        self.budget = HedgeBudget::Custom(budget);
        self
    }

    /// Disables the budget. If all calls become slow, the load then multiplies by up to
    /// `max_attempts`. This option must not be set in a pipeline with a retry.
    pub const fn no_budget(mut self) -> Self {
        self.budget = HedgeBudget::Unbounded;
        self
    }

    /// Returns the shortest possible hedge delay.
    pub(crate) const fn shortest_delay(&self) -> Duration {
        match self.delay {
            HedgeDelay::Fixed(delay) => delay,
            HedgeDelay::Quantile { min, .. } => min,
        }
    }

    /// Returns the configured `max_attempts`.
    pub(crate) const fn attempt_limit(&self) -> u32 {
        self.max_attempts
    }

    /// Creates the hedge's own budget, or returns `None` if it is unlimited.
    pub(crate) fn new_budget(&self) -> Option<RetryBudget> {
        Some(RetryBudget::new(self.budget_config()?).with_reserve_for(self.max_attempts))
    }

    /// Returns whether `budget` or `no_budget` was called.
    pub(crate) const fn has_explicit_budget(&self) -> bool {
        !matches!(self.budget, HedgeBudget::Default)
    }

    /// Returns the configuration of the hedge's own budget, or `None` if it is unlimited.
    pub(super) fn budget_config(&self) -> Option<RetryBudgetConfig> {
        match self.budget {
            HedgeBudget::Default => Some(RetryBudgetConfig::default()),
            HedgeBudget::Custom(budget) => Some(budget),
            HedgeBudget::Unbounded => None,
        }
    }
}

impl HedgeConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if a delay is zero, the quantile is not in `(0, 0.99]`,
    /// `max_attempts` is not 2 to 5, or the budget allows no attempts or has a ratio outside
    /// `[0, 1]`.
    pub fn validate(&self) -> Result<(), ConfigError> {
        match self.delay {
            HedgeDelay::Fixed(Duration::ZERO) => {
                return Err(ConfigError::new("hedge.delay", "must be greater than zero"));
            }
            HedgeDelay::Quantile {
                min: Duration::ZERO,
                ..
            } => {
                return Err(ConfigError::new(
                    "hedge.min_delay",
                    "must be greater than zero",
                ));
            }
            HedgeDelay::Quantile { quantile, .. }
                if !(quantile > 0.0 && quantile <= MAX_QUANTILE) =>
            {
                return Err(ConfigError::new(
                    "hedge.quantile",
                    &format!("must be above 0 and at most {MAX_QUANTILE}, but is {quantile}"),
                ));
            }
            HedgeDelay::Fixed(_) | HedgeDelay::Quantile { .. } => {}
        }

        let attempts = self.max_attempts;
        if !(2..=MAX_ATTEMPTS).contains(&attempts) {
            return Err(ConfigError::new(
                "hedge.max_attempts",
                &format!("must be between 2 and {MAX_ATTEMPTS}, but is {attempts}"),
            ));
        }

        if let HedgeBudget::Custom(budget) = self.budget {
            if let Some(ratio) = budget.invalid_ratio() {
                return Err(ConfigError::new(
                    "hedge.budget.ratio",
                    &format!("must be between 0 and 1, but is {ratio}"),
                ));
            }

            if budget.is_empty() {
                return Err(ConfigError::new(
                    "hedge.budget",
                    "allows no attempts; raise `ratio` or `min_per_second`",
                ));
            }
        }

        Ok(())
    }
}
