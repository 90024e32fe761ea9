//! Resilience policies for any async call, usable individually or combined in a [`Pipeline`].
//!
//! Each policy has a module, and a configuration that you add to a pipeline. [`Outcome`] states
//! whether a failed call may have had an effect, which decides whether it is safe to retry. The
//! crate [`greenroom_resilience`] has the same items without actors, and its overview lists the
//! policies.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom::resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};
//!
//! // Send each call to the service through `warehouse.call(..)`.
//! let warehouse = Pipeline::builder("warehouse")
//!     .timeout(Duration::from_secs(2))
//!     .retry(RetryConfig::exponential(Duration::from_millis(50)..=Duration::from_secs(1)))
//!     .idempotent()
//!     .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
//!     .build()?;
//! # Ok::<(), greenroom::resilience::ConfigError>(())
//! ```
//!
//! The guide is `docs/resilience/pipeline.md` in the repository.

#[cfg(feature = "tonic")]
#[doc(inline)]
pub use greenroom_resilience::grpc;
#[cfg(feature = "http")]
#[doc(inline)]
pub use greenroom_resilience::http;
#[cfg(any(feature = "sqlx", feature = "tokio-postgres"))]
#[doc(inline)]
pub use greenroom_resilience::postgres;
#[cfg(feature = "reqwest")]
#[doc(inline)]
pub use greenroom_resilience::reqwest;
#[cfg(feature = "tower")]
#[doc(inline)]
pub use greenroom_resilience::tower;
#[doc(inline)]
pub use greenroom_resilience::{
    AdaptiveLimiterConfig, Backoff, BulkheadConfig, CircuitBreakerConfig, Classification,
    ConfigError, Criticality, Deadline, HedgeConfig, Jitter, LoadShedderConfig, Outcome, Pipeline,
    RateLimiterConfig, Registry, RetryConfig, SingleFlightConfig, ThrottleConfig, adaptive,
    backoff, breaker, bulkhead, coalesce, deadline, fallback, hedge, pipeline, rate_limit,
    registry, retry, shed, throttle,
};
#[cfg(feature = "local-cache")]
#[doc(inline)]
pub use greenroom_resilience::{CacheConfig, cache};
#[cfg(feature = "chaos")]
#[doc(inline)]
pub use greenroom_resilience::{ChaosConfig, chaos};

// If this module were re-exported too, rustdoc would copy the docs of all these crates into ours.
pub mod reexports {
    //! The crates whose types appear in this API, in the versions that it uses.
    //!
    //! # Examples
    //!
    //! A [`Deadline`](crate::resilience::Deadline) takes the `Instant` of tokio:
    //!
    //! ```
    //! use std::time::Duration;
    //!
    //! use greenroom::resilience::Deadline;
    //! use greenroom::resilience::reexports::tokio::time::Instant;
    //!
    //! let received_at = Instant::now();
    //! let deadline = Deadline::at(received_at + Duration::from_secs(2));
    //! ```

    #[cfg(feature = "tonic")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::bytes;
    #[cfg(feature = "deadpool-postgres")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::deadpool_postgres;
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::futures_core;
    #[cfg(feature = "http")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::http;
    #[cfg(feature = "http")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::http_body;
    #[cfg(feature = "reqwest")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::reqwest;
    #[cfg(feature = "reqwest")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::reqwest_middleware;
    #[cfg(feature = "config")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::serde;
    #[cfg(feature = "sqlx")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::sqlx;
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::tokio;
    #[cfg(feature = "tokio-postgres")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::tokio_postgres;
    #[cfg(feature = "tonic")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::tonic;
    #[cfg(feature = "tower")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::tower_layer;
    #[cfg(feature = "tower")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::tower_service;
}
