//! The settings of retries and hedging, and of their backoff and budget.

use std::time::Duration;

use serde::Deserialize;

use super::invalid::InvalidSetting;
use super::values::{HumanDuration, Off, Or, Set, enabled, variant};
use crate::backoff::{Backoff, Jitter};
use crate::hedge::HedgeConfig;
use crate::retry::{RetryBudgetConfig, RetryConfig};

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct RetrySettings {
    /// The maximum number of attempts, including the first. A transient fault has usually cleared
    /// by the third. Default: `3`.
    max_attempts: Option<u32>,
    /// The delay between attempts. A duration gives a constant backoff with full jitter, and a
    /// table gives a growing backoff. Default: `{ min = "50ms", max = "1s" }`.
    backoff: Option<Or<BackoffSettings, HumanDuration>>,
    /// The time after the start of the first attempt beyond which no retry starts. Optional,
    /// because `max_attempts` and the deadline already bound retries.
    max_elapsed: Option<Or<HumanDuration, Off>>,
    /// The limit on retries across all calls. Without a budget, retries multiply the load on a
    /// failing service. Default: `{}`.
    budget: Option<Or<BudgetSettings, Off>>,
    /// The longest `Retry-After` delay that a retry waits for, so that a bad value cannot stall
    /// callers. Default: `"30s"`.
    max_retry_after: Option<HumanDuration>,
}

impl RetrySettings {
    pub(super) fn config(self) -> RetryConfig {
        let default_min = Duration::from_millis(50);
        let default_max = Duration::from_secs(1);
        let backoff = match self.backoff.unwrap_or_default() {
            Or::First(backoff) => backoff.config(default_min, default_max, Jitter::Full),
            Or::Second(delay) => Backoff::constant(delay.into()),
        };

        let retry = RetryConfig::new(backoff)
            .set(self.max_attempts, RetryConfig::max_attempts)
            .set(enabled(self.max_elapsed), RetryConfig::max_elapsed)
            .set(self.max_retry_after, RetryConfig::max_retry_after);

        match self.budget {
            None => retry,
            Some(Or::First(budget)) => retry.budget(budget.config()),
            Some(Or::Second(Off)) => retry.no_budget(),
        }
    }
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct HedgeSettings {
    /// The fixed delay before a hedged attempt starts.
    delay: Option<Or<HumanDuration, Off>>,
    /// The quantile of observed latencies to use as the delay, such as 0.95 for p95.
    quantile: Option<Or<f64, Off>>,
    /// The minimum delay when `quantile` is used. The default matches the timer resolution.
    /// Default: `"1ms"`.
    min_delay: Option<HumanDuration>,
    /// The maximum number of concurrent attempts, including the first. A second attempt covers
    /// nearly all slow first attempts. Default: `2`.
    max_attempts: Option<u32>,
    /// The limit on hedged attempts across all calls. Not allowed with `retry`, because hedged
    /// attempts then share the retry budget.
    budget: Option<Or<BudgetSettings, Off>>,
}

impl HedgeSettings {
    pub(super) fn config(self) -> Result<HedgeConfig, InvalidSetting> {
        let hedge = match (enabled(self.delay), enabled(self.quantile)) {
            (Some(delay), None) => HedgeConfig::delay(delay.into()),
            (None, Some(quantile)) => HedgeConfig::quantile(quantile),
            _ => return Err(InvalidSetting::one_of("hedge", "delay", "quantile")),
        };
        let hedge = hedge
            .set(self.min_delay, HedgeConfig::min_delay)
            .set(self.max_attempts, HedgeConfig::max_attempts);

        Ok(match self.budget {
            None => hedge,
            Some(Or::First(budget)) => hedge.budget(budget.config()),
            Some(Or::Second(Off)) => hedge.no_budget(),
        })
    }
}

#[derive(Clone, Copy, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct BackoffSettings {
    /// How the delay grows from one step to the next. Default: `"exponential"`.
    #[serde(default, deserialize_with = "variant")]
    schedule: Option<Schedule>,
    /// The first delay, before jitter. Default: `"50ms"` for a retry, `"5s"` for a breaker.
    min: Option<HumanDuration>,
    /// The maximum delay. Default: `"1s"` for a retry, `"60s"` for a breaker.
    max: Option<HumanDuration>,
    /// The multiplier of an exponential backoff. Default: 2.
    factor: Option<Or<f64, Off>>,
    /// The randomization of delays. Default: `"full"` for a retry, `"equal"` for a breaker.
    #[serde(default, deserialize_with = "variant")]
    jitter: Option<Jitter>,
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum Schedule {
    Exponential,
    Fibonacci,
}

impl BackoffSettings {
    /// Returns the backoff. `min`, `max` and `jitter` are the defaults for missing keys.
    pub(super) fn config(self, min: Duration, max: Duration, jitter: Jitter) -> Backoff {
        let range = self.min.map_or(min, Into::into)..=self.max.map_or(max, Into::into);
        let backoff = match self.schedule {
            None | Some(Schedule::Exponential) => Backoff::exponential(range),
            Some(Schedule::Fibonacci) => Backoff::fibonacci(range),
        };

        backoff
            .set(enabled(self.factor), Backoff::factor)
            .jitter(self.jitter.unwrap_or(jitter))
    }
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
struct BudgetSettings {
    /// The maximum number of extra attempts as a fraction of the calls in the last 10 s. Default:
    /// `0.2`.
    ratio: Option<f64>,
    /// The number of extra attempts per second allowed regardless of `ratio`. Default: 3, and a
    /// reserve for all attempts of one call.
    min_per_second: Option<u32>,
}

impl BudgetSettings {
    fn config(self) -> RetryBudgetConfig {
        let budget = self.ratio.map(RetryBudgetConfig::ratio).unwrap_or_default();
        budget.set(self.min_per_second, RetryBudgetConfig::min_per_second)
    }
}
