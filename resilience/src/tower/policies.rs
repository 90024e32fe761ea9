//! A layer for each policy alone: that of a pipeline of one.

use super::layer::PipelineLayer;
use super::request_policy::Once;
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
    /// A [layer](crate::tower) of this policy alone, in a pipeline of this name. It repeats what
    /// was certainly refused; see [`PipelineLayer::options`] for what is idempotent.
    ///
    /// # Errors
    ///
    /// [`PipelineError::Retry`] where it can't work.
    pub fn layer(self, name: &str) -> Result<PipelineLayer, PipelineError> {
        let pipeline = Pipeline::builder(name).retry(self).build()?;
        Ok(pipeline.layer())
    }
}

impl HedgeConfig {
    /// A [layer](crate::tower) of this policy alone, in a pipeline of this name. It hedges the
    /// requests that [are marked as idempotent](PipelineLayer::options), and no others.
    ///
    /// # Errors
    ///
    /// [`PipelineError::Hedge`] where it can't work.
    pub fn layer(self, name: &str) -> Result<PipelineLayer, PipelineError> {
        let pipeline = Pipeline::builder(name)
            .non_idempotent()
            .hedge(self)
            .build()?;
        Ok(pipeline.layer())
    }
}

/// Gives policies a layer that sends each request once, as none of them repeats any.
macro_rules! impl_single_policy_layers {
    ($($(#[$when:meta])? $policy:ty, $method:ident, $error:ident;)*) => {$(
        $(#[$when])?
        impl $policy {
            /// A [layer](crate::tower) of this policy alone, in a pipeline of this name. Requests
            /// need not be [`Clone`].
            ///
            /// # Errors
            ///
            #[doc = concat!("[`PipelineError::", stringify!($error), "`] where it can't work.")]
            pub fn layer(
                self,
                name: &str,
            ) -> Result<PipelineLayer<Unclassified, Once>, PipelineError> {
                let alone = Pipeline::builder(name).$method(self).build()?;
                Ok(alone.layer().once())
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
