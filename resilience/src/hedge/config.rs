//! [`Hedge`]: when another attempt is begun beside those that run, as a value.

use std::time::Duration;

use crate::retry::RetryBudgetConfig;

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
