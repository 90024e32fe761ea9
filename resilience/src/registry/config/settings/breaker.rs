//! The settings of the circuit breaker.

use std::time::Duration;

use serde::Deserialize;

use super::invalid::{InvalidSetting, required};
use super::retry::BackoffSettings;
use super::values::{HumanDuration, Off, Or, Set, enabled, variant};
use crate::backoff::Jitter;
use crate::breaker::{CircuitBreakerConfig, HalfOpen, OnCancel, Window};

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct BreakerSettings {
    /// The fraction of failed calls at which the breaker opens. The default is high enough to rule
    /// out sporadic failures. Default: `0.5`.
    failure_rate: Option<Or<f64, Off>>,
    /// The number of consecutive failures that opens the breaker, regardless of the failure rate.
    consecutive_failures: Option<Or<u32, Off>>,
    /// Also opens the breaker when too many calls are slow. Both keys are required. Time spent
    /// waiting for a permit counts toward a call's duration.
    slow_calls: Option<Or<SlowCallSettings, Off>>,
    /// The sliding window: a duration for a time-based window, or a number of calls for a
    /// count-based window. Default: the last 10 s, or the last `min_calls` calls if fewer completed
    /// in that time.
    window: Option<Or<HumanDuration, u32>>,
    /// The minimum number of calls in the window before rates are evaluated, so that a single
    /// failure cannot dominate the rate. Default: `20`.
    min_calls: Option<u32>,
    /// How long the breaker stays open. A duration is used exactly, and a table gives a growing
    /// backoff, so that a service that stays down is probed less often. Default:
    /// `{ min = "5s", max = "60s" }`.
    open_duration: Option<Or<BackoffSettings, HumanDuration>>,
    /// The longest open duration that a `Retry-After` can cause, so that a bad value cannot block
    /// callers for a day. Default: `"5m"`.
    max_retry_after: Option<HumanDuration>,
    /// How the half-open breaker probes for recovery. Set exactly one of `calls` and `ramp`.
    /// Default: `{ calls = 10 }`.
    half_open: Option<HalfOpenSettings>,
    /// How long the half-open breaker waits for its trial calls, so that hanging trial calls cannot
    /// block all others. Default: 60 s, or as long as the timeouts let a call take if that is
    /// longer.
    half_open_timeout: Option<HumanDuration>,
    /// How a canceled call is recorded. By default it is ignored, because cancellation does not
    /// indicate the health of the service. Default: `"ignore"`.
    #[serde(default, deserialize_with = "variant")]
    on_cancel: Option<OnCancel>,
}

impl BreakerSettings {
    pub(super) fn config(self) -> Result<CircuitBreakerConfig, InvalidSetting> {
        let failure_rate = enabled(self.failure_rate.or(Some(Or::First(0.5))));
        let failures = enabled(self.consecutive_failures);
        let window = self.window.map(|window| match window {
            Or::First(duration) => Window::time(duration.into()),
            Or::Second(calls) => Window::calls(calls),
        });

        let half_open = self.half_open.map(HalfOpenSettings::config).transpose()?;
        let mut breaker = CircuitBreakerConfig::from_thresholds(failure_rate, failures)
            .set(window, CircuitBreakerConfig::window)
            .set(self.min_calls, CircuitBreakerConfig::min_calls)
            .set(self.max_retry_after, CircuitBreakerConfig::max_retry_after)
            .set(half_open, CircuitBreakerConfig::half_open)
            .set(
                self.half_open_timeout,
                CircuitBreakerConfig::half_open_timeout,
            )
            .set(self.on_cancel, CircuitBreakerConfig::on_cancel);

        if let Some(slow) = enabled(self.slow_calls) {
            let table = "circuit_breaker.slow_calls";
            let duration = required(slow.duration_threshold, table, "duration_threshold")?;
            let rate = required(slow.rate_threshold, table, "rate_threshold")?;
            breaker = breaker.slow_calls(duration.into(), rate);
        }

        let default_min = Duration::from_secs(5);
        let default_max = Duration::from_secs(60);
        Ok(match self.open_duration.unwrap_or_default() {
            Or::First(backoff) => {
                breaker.open_backoff(backoff.config(default_min, default_max, Jitter::Equal))
            }
            Or::Second(duration) => breaker.open_duration(duration.into()),
        })
    }
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
struct SlowCallSettings {
    /// The duration above which a call counts as slow.
    duration_threshold: Option<HumanDuration>,
    /// The fraction of slow calls at which the breaker opens.
    rate_threshold: Option<f64>,
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
struct HalfOpenSettings {
    /// The number of trial calls. A single success is weak evidence of recovery.
    calls: Option<Or<u32, Off>>,
    /// The interval between steps that admit a growing fraction of calls.
    ramp: Option<Or<HumanDuration, Off>>,
}

impl HalfOpenSettings {
    fn config(self) -> Result<HalfOpen, InvalidSetting> {
        let table = "circuit_breaker.half_open";
        match (enabled(self.calls), enabled(self.ramp)) {
            (Some(calls), None) => Ok(HalfOpen::Calls(calls)),
            (None, Some(step_interval)) => Ok(HalfOpen::Ramp(step_interval.into())),
            _ => Err(InvalidSetting::one_of(table, "calls", "ramp")),
        }
    }
}
