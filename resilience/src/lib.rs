//! Resilience policies that wrap any call, built so that each can be used alone.
//!
//! ```toml
//! [dependencies]
//! greenroom-resilience = { path = "greenroom/resilience" } # Where this repository lies.
//! tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
//! ```
//!
//! The crate knows nothing of actors. It holds the values that every policy shares:
//!
//! - [`Outcome`] says what is known about a call that crossed a failure boundary: done, refused or
//!   unknown. It decides whether a call may be repeated.
//! - [`Backoff`] says how long to wait before an attempt, with [`Jitter`] so that callers that
//!   failed together do not come back together. It is a pure function of its arguments.
//! - [`Verdict`] says how the policies around a call count what came of it.
//! - [`Deadline`] is the point in time after which nobody waits for an answer any more. A task
//!   carries it in a scope that nested calls can only shorten.
//!
//! And the policies, each a machine without clock, chance or lock, with what drives it beside it:
//!
//! - a [circuit breaker](breaker) stops calling a service that fails;
//! - a [retry] repeats what may be repeated, within a budget;
//! - a [bulkhead] limits how many calls run at once, with a bounded queue;
//! - a [rate limit](rate_limit) admits so many calls in a time, at once or each at its turn;
//! - [time-outs](timeout) end a call, or one attempt of it, that takes too long;
//! - [load shedding](shed) refuses the least critical calls first, by how long they waited or how
//!   much is in use;
//! - a [throttle] does not make calls that a service would refuse anyhow;
//! - an [adaptive limit](adaptive) finds by itself how many calls may run at once;
//! - a [hedge] begins another attempt beside one that does not answer;
//! - a [fallback] is the answer in place of a failure;
//! - [single flight](coalesce) lets calls for the same thing share one;
//! - a cache keeps their answers for a while (`cache`, with the feature of this name).
//!
//! A [`Pipeline`] puts them around any call, and tells by [events](pipeline::events), metrics and
//! the log what they do. With the feature `chaos`, calls fail on purpose. A [`Registry`] has
//! pipelines by name, from code or from configuration files (feature `config`), and keeps their
//! state when their settings change.
//!
//! Features: `tower` makes pipelines and policies tower layers, `http` reads statuses and
//! `Retry-After`, `metrics` reports to the facade of this name. None is on by default.
//!
//! Time is tokio's: a paused clock drives everything here. Randomness is a
//! [`rand_core`](https://docs.rs/rand_core) generator that the caller hands in, so a seed repeats
//! a run.
//!
//! # Examples
//!
//! A call over HTTP (`reqwest = "0.13"`), with what is usually put around one:
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use greenroom_resilience::pipeline::{CallError, Pipeline};
//! use greenroom_resilience::{CircuitBreakerConfig, BulkheadConfig, RetryConfig, Classification};
//!
//! /// What an answer says about the service, and whether the call may be repeated.
//! fn verdict(answer: &Result<String, reqwest::Error>) -> Classification {
//!     let Err(error) = answer else {
//!         return Classification::Success;
//!     };
//!     match error.status().map(|status| status.as_u16()) {
//!         Some(429) => Classification::Refused, // it was turned away before it was begun
//!         Some(400..=499) => Classification::Ignored, // our own mistake
//!         None if error.is_connect() => Classification::Refused, // it was never sent
//!         _ => Classification::Unknown,
//!     }
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let http = reqwest::Client::new();
//! let warehouse = Pipeline::builder("warehouse")
//!     .timeout(Duration::from_secs(2))
//!     .retry(RetryConfig::exponential(Duration::from_millis(50)..=Duration::from_secs(1)))
//!     .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
//!     .bulkhead(BulkheadConfig::max_concurrent_calls(64))
//!     .attempt_timeout(Duration::from_millis(500))
//!     .idempotent()
//!     .build()?;
//!
//! let stock = warehouse.call_builder().classify(verdict).call(|| async {
//!     let answer = http.get("http://warehouse/stock/7").send().await?;
//!     answer.error_for_status()?.text().await
//! });
//! match stock.await {
//!     Ok(stock) => println!("{stock} in stock"),
//!     Err(CallError::Rejected(rejected)) => println!("the pipeline says no: {rejected}"),
//!     Err(CallError::Inner(error, outcome)) => println!("it failed, {outcome}: {error}"),
//! }
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod adaptive;
pub mod backoff;
pub mod breaker;
pub mod bulkhead;
#[cfg(feature = "cache")]
pub mod cache;
#[cfg(feature = "chaos")]
pub mod chaos;
mod clock;
pub mod coalesce;
#[doc = include_str!("../docs/coming_from.md")]
pub mod coming_from {}
mod classification;
pub mod deadline;
pub mod fallback;
pub mod hedge;
#[cfg(feature = "http")]
pub mod http;
mod lock;
mod lru;
mod outcome;
pub mod pipeline;
pub mod rate_limit;
pub mod registry;
pub mod retry;
pub mod shed;
mod sync;
pub mod throttle;
pub mod timeout;
#[cfg(feature = "tower")]
pub mod tower;
mod window;

pub use adaptive::AdaptiveLimiterConfig;
pub use backoff::{Backoff, BackoffError, Jitter};
pub use breaker::CircuitBreakerConfig;
pub use bulkhead::BulkheadConfig;
#[cfg(feature = "cache")]
pub use cache::CacheConfig;
#[cfg(feature = "chaos")]
pub use chaos::ChaosConfig;
pub use classification::Classification;
pub use coalesce::SingleFlightConfig;
pub use deadline::Deadline;
pub use hedge::HedgeConfig;
pub use outcome::Outcome;
pub use pipeline::Pipeline;
pub use rate_limit::RateLimiterConfig;
pub use registry::Registry;
pub use retry::RetryConfig;
pub use shed::{Criticality, LoadShedderConfig};
pub use throttle::ThrottleConfig;

/// The README's example is compiled.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
