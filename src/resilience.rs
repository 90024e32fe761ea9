//! Resilience policies for any async call, usable individually or combined in a [`Pipeline`].
//!
//! Start with the overview in [`greenroom_resilience`], which has the same items without actors.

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
    RateLimiterConfig, Registry, RetryConfig, SingleFlightConfig, ThrottleConfig, blocking,
    coming_from, timeout,
};

/// A concurrency limit that follows the latency. See the [guide](greenroom_resilience::adaptive).
pub mod adaptive {
    #[doc(inline)]
    pub use greenroom_resilience::adaptive::{
        AdaptiveLimiter, AdaptiveLimiterConfig, AdaptivePermit, LimitExceeded,
    };
}

/// Delays between attempts. See the [guide](greenroom_resilience::backoff).
pub mod backoff {
    #[doc(inline)]
    pub use greenroom_resilience::backoff::{Backoff, Jitter};
}

/// Circuit breakers. See the [guide](greenroom_resilience::breaker).
pub mod breaker {
    #[doc(inline)]
    pub use greenroom_resilience::breaker::{
        BreakerState, BreakerStatus, CallNotPermitted, CallPermit, CircuitBreaker,
        CircuitBreakerConfig, Counts, HalfOpen, ManualControl, OnCancel, StateTransition, Window,
    };
}

/// Limits on concurrent calls. See the [guide](greenroom_resilience::bulkhead).
pub mod bulkhead {
    #[doc(inline)]
    pub use greenroom_resilience::bulkhead::{
        Acquire, AcquireError, Bulkhead, BulkheadConfig, BulkheadPermit, HIGHEST_PRIORITY,
        MAX_QUEUE_LEN, Occupancy,
    };
}

/// A cache of results. See the [guide](greenroom_resilience::cache).
#[cfg(feature = "local-cache")]
pub mod cache {
    #[doc(inline)]
    pub use greenroom_resilience::cache::{Cache, CacheConfig, CacheStats};
}

/// Fault and latency injection. See the [guide](greenroom_resilience::chaos).
#[cfg(feature = "chaos")]
pub mod chaos {
    #[doc(inline)]
    pub use greenroom_resilience::chaos::ChaosConfig;
}

/// One shared call per key. See the [guide](greenroom_resilience::coalesce).
pub mod coalesce {
    #[doc(inline)]
    pub use greenroom_resilience::coalesce::{SingleFlight, SingleFlightConfig, SingleFlightStats};
}

/// Deadlines that nested calls inherit. See the [guide](greenroom_resilience::deadline).
pub mod deadline {
    #[doc(inline)]
    pub use greenroom_resilience::deadline::{Deadline, Scoped, none};
}

/// Results for failed calls. See the [guide](greenroom_resilience::fallback).
pub mod fallback {
    #[doc(inline)]
    pub use greenroom_resilience::fallback::{FallbackCall, WithFallback};
}

/// Layers for tonic. See the [guide](greenroom_resilience::grpc).
#[cfg(feature = "tonic")]
pub mod grpc {
    #[doc(inline)]
    pub use greenroom_resilience::grpc::{
        CodeClassifier, GRPC_TIMEOUT, GrpcClient, GrpcClientLayer, GrpcServerLayer,
        GrpcServerService, Pushback, RETRY_PUSHBACK, classify_code, encode_timeout,
    };

    /// The layer for clients. See the [guide](greenroom_resilience::grpc::client).
    pub mod client {
        #[doc(inline)]
        pub use greenroom_resilience::grpc::client::{GrpcClient, GrpcClientLayer};
    }
}

/// Further attempts for slow calls. See the [guide](greenroom_resilience::hedge).
pub mod hedge {
    #[doc(inline)]
    pub use greenroom_resilience::hedge::HedgeConfig;
}

/// HTTP statuses and `Retry-After`. See the [guide](greenroom_resilience::http).
#[cfg(feature = "http")]
pub mod http {
    #[doc(inline)]
    pub use greenroom_resilience::http::{
        StatusClassifier, StatusOrErrorClassifier, call_options, rejection_response, retry_after,
    };
}

