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

#[cfg(feature = "local-cache")]
#[doc(inline)]
pub use greenroom_resilience::CacheConfig;
#[cfg(feature = "chaos")]
#[doc(inline)]
pub use greenroom_resilience::ChaosConfig;
#[doc(inline)]
pub use greenroom_resilience::{
    AdaptiveLimiterConfig, Backoff, BulkheadConfig, CircuitBreakerConfig, Classification,
    ConfigError, Criticality, Deadline, HedgeConfig, Jitter, LoadShedderConfig, Outcome, Pipeline,
    RateLimiterConfig, Registry, RetryConfig, SingleFlightConfig, ThrottleConfig,
};
// The crate's root also has a module `retry`, for which the one below stands in.
#[doc(inline)]
pub use greenroom_resilience::pipeline::retry;

pub mod adaptive {
    //! Adaptive concurrency limiting: a concurrency limit that adjusts to the measured latency.
    //!
    //! An adaptive limiter measures latency, and raises its limit as long as latency does not
    //! increase. Use it where a fixed [bulkhead](crate::resilience::bulkhead) limit would be a
    //! guess. [`AdaptiveLimiterConfig`] selects the algorithm, and [`AdaptiveLimiter`] runs it, in
    //! a pipeline or on its own. The algorithms follow Netflix's concurrency-limits.
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::{AdaptiveLimiterConfig, Pipeline};
    //!
    //! let limiter = AdaptiveLimiterConfig::gradient2().limit_range(5..=500);
    //! let orders = Pipeline::builder("orders").adaptive_concurrency(limiter).build()?;
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/adaptive.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::adaptive::{
        AdaptiveLimiter, AdaptiveLimiterConfig, AdaptivePermit, LimitExceeded,
    };
}

pub mod backoff {
    //! Backoff: computes the delay between attempts, with jitter.
    //!
    //! A [`Backoff`] assigns a delay to each attempt, and its [`Jitter`] randomizes that delay, so
    //! that callers that failed together do not retry together. The jitter strategies come from
    //! Marc Brooker's article "Exponential Backoff And Jitter".
    //!
    //! # Examples
    //!
    //! ```
    //! use std::time::Duration;
    //!
    //! use greenroom::resilience::{Backoff, Jitter};
    //!
    //! let delays = Duration::from_millis(50)..=Duration::from_secs(1);
    //! let backoff = Backoff::exponential(delays).jitter(Jitter::Equal);
    //! backoff.validate()?;
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/retry.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::backoff::{Backoff, Jitter};
}

pub mod breaker {
    //! Circuit breaker: rejects calls to a failing service and periodically tests it for recovery.
    //!
    //! A breaker starts *closed*, and records the result of each call. When too many calls fail, it
    //! *opens* and rejects all calls. Later it becomes *half-open*, and a few trial calls decide
    //! whether it closes. [`CircuitBreakerConfig`] sets the thresholds, and [`CircuitBreaker`]
    //! applies them, in a pipeline or on its own. The pattern comes from Nygard, *Release It!*
    //! (2007).
    //!
    //! # Examples
    //!
    //! ```
    //! use std::time::Duration;
    //!
    //! use greenroom::resilience::{CircuitBreakerConfig, Pipeline};
    //!
    //! // Open for 5 s when half of the recent calls have failed.
    //! let breaker = CircuitBreakerConfig::failure_rate(0.5).open_duration(Duration::from_secs(5));
    //! let payments = Pipeline::builder("payments").circuit_breaker(breaker).build()?;
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/breaker.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::breaker::{
        BreakerState, BreakerStatus, CallNotPermitted, CallPermit, CircuitBreaker,
        CircuitBreakerConfig, Counts, HalfOpen, ManualControl, OnCancel, StateTransition, Window,
    };
}

pub mod bulkhead {
    //! Bulkhead: limits the number of concurrent calls, with an optional bounded priority queue.
    //!
    //! With a bulkhead, a slow dependency can block only a bounded number of callers. Each call
    //! holds a [`BulkheadPermit`]. If none is free, the caller is rejected or waits in the queue.
    //! [`BulkheadConfig`] sets the limits, and [`Bulkhead`] enforces them, in a pipeline or on its
    //! own. The pattern comes from Nygard, *Release It!* (2007).
    //!
    //! # Examples
    //!
    //! ```
    //! use std::time::Duration;
    //!
    //! use greenroom::resilience::{BulkheadConfig, Pipeline};
    //!
    //! // Run 20 calls at a time, and let 8 more wait for up to 50 ms.
    //! let bulkhead = BulkheadConfig::max_concurrent_calls(20)
    //!     .max_queued(8)
    //!     .max_wait(Duration::from_millis(50));
    //! let database = Pipeline::builder("database").bulkhead(bulkhead).build()?;
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/bulkhead.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::bulkhead::{
        Acquire, AcquireError, Bulkhead, BulkheadConfig, BulkheadPermit, HIGHEST_PRIORITY,
        MAX_QUEUE_LEN, Occupancy,
    };
}

