//! The settings of throttling, load shedding and adaptive concurrency.

use serde::Deserialize;

use super::invalid::{InvalidSetting, required};
use super::values::{HumanDuration, Off, Or, Set, enabled, variant};
use crate::adaptive::AdaptiveLimiterConfig;
use crate::shed::LoadShedderConfig;
use crate::throttle::ThrottleConfig;

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct ThrottleSettings {
    /// The number of calls sent for each call that the service accepts. The default detects
    /// recovery quickly. Default: `2.0`.
    factor: Option<f64>,
    /// The period over which calls are counted. The default comes from Google's Site Reliability
    /// Engineering book. Default: `"2m"`.
    window: Option<HumanDuration>,
    /// The minimum number of calls in the window before throttling starts, so that a single failure
    /// cannot dominate the rate. Default: `10`.
    min_calls: Option<u32>,
    /// Whether each criticality is tracked separately. If the service refuses only less critical
    /// calls, only those are then throttled. Default: `true`.
    per_criticality: Option<bool>,
}

impl ThrottleSettings {
    pub(super) fn config(self) -> ThrottleConfig {
        let throttle = ThrottleConfig::default()
            .set(self.factor, ThrottleConfig::factor)
            .set(self.window, ThrottleConfig::window)
            .set(self.min_calls, ThrottleConfig::min_calls);

        match self.per_criticality {
            None | Some(true) => throttle,
            Some(false) => throttle.ignore_criticality(),
        }
    }
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct LoadShedSettings {
    /// The CoDel target: the acceptable sustained queue delay in the outer policies.
    target_delay: Option<Or<HumanDuration, Off>>,
    /// The CoDel interval: how long the queue delay must stay above `target_delay` before calls are
    /// shed. It should span a few round trips. Default: 100 ms.
    interval: Option<Or<HumanDuration, Off>>,
    /// The number of calls in flight that corresponds to a utilization of 1. Custom watermarks can
    /// be set only in code.
    max_in_flight: Option<Or<u32, Off>>,
}

impl LoadShedSettings {
    pub(super) fn config(self) -> Result<LoadShedderConfig, InvalidSetting> {
        let interval = enabled(self.interval);
        match (enabled(self.target_delay), enabled(self.max_in_flight)) {
            (Some(target), None) => {
                let config = LoadShedderConfig::queue_delay(target.into());
                Ok(config.set(interval, LoadShedderConfig::interval))
            }
            (None, Some(_)) if interval.is_some() => Err(InvalidSetting {
                path: "load_shed.interval".to_owned(),
                message: "applies only to `target_delay`; remove it or set it to false".to_owned(),
            }),
            (None, Some(limit)) => Ok(LoadShedderConfig::in_flight(limit as usize)),
            _ => Err(InvalidSetting::one_of(
                "load_shed",
                "target_delay",
                "max_in_flight",
            )),
        }
    }
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct AdaptiveSettings {
    /// The limit algorithm. Required. `aimd` reacts to failures and `latency_threshold`, while
    /// `vegas` and `gradient2` react to latency.
    #[serde(default, deserialize_with = "variant")]
    algorithm: Option<Algorithm>,
    /// The lower bound of the limit. A limit below the default gives too few samples. Default: `4`.
    min_limit: Option<u32>,
    /// The upper bound of the limit. Few services handle more concurrent calls than the default.
    /// Default: `200`.
    max_limit: Option<u32>,
    /// The limit before the first adjustment. Default: `20`.
    initial_limit: Option<u32>,
    /// The sampling period between adjustments of the limit. Default: `"100ms"`.
    window: Option<HumanDuration>,
    /// The fraction of failed calls at which the limit decreases, regardless of the algorithm.
    /// Default: `0.1`.
    failure_rate: Option<f64>,
    /// The average latency above which the limit decreases. Valid only with `aimd`.
    latency_threshold: Option<Or<HumanDuration, Off>>,
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum Algorithm {
    Aimd,
    Vegas,
    Gradient2,
}

impl AdaptiveSettings {
    pub(super) fn config(self) -> Result<AdaptiveLimiterConfig, InvalidSetting> {
        let min = self.min_limit.unwrap_or(4);
        let max = self.max_limit.unwrap_or(200);
        let initial = self.initial_limit.map(|limit| limit as usize);
        let threshold = enabled(self.latency_threshold);

        let limiter = match required(self.algorithm, "adaptive_concurrency", "algorithm")? {
            Algorithm::Aimd => AdaptiveLimiterConfig::aimd(),
            Algorithm::Vegas => AdaptiveLimiterConfig::vegas(),
            Algorithm::Gradient2 => AdaptiveLimiterConfig::gradient2(),
        };

        Ok(limiter
            .limit_range(min as usize..=max as usize)
            .set(initial, AdaptiveLimiterConfig::initial_limit)
            .set(self.window, AdaptiveLimiterConfig::window)
            .set(self.failure_rate, AdaptiveLimiterConfig::failure_rate)
            .set(threshold, AdaptiveLimiterConfig::latency_threshold))
    }
}