/// Several policies around a call. See the [guide](greenroom_resilience::pipeline).
pub mod pipeline {
    #[doc(inline)]
    pub use greenroom_resilience::pipeline::{
        Attempt, CallBuilder, CallError, CallFuture, CallOptions, Classify, EventKind,
        KeyedPipeline, Lint, MakeAttempt, MutGuard, Pipeline, PipelineBuilder, PipelineEvent,
        PipelineEvents, PipelineSnapshot, RejectReason, Rejected, RetryAfter, Unclassified,
        WithAttempt, WithMut,
    };

    /// What the policies report. See the [guide](greenroom_resilience::pipeline::events).
    pub mod events {
        #[doc(inline)]
        pub use greenroom_resilience::pipeline::events::{
            EventKind, PipelineEvent, PipelineEvents,
        };
    }
}

/// Retried PostgreSQL transactions. See the [guide](greenroom_resilience::postgres).
#[cfg(any(feature = "sqlx", feature = "tokio-postgres"))]
pub mod postgres {
    #[doc(inline)]
    pub use greenroom_resilience::postgres::{
        AsError, IsolationLevel, TransactionBody, TransactionBuilder, classify,
    };
}

/// Limits on calls per period. See the [guide](greenroom_resilience::rate_limit).
pub mod rate_limit {
    #[doc(inline)]
    pub use greenroom_resilience::rate_limit::{
        KeyedRateLimiter, LeasedRateLimiter, RateLimited, RateLimiter, RateLimiterConfig,
        Reservation,
    };
}

/// The crates whose types appear in this API, in the versions that it uses.
pub mod reexports {
    #[cfg(feature = "tonic")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::bytes;
    #[cfg(feature = "deadpool-postgres")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::deadpool_postgres;
    #[cfg(feature = "http")]
    #[doc(no_inline)]
    pub use greenroom_resilience::reexports::http;
    #[cfg(feature = "tonic")]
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

/// Named pipelines. See the [guide](greenroom_resilience::registry).
pub mod registry {
    #[doc(inline)]
    pub use greenroom_resilience::registry::{Registry, RegistryError};

    /// Configuration files. See the [guide](greenroom_resilience::registry::config).
    #[cfg(feature = "config")]
    pub mod config {
        #[doc(inline)]
        pub use greenroom_resilience::registry::config::{
            ConfigChange, ConfigChanges, ConfigFileError, ConfigWatcher, Diagnostic, MAX_FILE_SIZE,
        };
    }
}

/// Middleware for reqwest. See the [guide](greenroom_resilience::reqwest).
#[cfg(feature = "reqwest")]
pub mod reqwest {
    #[doc(inline)]
    pub use greenroom_resilience::reqwest::{ErrorExt, PipelineMiddleware};
}

/// Retries within a budget. See the [guide](greenroom_resilience::retry).
pub mod retry {
    #[doc(inline)]
    pub use greenroom_resilience::retry::{GiveUpReason, RetryBudgetConfig, RetryConfig};
}

/// Load shedding. See the [guide](greenroom_resilience::shed).
pub mod shed {
    #[doc(inline)]
    pub use greenroom_resilience::shed::{
        CodelConfig, Criticality, LoadShedder, LoadShedderConfig, ShedReason,
    };
}

/// Client-side throttling. See the [guide](greenroom_resilience::throttle).
pub mod throttle {
    #[doc(inline)]
    pub use greenroom_resilience::throttle::{Throttle, ThrottleConfig, ThrottlePermit, Throttled};
}

/// Layers for tower. See the [guide](greenroom_resilience::tower).
#[cfg(feature = "tower")]
pub mod tower {
    #[doc(inline)]
    pub use greenroom_resilience::tower::{
        AsBoxedErrors, AsErrors, CloneWith, Cloned, DeadlineLayer, DeadlineService, DedupLayer,
        DedupService, Once, OptionsFor, PipelineLayer, PipelineService, RejectionHandler,
        RequestPolicy, ResponseFuture, ResponseSource,
    };
}