#[cfg(feature = "local-cache")]
pub mod cache {
    //! A read-through cache for call results (feature `local-cache`).
    //!
    //! A [`Cache`] stores call results for a limited time, and makes the call on a miss. Concurrent
    //! misses for the same key share one call. [`CacheConfig`] sets the capacity and the lifetime
    //! of entries, and can allow a stale result when the call fails, like HTTP's `stale-if-error`
    //! (RFC 5861).
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::cache::Cache;
    //!
    //! # async fn fetch_stock(_: &str) -> Result<u32, String> { Ok(7) }
    //! async fn stock(cache: &Cache<String, u32, String>, item: &str) -> Result<u32, String> {
    //!     cache.get_or_call(item, || fetch_stock(item)).await
    //! }
    //! ```
    //!
    //! The guide is `docs/resilience/cache.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::cache::{Cache, CacheConfig, CacheStats};
}

#[cfg(feature = "chaos")]
pub mod chaos {
    //! Fault and latency injection, configured with [`ChaosConfig`] (feature `chaos`).
    //!
    //! The chaos policy makes some attempts fail or take longer, so that you can test the
    //! surrounding policies before a real outage does. With a
    //! [seed](crate::resilience::pipeline::PipelineBuilder::seed), the same sequence of calls gets
    //! the same faults.
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::{ChaosConfig, Pipeline};
    //!
    //! // Refuse 30% of the attempts.
    //! let faults = ChaosConfig::new().refused_rate(0.3);
    //! let shop = Pipeline::builder("shop").chaos(faults).seed(7).build()?;
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/chaos.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::chaos::ChaosConfig;
}

pub mod coalesce {
    //! Single flight (request coalescing): concurrent calls for the same key share one call and its
    //! result.
    //!
    //! The first caller for a key makes its call through a [`SingleFlight`]. Callers that arrive
    //! before it completes wait, and each receives a clone of its result. Results are not stored.
    //! [`SingleFlightConfig`] bounds the number of keys. The name comes from Go's `singleflight`
    //! package.
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::coalesce::SingleFlight;
    //!
    //! # async fn fetch_stock(_: &str) -> u32 { 7 }
    //! async fn stock(flights: &SingleFlight<String, u32>, item: &str) -> u32 {
    //!     flights.call(item, || fetch_stock(item)).await
    //! }
    //! ```
    //!
    //! The guide is `docs/resilience/coalesce.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::coalesce::{SingleFlight, SingleFlightConfig, SingleFlightStats};
}

pub mod deadline {
    //! Deadline propagation: makes the caller's deadline available to all code that a future runs.
    //!
    //! A [`Deadline`] is the instant after which the caller no longer needs a response. The code
    //! that accepts a request sets it with [`Deadline::scope`], and code inside the scope reads it
    //! with [`Deadline::current`]. A nested scope can only make the deadline earlier. Spawned tasks
    //! do not inherit it, and [`none`] runs a future without it.
    //!
    //! A deadline does not cancel anything by itself. The code that waits has to enforce it, as a
    //! [pipeline](crate::resilience::Pipeline) does.
    //!
    //! # Examples
    //!
    //! ```
    //! use std::time::Duration;
    //!
    //! use greenroom::resilience::Deadline;
    //!
    //! # #[tokio::main(flavor = "current_thread")]
    //! # async fn main() {
    //! let deadline = Deadline::after(Duration::from_secs(2));
    //! let inherited = deadline.scope(async { Deadline::current() }).await;
    //! assert_eq!(inherited, Some(deadline));
    //! # }
    //! ```
    //!
    //! The guide is `docs/resilience/deadline.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::deadline::{Deadline, Scoped, none};
}

