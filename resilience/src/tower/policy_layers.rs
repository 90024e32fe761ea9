//! Layers for individual policies, each backed by a pipeline with a single policy.

use super::layer::PipelineLayer;
use super::request_cloning::Once;
use crate::adaptive::AdaptiveLimiterConfig;
use crate::breaker::CircuitBreakerConfig;
use crate::bulkhead::BulkheadConfig;
#[cfg(feature = "chaos")]
use crate::chaos::ChaosConfig;
use crate::config_error::ConfigError;
use crate::hedge::HedgeConfig;
use crate::pipeline::{Pipeline, Unclassified};
use crate::rate_limit::RateLimiterConfig;
use crate::retry::RetryConfig;
use crate::shed::LoadShedderConfig;
use crate::throttle::ThrottleConfig;

#[cfg(feature = "tower")]
impl RetryConfig {
    /// Returns a [layer](crate::tower) for a pipeline called `name` that contains only this policy.
    /// Unless [`PipelineLayer::options`] marks a request as idempotent, it is retried only if it is
    /// known to have had no effect. Without a classifier, that means it was never sent.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the configuration is invalid.
    pub fn layer(self, name: &str) -> Result<PipelineLayer, ConfigError> {
        let pipeline = Pipeline::builder(name)
            .non_idempotent()
            .retry(self)
            .build()?;
        Ok(pipeline.layer())
    }
}

#[cfg(feature = "tower")]
impl HedgeConfig {
    /// Returns a [layer](crate::tower) for a pipeline called `name` that contains only this policy.
    /// It hedges only requests that [`PipelineLayer::options`] marks as idempotent.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the configuration is invalid.
    pub fn layer(self, name: &str) -> Result<PipelineLayer, ConfigError> {
        let pipeline = Pipeline::builder(name)
            .non_idempotent()
            .hedge(self)
            .build()?;
        Ok(pipeline.layer())
    }
}

/// Implements `layer` for policies that never resend a request, and so do not need to clone it.
macro_rules! impl_single_policy_layers {
    ($($(#[$when:meta])? $policy:ty, $method:ident;)*) => {$(
        $(#[$when])?
        impl $policy {
            /// Returns a [layer](crate::tower) for a pipeline called `name` that contains only this
            /// policy. Requests do not need to implement [`Clone`].
            ///
            /// # Errors
            ///
            /// Returns a [`ConfigError`] if the configuration is invalid.
            pub fn layer(
                self,
                name: &str,
            ) -> Result<PipelineLayer<Unclassified, Once>, ConfigError> {
                let pipeline = Pipeline::builder(name).$method(self).build()?;
                Ok(pipeline.layer().once())
            }
        }
    )*};
}

impl_single_policy_layers! {
    CircuitBreakerConfig, circuit_breaker;
    BulkheadConfig, bulkhead;
    RateLimiterConfig, rate_limit;
    LoadShedderConfig, load_shed;
    ThrottleConfig, throttle;
    AdaptiveLimiterConfig, adaptive_concurrency;
    #[cfg(feature = "chaos")] ChaosConfig, chaos;
}
