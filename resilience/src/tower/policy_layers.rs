//! Layers for individual policies, each backed by a pipeline with a single policy.

use super::layer::PipelineLayer;
use super::request_cloning::Once;
use crate::adaptive::AdaptiveLimiterConfig;
use crate::breaker::CircuitBreakerConfig;
use crate::bulkhead::BulkheadConfig;
#[cfg(feature = "chaos")]
use crate::chaos::ChaosConfig;
use crate::hedge::HedgeConfig;
use crate::pipeline::{Pipeline, PipelineError, Unclassified};
use crate::rate_limit::RateLimiterConfig;
use crate::retry::RetryConfig;
use crate::shed::LoadShedderConfig;
use crate::throttle::ThrottleConfig;

impl RetryConfig {
    /// Returns a [layer](crate::tower) for a pipeline called `name` that contains only this policy.
    /// Unless [`PipelineLayer::options`] marks a request as idempotent, it is retried only if it is
    /// known to have had no effect. Without a classifier, that means it was never sent.
    ///
    /// # Errors
    ///
    /// Returns [`PipelineError::Retry`] if the configuration is invalid.
    pub fn layer(self, name: &str) -> Result<PipelineLayer, PipelineError> {
        let pipeline = Pipeline::builder(name).retry(self).build()?;
        Ok(pipeline.layer())
    }
}

impl HedgeConfig {
    /// Returns a [layer](crate::tower) for a pipeline called `name` that contains only this policy.
    /// It hedges only requests that [`PipelineLayer::options`] marks as idempotent.
    ///
    /// # Errors
    ///
    /// Returns [`PipelineError::Hedge`] if the configuration is invalid.
    pub fn layer(self, name: &str) -> Result<PipelineLayer, PipelineError> {
        let pipeline = Pipeline::builder(name)
            .non_idempotent()
            .hedge(self)
            .build()?;
        Ok(pipeline.layer())
    }
}

/// Implements `layer` for policies that never resend a request, and so do not need to clone it.
macro_rules! impl_single_policy_layers {
    ($($(#[$when:meta])? $policy:ty, $method:ident, $error:ident;)*) => {$(
        $(#[$when])?
        impl $policy {
            /// Returns a [layer](crate::tower) for a pipeline called `name` that contains only this
            /// policy. Requests do not need to implement [`Clone`].
            ///
            /// # Errors
            ///
            #[doc = concat!("Returns [`PipelineError::", stringify!($error), "`]")]
            /// if the configuration is invalid.
            pub fn layer(
                self,
                name: &str,
            ) -> Result<PipelineLayer<Unclassified, Once>, PipelineError> {
                let pipeline = Pipeline::builder(name).$method(self).build()?;
                Ok(pipeline.layer().once())
            }
        }
    )*};
}

impl_single_policy_layers! {
    CircuitBreakerConfig, circuit_breaker, Breaker;
    BulkheadConfig, bulkhead, Bulkhead;
    RateLimiterConfig, rate_limit, RateLimit;
    LoadShedderConfig, load_shed, LoadShed;
    ThrottleConfig, throttle, Throttle;
    AdaptiveLimiterConfig, adaptive_concurrency, Adaptive;
    #[cfg(feature = "chaos")] ChaosConfig, chaos, Chaos;
}