pub mod fallback {
    //! Fallbacks for failed calls: [`WithFallback`] and its future, [`FallbackCall`].
    //!
    //! A fallback supplies a result when a call fails: a cached value, a default, or the result of
    //! another service. It depends on the result type, so it is set for each call, with
    //! [`CallBuilder::fallback`](crate::resilience::pipeline::CallBuilder::fallback). It runs once,
    //! after the last attempt, and outside the pipeline.
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::pipeline::{CallError, Pipeline};
    //!
    //! # async fn fetch_price(_: &str) -> Result<u32, String> { Ok(30) }
    //! /// Asks the second region if the first one fails.
    //! async fn price(primary: &Pipeline, secondary: &Pipeline) -> Result<u32, CallError<String>> {
    //!     primary
    //!         .call_builder()
    //!         .fallback(|_error| secondary.call(|| fetch_price("us")))
    //!         .call(|| fetch_price("eu"))
    //!         .await
    //! }
    //! ```
    //!
    //! The guide is `docs/resilience/fallback.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::fallback::{FallbackCall, WithFallback};
}

#[cfg(feature = "tonic")]
pub mod grpc {
    //! Layers for gRPC clients and servers built with tonic (feature `tonic`).
    //!
    //! [`GrpcServerLayer`] applies a pipeline to every call that a server receives. It turns the
    //! client's `grpc-timeout` into a [`Deadline`](crate::resilience::Deadline), and a rejection
    //! into a status that says when to retry, as in gRPC's proposal A6. [`classify_code`] decides
    //! which status codes count as failures. For clients, see the [`client`] module.
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::{BulkheadConfig, Pipeline};
    //!
    //! let pipeline = Pipeline::builder("shop")
    //!     .bulkhead(BulkheadConfig::max_concurrent_calls(200))
    //!     .build()?;
    //!
    //! // Pass this layer to tonic's `Server::layer`.
    //! let layer = pipeline.grpc_server_layer();
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/grpc.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::grpc::{
        CodeClassifier, GRPC_TIMEOUT, GrpcClient, GrpcClientLayer, GrpcServerLayer,
        GrpcServerService, Pushback, RETRY_PUSHBACK, classify_code, encode_timeout,
    };

    pub mod client {
        //! A pipeline around a tonic channel.
        //!
        //! A [`GrpcClient`] replaces the channel in a generated client, for unary and streaming
        //! methods. A call stays in the pipeline until its status arrives. Retries and hedging
        //! follow gRPC's proposal A6. [`GrpcClientLayer`] sets options for each method, such as its
        //! idempotency.
        //!
        //! # Examples
        //!
        //! ```
        //! use greenroom::resilience::Pipeline;
        //! use greenroom::resilience::grpc::GrpcClient;
        //!
        //! # struct Channel;
        //! /// Returns the value to pass to the `new` function of a generated client.
        //! fn protect(pipeline: &Pipeline, channel: Channel) -> GrpcClient<Channel> {
        //!     pipeline.grpc_client(channel)
        //! }
        //! ```
        //!
        //! The guide is `docs/resilience/grpc_client.md` in the repository.

        #[doc(inline)]
        pub use greenroom_resilience::grpc::client::{GrpcClient, GrpcClientLayer};
    }
}

pub mod hedge {
    //! Hedged requests: starting another attempt when the first is slow or fails. See
    //! [`HedgeConfig`].
    //!
    //! The pipeline returns whichever attempt responds first, and cancels the others. Only
    //! idempotent calls are hedged, and a budget limits the extra load. The technique comes from
    //! Dean and Barroso, "The Tail at Scale" (2013).
    //!
    //! # Examples
    //!
    //! ```
    //! use std::time::Duration;
    //!
    //! use greenroom::resilience::{HedgeConfig, Pipeline};
    //!
    //! // Start a second attempt if the first has not responded after 50 ms.
    //! let hedge = HedgeConfig::delay(Duration::from_millis(50));
    //! let search = Pipeline::builder("search").hedge(hedge).idempotent().build()?;
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/hedge.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::hedge::HedgeConfig;
}

#[cfg(feature = "http")]
pub mod http {
    //! Classification of HTTP responses, and conversion of rejections to responses (feature
    //! `http`).
    //!
    //! For clients, [`StatusClassifier`] passes the status code and the `Retry-After` header (RFC
    //! 9110) of a response to the policies of a pipeline. For servers, [`rejection_response`] does
    //! the reverse: it converts a rejection to a response that tells the client whether it can
    //! retry.
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::http::StatusClassifier;
    //! use greenroom::resilience::pipeline::{CallError, Pipeline};
    //! use greenroom::resilience::reexports::http::Response;
    //!
    //! # async fn fetch() -> std::io::Result<Response<String>> { Ok(Response::default()) }
    //! async fn get(shop: &Pipeline) -> Result<Response<String>, CallError<std::io::Error>> {
    //!     // A 429 or a 5xx counts as a failure, although `fetch` returns it as `Ok`.
    //!     shop.call_builder().classify(StatusClassifier).call(fetch).await
    //! }
    //! ```
    //!
    //! The guide is `docs/resilience/http.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::http::{
        StatusClassifier, StatusOrErrorClassifier, call_options, rejection_response, retry_after,
    };
}

