//! [`Settings`]: the settings of a whole pipeline, which has its policies in a fixed order.

use serde::Deserialize;

use super::breaker::BreakerSettings;
use super::invalid::InvalidSetting;
use super::limits::{BulkheadSettings, RateLimitSettings};
use super::overload::{AdaptiveSettings, LoadShedSettings, ThrottleSettings};
use super::retry::{HedgeSettings, RetrySettings};
use super::values::{HumanDuration, Off, Or, Set, enabled};
use crate::pipeline::{Pipeline, PipelineBuilder};

/// The settings of a pipeline or of a set of defaults.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(in crate::registry::config) struct Settings {
    /// The set of defaults that an instance inherits in addition to `default`.
    #[serde(rename = "extends")]
    _extends: Option<String>,
    /// Whether calls are safe to execute more than once. Required with `retry` and with `hedge`,
    /// because it cannot be inferred.
    idempotent: Option<bool>,
    /// The timeout of the whole call, including all attempts and backoff delays.
    timeout: Option<Or<HumanDuration, Off>>,
    /// Retries failed attempts that are safe to retry.
    retry: Option<Or<RetrySettings, Off>>,
    /// Rejects calls while the service is failing.
    circuit_breaker: Option<Or<BreakerSettings, Off>>,
    /// Client-side adaptive throttling: locally rejects calls that the service is likely to refuse.
    throttle: Option<Or<ThrottleSettings, Off>>,
    /// Limits the number of calls that start per period.
    rate_limit: Option<Or<RateLimitSettings, Off>>,
    /// Limits the number of concurrent calls.
    bulkhead: Option<Or<BulkheadSettings, Off>>,
    /// Rejects the least critical calls first under overload. Set exactly one of `target_delay` and
    /// `max_in_flight`.
    load_shed: Option<Or<LoadShedSettings, Off>>,
    /// Adjusts the concurrency limit automatically.
    adaptive_concurrency: Option<Or<AdaptiveSettings, Off>>,
    /// The timeout of each attempt.
    attempt_timeout: Option<Or<HumanDuration, Off>>,
    /// The longest wait for the next item of a streamed response. `attempt_timeout` then limits
    /// only the wait for the response, and defaults to this value.
    idle_timeout: Option<Or<HumanDuration, Off>>,
    /// Starts another attempt concurrently with a slow one, for idempotent calls. Set exactly one
    /// of `delay` and `quantile`.
    hedge: Option<Or<HedgeSettings, Off>>,
}

impl Settings {
    /// Returns a valid builder for the pipeline `name`.
    pub(in crate::registry::config) fn builder(
        self,
        name: &str,
    ) -> Result<PipelineBuilder, InvalidSetting> {
        let timeout = enabled(self.timeout);
        let retry = enabled(self.retry).map(RetrySettings::config);
        let breaker = enabled(self.circuit_breaker).map(BreakerSettings::config);
        let throttle = enabled(self.throttle).map(ThrottleSettings::config);
        let rate_limit = enabled(self.rate_limit).map(RateLimitSettings::config);
        let bulkhead = enabled(self.bulkhead).map(BulkheadSettings::config);
        let load_shed = enabled(self.load_shed).map(LoadShedSettings::config);
        let adaptive = enabled(self.adaptive_concurrency).map(AdaptiveSettings::config);
        let attempt_timeout = enabled(self.attempt_timeout);
        let idle_timeout = enabled(self.idle_timeout);
        let hedge = enabled(self.hedge).map(HedgeSettings::config);

        let empty = match self.idempotent {
            None => Pipeline::builder(name),
            Some(true) => Pipeline::builder(name).idempotent(),
            Some(false) => Pipeline::builder(name).non_idempotent(),
        };

        // The order of these calls is the order of the policies, from outermost to innermost.
        let builder = empty
            .set(timeout, PipelineBuilder::timeout)
            .set(retry, PipelineBuilder::retry)
            .set(breaker.transpose()?, PipelineBuilder::circuit_breaker)
            .set(throttle, PipelineBuilder::throttle)
            .set(bulkhead.transpose()?, PipelineBuilder::bulkhead)
            .set(rate_limit.transpose()?, PipelineBuilder::rate_limit)
            .set(load_shed.transpose()?, PipelineBuilder::load_shed)
            .set(adaptive.transpose()?, PipelineBuilder::adaptive_concurrency)
            .set(attempt_timeout, PipelineBuilder::attempt_timeout)
            .set(idle_timeout, PipelineBuilder::idle_timeout)
            .set(hedge.transpose()?, PipelineBuilder::hedge);

        builder.validate()?;
        Ok(builder)
    }
}
