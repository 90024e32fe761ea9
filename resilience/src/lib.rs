//! Resilience policies for any async call, usable individually or combined in a pipeline.
//!
//! ```toml
//! [dependencies]
//! greenroom-resilience = "0.1"
//! tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
//! ```
//!
//! This crate does not depend on actors. A program that depends on `greenroom` already has it as
//! `greenroom::resilience`, with the same features.
//!
//! All policies share these types:
//!
//! - [`Outcome`] states whether a call across a failure boundary took effect: done, refused or
//!   unknown. It determines whether the call is safe to retry.
//! - [`Backoff`] computes the delay before an attempt, with [`Jitter`] so that callers that failed
//!   together do not retry together. It is a pure function of its arguments.
//! - [`Classification`] determines whether policies count a result as a success or a failure.
//! - [`Deadline`] is the time after which the caller no longer waits for a result. It is scoped to
//!   a task, and nested calls can only shorten it.
//!
//! Each policy is a state machine free of clocks, randomness and locks, plus a wrapper that drives
//! it:
//!
//! - A [circuit breaker](breaker) stops calling a failing service.
//! - A [retry](mod@retry) repeats failed calls that are safe to repeat, within a retry budget. The
//!   function [`retry()`] does that for one call, without a pipeline.
//! - A [bulkhead] limits the number of concurrent calls, with a bounded queue.
//! - A [rate limiter](rate_limit) limits the number of calls per period, in bursts or evenly
//!   spaced.
//! - [Timeouts](pipeline::PipelineBuilder::timeout) limit the duration of a call, of each attempt
//!   or of each pause in a streamed response.
//! - [Load shedding](shed) rejects the least critical calls first, based on queue delay or
//!   utilization.
//! - A client-side [throttle] locally rejects calls that the service would probably reject.
//! - An [adaptive concurrency limiter](adaptive) adjusts its limit to the measured latency.
//! - A [hedge] starts another attempt when the first is slow or fails.
//! - A [fallback] supplies a result when a call fails.
//! - [Single flight](coalesce) merges concurrent calls for the same key into one.
//! - A cache stores call results for a limited time (module `cache`, feature `local-cache`).
//!
//! A [`Pipeline`] applies policies to any call, and reports their activity through
//! [events](pipeline::events), metrics and logs. The `chaos` feature adds fault injection. A
//! [`Registry`] holds named pipelines, defined in code or in configuration files (feature
//! `config`), and preserves their state when they are reconfigured. Pipelines also wrap
//! [blocking calls](Pipeline::call_blocking), with or without a runtime.
//!
//! The `tower` feature provides pipelines and policies as tower layers, `http` interprets status
//! codes and `Retry-After`, `stream` adds calls that return a stream, and `metrics` reports to the
//! `metrics` facade. No feature is enabled by default.
//!
//! The `reqwest` feature provides pipelines as middleware for reqwest clients, and `tonic` as
//! layers for gRPC clients and servers.
//!
//! The `postgres` module classifies PostgreSQL errors and retries transactions (features `sqlx`,
//! `tokio-postgres` and `deadpool-postgres`).
//!
//! All policies use tokio's clock, so tests can pause time. Randomness comes from a
//! [seed](pipeline::PipelineBuilder::seed), so a run can be reproduced.
//!
//! The guides are in `docs/resilience` in the repository.
//!
//! # Examples
//!
//! An HTTP client with a typical set of policies (feature `reqwest`, with `reqwest = "0.13"` and
//! `reqwest-middleware = "0.5"`). For any other async call, use [`Pipeline::call`].
//!
//! ```no_run
//! # #[cfg(feature = "reqwest")]
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//!
//! use greenroom_resilience::reqwest::ErrorExt;
//! use greenroom_resilience::{BulkheadConfig, CircuitBreakerConfig, Pipeline, RetryConfig};
//! use reqwest_middleware::ClientBuilder;
//!
//! let warehouse = Pipeline::builder("warehouse")
//!     .timeout(Duration::from_secs(2))
//!     .retry(RetryConfig::exponential(Duration::from_millis(50)..=Duration::from_secs(1)))
//!     .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
//!     .bulkhead(BulkheadConfig::max_concurrent_calls(64))
//!     .attempt_timeout(Duration::from_millis(500))
//!     .non_idempotent() // The default for calls. The middleware decides by the HTTP method.
//!     .build()?;
//! let client = ClientBuilder::new(reqwest::Client::new()).with(warehouse.middleware()).build();
//!
//! match client.get("http://warehouse/stock/7").send().await {
//!     Ok(response) => println!("{} in stock", response.error_for_status()?.text().await?),
//!     Err(error) => match error.rejected() {
//!         Some(rejected) => println!("rejected by a policy: {rejected}"),
//!         None => println!("request failed: {error}"),
//!     },
//! }
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(
    not(feature = "unstable"),
    allow(
        dead_code,
        unreachable_pub,
        reason = "only `unstable` exports some items"
    )
)]

pub mod adaptive;
pub mod backoff;
pub mod breaker;
mod bucketed_window;
pub mod bulkhead;
#[cfg(feature = "local-cache")]
pub mod cache;
mod call_effect;
#[cfg(feature = "chaos")]
pub mod chaos;
mod classification;
mod clock;
pub mod coalesce;
mod config_error;
pub mod deadline;
mod error_classifiers;
mod eviction;
pub mod fallback;
#[cfg(feature = "tonic")]
pub mod grpc;
pub mod hedge;
#[cfg(feature = "http")]
pub mod http;
mod lock_backoff;
#[doc(hidden)]
pub mod logging;
#[cfg(feature = "parsing")]
mod parsing;
pub mod pipeline;
#[cfg(any(feature = "sqlx", feature = "tokio-postgres"))]
pub mod postgres;
pub mod rate_limit;
mod ratio;
pub mod reexports;
pub mod registry;
#[cfg(feature = "reqwest")]
pub mod reqwest;
pub mod retry;
pub mod shed;
#[cfg(any(feature = "sqlx", feature = "tokio-postgres", feature = "unstable"))]
mod sqlstate;
mod sync_primitives;
#[cfg(test)]
mod test_support;
pub mod throttle;
#[cfg(feature = "tower")]
pub mod tower;
#[cfg(feature = "unstable")]
#[doc(hidden)]
pub mod unstable;
mod warning_limiter;

pub use adaptive::AdaptiveLimiterConfig;
pub use backoff::{Backoff, Jitter};
pub use breaker::CircuitBreakerConfig;
pub use bulkhead::BulkheadConfig;
#[cfg(feature = "local-cache")]
pub use cache::CacheConfig;
pub use call_effect::Outcome;
#[cfg(feature = "chaos")]
pub use chaos::ChaosConfig;
pub use classification::Classification;
pub use coalesce::SingleFlightConfig;
pub use config_error::ConfigError;
pub use deadline::Deadline;
pub use hedge::HedgeConfig;
pub use pipeline::{Pipeline, retry};
pub use rate_limit::RateLimiterConfig;
pub use registry::Registry;
pub use retry::RetryConfig;
pub use shed::{Criticality, LoadShedderConfig};
pub use throttle::ThrottleConfig;

/// Compiles the README's example as a doctest.
#[cfg(all(doctest, feature = "reqwest"))]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