pub mod pipeline {
    //! Pipelines, which compose several resilience policies around any async call.
    //!
    //! Build one [`Pipeline`] for each service that you call, and share it: its clones share all
    //! state. Policies apply in the order in which they are added to the [`PipelineBuilder`],
    //! outermost first, and `build` returns an error for an invalid order.
    //!
    //! A [`CallBuilder`] sets the options of a single call. A failed call returns a [`CallError`],
    //! which reports whether the service may have executed it. A [`KeyedPipeline`] keeps separate
    //! state for each host or tenant.
    //!
    //! # Examples
    //!
    //! ```
    //! use std::time::Duration;
    //!
    //! use greenroom::resilience::{CircuitBreakerConfig, Pipeline};
    //!
    //! # async fn fetch_stock(_: &str) -> std::io::Result<u32> { Ok(7) }
    //! # #[tokio::main(flavor = "current_thread")]
    //! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    //! let inventory = Pipeline::builder("inventory")
    //!     .timeout(Duration::from_secs(2))
    //!     .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
    //!     .build()?;
    //!
    //! let stock = inventory.call(|| fetch_stock("sku-1")).await?;
    //! # Ok(())
    //! # }
    //! ```
    //!
    //! The guide is `docs/resilience/pipeline.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::pipeline::{
        Attempt, CallBuilder, CallError, CallFuture, CallOptions, CallStream, Classify, EventKind,
        KeyedPipeline, Lint, MakeAttempt, MutGuard, Pipeline, PipelineBuilder, PipelineEvent,
        PipelineEvents, PipelineSnapshot, RejectReason, Rejected, RetryAfter, RetryCall,
        RetryFuture, Unclassified, WithAttempt, WithMut, retry,
    };

    pub mod events {
        //! Observability for pipelines: events, metrics and logging.
        //!
        //! A pipeline reports what its policies do, such as opening a breaker or retrying a call.
        //! [`Pipeline::subscribe`](crate::resilience::Pipeline::subscribe) returns a
        //! [`PipelineEvents`] subscription, which receives a [`PipelineEvent`] for each such
        //! action. A subscriber that lags loses the oldest events.
        //!
        //! # Examples
        //!
        //! ```
        //! use greenroom::resilience::pipeline::{EventKind, Pipeline};
        //!
        //! async fn report_outages(pipeline: &Pipeline) {
        //!     let mut events = pipeline.subscribe();
        //!     while let Some(event) = events.recv().await {
        //!         if matches!(event.kind, EventKind::BreakerOpened { .. }) {
        //!             eprintln!("{event}");
        //!         }
        //!     }
        //! }
        //! ```
        //!
        //! The guide is `docs/resilience/events.md` in the repository.

        #[doc(inline)]
        pub use greenroom_resilience::pipeline::events::{
            EventKind, PipelineEvent, PipelineEvents,
        };
    }
}

#[cfg(any(feature = "sqlx", feature = "tokio-postgres"))]
pub mod postgres {
    //! Error classification and retried transactions for PostgreSQL (features `tokio-postgres`,
    //! `deadpool-postgres` and `sqlx`).
    //!
    //! [`Pipeline::transaction`](crate::resilience::Pipeline::transaction) returns a
    //! [`TransactionBuilder`], which runs a transaction and retries it as a whole whenever that
    //! cannot commit it twice. [`classify`] classifies the result of a single statement by its
    //! SQLSTATE.
    //!
    //! # Examples
    //!
    //! ```
    //! # #[cfg(feature = "sqlx")]
    //! # mod example {
    //! use greenroom::resilience::pipeline::{CallError, Pipeline};
    //! use greenroom::resilience::postgres::IsolationLevel;
    //! use greenroom::resilience::reexports::sqlx::{self, PgPool};
    //!
    //! async fn restock(db: &Pipeline, pool: &PgPool) -> Result<(), CallError<sqlx::Error>> {
    //!     // After a serialization failure, a pipeline that retries runs the closure again.
    //!     db.transaction(IsolationLevel::Serializable)
    //!         .run_sqlx(pool, async |tx| {
    //!             sqlx::query("UPDATE stock SET quantity = quantity + 1").execute(tx).await?;
    //!             Ok(())
    //!         })
    //!         .await
    //! }
    //! # }
    //! ```
    //!
    //! The guide is `docs/resilience/postgres.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::postgres::{
        AsError, IsolationLevel, TransactionBody, TransactionBuilder, classify,
    };
}

