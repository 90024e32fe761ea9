//! The settings of the rate limiter and the bulkhead.

use std::time::Duration;

use serde::Deserialize;

use super::invalid::{InvalidSetting, required};
use super::values::{HumanDuration, Off, Or, Set, enabled, variant};
use crate::bulkhead::BulkheadConfig;
use crate::rate_limit::RateLimiterConfig;

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct RateLimitSettings {
    /// The number of permits per period. Required, because it depends on the service.
    permits: Option<u32>,
    /// The period that `permits` applies to. Default: `"1s"`.
    period: Option<HumanDuration>,
    /// The algorithm. A sliding window is exact but stores every call, while a token bucket stores
    /// a single number. Default: `"token_bucket"`.
    #[serde(default, deserialize_with = "variant")]
    kind: Option<RateLimitKind>,
    /// The capacity of the token bucket. Default: the value of `permits`.
    burst: Option<Or<u32, Off>>,
    /// How long a call may wait for a permit. By default calls do not wait, because an unexpected
    /// wait looks like a slow service. Default: `"0s"`.
    max_wait: Option<HumanDuration>,
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum RateLimitKind {
    TokenBucket,
    SlidingWindow,
}

impl RateLimitSettings {
    pub(super) fn config(self) -> Result<RateLimiterConfig, InvalidSetting> {
        let permits = required(self.permits, "rate_limit", "permits")?;
        let period = self.period.map_or(Duration::from_secs(1), Into::into);
        let limit = RateLimiterConfig::per(permits, period)
            .set(enabled(self.burst), RateLimiterConfig::burst)
            .set(self.max_wait, RateLimiterConfig::max_wait);

        Ok(match self.kind {
            None | Some(RateLimitKind::TokenBucket) => limit,
            Some(RateLimitKind::SlidingWindow) => limit.sliding_window(),
        })
    }
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct BulkheadSettings {
    /// The maximum number of concurrent calls. Required, because it depends on the service.
    max_concurrent_calls: Option<u32>,
    /// The maximum number of calls waiting for a permit. A queue helps only if calls are much
    /// shorter than the caller's timeout. Default: `0`.
    max_queued: Option<u32>,
    /// How long a call may wait in the queue. Required if there is a queue, because it depends on
    /// the caller's timeout.
    max_wait: Option<Or<HumanDuration, Off>>,
    /// The order in which queued calls get permits. Use `lifo` under overload, where `fifo` serves
    /// each call just as its caller gives up. Default: `"fifo"`.
    #[serde(default, deserialize_with = "variant")]
    order: Option<QueueOrder>,
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum QueueOrder {
    Fifo,
    Lifo,
}

impl BulkheadSettings {
    pub(super) fn config(self) -> Result<BulkheadConfig, InvalidSetting> {
        let limit = required(
            self.max_concurrent_calls,
            "bulkhead",
            "max_concurrent_calls",
        )?;
        let max_queued = self.max_queued.map(|calls| calls as usize);
        let bulkhead = BulkheadConfig::max_concurrent_calls(limit as usize)
            .set(max_queued, BulkheadConfig::max_queued)
            .set(enabled(self.max_wait), BulkheadConfig::max_wait);

        Ok(match self.order {
            None | Some(QueueOrder::Fifo) => bulkhead,
            Some(QueueOrder::Lifo) => bulkhead.lifo(),
        })
    }
}