pub mod rate_limit {
    //! Rate limiting: limits how many calls may start per period, with a token bucket or a sliding
    //! window.
    //!
    //! [`RateLimiterConfig`] sets the rate and the algorithm. A token bucket allows bursts, so it
    //! can admit almost twice its rate in one period. A sliding window enforces an exact quota. A
    //! [`RateLimiter`] applies one limit, a [`KeyedRateLimiter`] one for each client, and a
    //! [`LeasedRateLimiter`] a limit that several processes share.
    //!
    //! # Examples
    //!
    //! ```
    //! use std::time::Duration;
    //!
    //! use greenroom::resilience::{Pipeline, RateLimiterConfig};
    //!
    //! // Start 10 calls per second. A call over the limit waits for up to 250 ms.
    //! let limit = RateLimiterConfig::per_second(10).max_wait(Duration::from_millis(250));
    //! let geocoder = Pipeline::builder("geocoder").rate_limit(limit).build()?;
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/rate_limit.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::rate_limit::{
        KeyedRateLimiter, LeasedRateLimiter, RateLimited, RateLimiter, RateLimiterConfig,
        Reservation,
    };
}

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

pub mod registry {
    //! A [`Registry`] of named pipelines, with configuration files and hot reloading.
    //!
    //! Pipelines are defined in code, or in TOML or JSON files (feature `config`). They can be
    //! reconfigured while calls are in flight, and their policies keep their state: an open breaker
    //! stays open, for example.
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::Registry;
    //!
    //! # #[cfg(feature = "config")] {
    //! let config = r#"
    //!     [instances.inventory]
    //!     timeout = "2s"
    //! "#;
    //!
    //! let registry = Registry::new();
    //! registry.load_str("pipelines.toml", config).expect("the configuration is valid");
    //! let inventory = registry.get("inventory").expect("the configuration defines it");
    //! # }
    //! ```
    //!
    //! The guide is `docs/resilience/registry.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::registry::{Registry, RegistryError};

    #[cfg(feature = "config")]
    pub mod config {
        //! Loading, validation and hot reloading of configuration files.
        //!
        //! [`Registry::load`](crate::resilience::Registry::load) loads a TOML or JSON file once,
        //! and [`Registry::watch`](crate::resilience::Registry::watch) reloads it when it changes.
        //! A valid file results in [`ConfigChanges`]. An invalid one changes nothing, and results
        //! in a [`ConfigFileError`].
        //!
        //! # Examples
        //!
        //! ```
        //! use greenroom::resilience::Registry;
        //!
        //! let config = r#"
        //!     [instances.inventory]
        //!     retry = { max_attempts = 3 }
        //!     idempotent = false
        //! "#;
        //!
        //! let changes = Registry::new().load_str("pipelines.toml", config)?;
        //! assert_eq!(changes.to_string(), "+ inventory");
        //! # Ok::<(), Box<dyn std::error::Error>>(())
        //! ```
        //!
        //! The guide is `docs/resilience/registry.md` in the repository.

        #[doc(inline)]
        pub use greenroom_resilience::registry::config::{
            ConfigChange, ConfigChanges, ConfigFileError, ConfigWatcher, Diagnostic, MAX_FILE_SIZE,
        };
    }
}

#[cfg(feature = "reqwest")]
pub mod reqwest {
    //! Pipelines as middleware for reqwest clients (feature `reqwest`).
    //!
    //! A [`PipelineMiddleware`] applies a pipeline to every request of a client. It counts a 429 or
    //! a 5xx as a failure, respects `Retry-After`, and retries only idempotent requests (RFC 9110,
    //! section 9.2.2). [`ErrorExt`] tells a rejection by a policy from the errors of reqwest.
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::Pipeline;
    //! use greenroom::resilience::reexports::{reqwest, reqwest_middleware};
    //!
    //! fn client(warehouse: &Pipeline) -> reqwest_middleware::ClientWithMiddleware {
    //!     reqwest_middleware::ClientBuilder::new(reqwest::Client::new())
    //!         .with(warehouse.middleware())
    //!         .build()
    //! }
    //! ```
    //!
    //! The guide is `docs/resilience/reqwest.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::reqwest::{ErrorExt, PipelineMiddleware};
}

pub mod retry {
    //! Retry: makes further attempts after a failure, with backoff and a shared retry budget.
    //!
    //! An attempt that was [refused](crate::resilience::Outcome::Refused) is retried. One with an
    //! [unknown](crate::resilience::Outcome::Unknown) outcome is retried only if the call is
    //! idempotent. [`RetryConfig`] sets the delays and the number of attempts.
    //! [`RetryBudgetConfig`] limits retries to a fraction of all calls, as Finagle's retry budget
    //! does.
    //!
    //! # Examples
    //!
    //! ```
    //! use std::time::Duration;
    //!
    //! use greenroom::resilience::{Pipeline, RetryConfig};
    //!
    //! let delays = Duration::from_millis(50)..=Duration::from_secs(1);
    //! let retry = RetryConfig::exponential(delays).max_attempts(5);
    //! let shop = Pipeline::builder("shop").retry(retry).idempotent().build()?;
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/retry.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::retry::{GiveUpReason, RetryBudgetConfig, RetryConfig};
}

pub mod shed {
    //! Load shedding: rejecting the least critical calls early when demand exceeds capacity.
    //!
    //! A [`LoadShedder`] starts with the calls of the lowest [`Criticality`]. [`LoadShedderConfig`]
    //! selects how it detects overload: by utilization, or by queue delay with the CoDel algorithm
    //! of Nichols and Jacobson, "Controlling Queue Delay" (2012).
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::{LoadShedderConfig, Pipeline};
    //!
    //! // Allow 200 calls in flight, and reserve the last permits for the most critical calls.
    //! let shedder = LoadShedderConfig::in_flight(200);
    //! let search = Pipeline::builder("search").load_shed(shedder).build()?;
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/shed.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::shed::{
        CodelConfig, Criticality, LoadShedder, LoadShedderConfig, ShedReason,
    };
}

pub mod throttle {
    //! Client-side adaptive throttling: locally rejecting calls that the service would probably
    //! reject.
    //!
    //! A [`Throttle`] counts how many recent calls the service has accepted, and sends only a
    //! multiple of that number, which [`ThrottleConfig`] sets. Unlike a [circuit
    //! breaker](crate::resilience::breaker), it rejects only a part of the calls. The algorithm
    //! comes from Google's *Site Reliability Engineering*, chapter 21.
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::resilience::{Pipeline, ThrottleConfig};
    //!
    //! // Send about twice as many calls as the service accepts.
    //! let throttle = ThrottleConfig::default();
    //! let search = Pipeline::builder("search").throttle(throttle).build()?;
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/throttle.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::throttle::{Throttle, ThrottleConfig, ThrottlePermit, Throttled};
}

#[cfg(feature = "tower")]
pub mod tower {
    //! Pipelines and policies as tower layers (feature `tower`).
    //!
    //! [`Pipeline::layer`](crate::resilience::Pipeline::layer) turns a pipeline into a
    //! [`PipelineLayer`] for clients and servers. Its [`PipelineService`] is always ready: all
    //! waiting happens in the response future, where the timeouts apply. [`DeadlineLayer`] sets a
    //! deadline, and [`DedupLayer`] adds single flight or a cache.
    //!
    //! # Examples
    //!
    //! ```
    //! use std::time::Duration;
    //!
    //! use greenroom::resilience::Pipeline;
    //!
    //! let inventory = Pipeline::builder("inventory").timeout(Duration::from_secs(2)).build()?;
    //!
    //! // Pass this layer to tower's `ServiceBuilder::layer`.
    //! let layer = inventory.layer();
    //! # Ok::<(), greenroom::resilience::ConfigError>(())
    //! ```
    //!
    //! The guide is `docs/resilience/tower.md` in the repository.

    #[doc(inline)]
    pub use greenroom_resilience::tower::{
        AsBoxedErrors, AsErrors, CloneWith, Cloned, DeadlineLayer, DeadlineService, DedupLayer,
        DedupService, Once, OptionsFor, PipelineLayer, PipelineService, RejectionHandler,
        RequestPolicy, ResponseFuture, ResponseSource,
    };
    #[cfg(feature = "http")]
    #[doc(inline)]
    pub use greenroom_resilience::tower::{BodyFuture, BodyLayer, BodyService, ResponseBody};
}
