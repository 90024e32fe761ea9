//! The pages of `docs/resilience`.

#[doc = include_str!("../../docs/resilience/adaptive.md")]
mod adaptive {}

#[doc = include_str!("../../docs/resilience/blocking.md")]
mod blocking {}

#[doc = include_str!("../../docs/resilience/breaker.md")]
mod breaker {}

#[doc = include_str!("../../docs/resilience/bulkhead.md")]
mod bulkhead {}

#[doc = include_str!("../../docs/resilience/cache.md")]
mod cache {}

#[doc = include_str!("../../docs/resilience/chaos.md")]
mod chaos {}

#[doc = include_str!("../../docs/resilience/coalesce.md")]
mod coalesce {}

#[doc = include_str!("../../docs/resilience/coming_from.md")]
mod coming_from {}

#[doc = include_str!("../../docs/resilience/deadline.md")]
mod deadline {}

#[doc = include_str!("../../docs/resilience/events.md")]
mod events {}

#[doc = include_str!("../../docs/resilience/fallback.md")]
mod fallback {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/resilience/grpc.md")]
mod grpc {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/resilience/grpc_client.md")]
mod grpc_client {}

#[doc = include_str!("../../docs/resilience/hedge.md")]
mod hedge {}

#[doc = include_str!("../../docs/resilience/http.md")]
mod http {}

#[doc = include_str!("../../docs/resilience/pipeline.md")]
mod pipeline {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/resilience/postgres.md")]
mod postgres {}

#[doc = include_str!("../../docs/resilience/rate_limit.md")]
mod rate_limit {}

#[doc = include_str!("../../docs/resilience/registry.md")]
mod registry {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/resilience/reqwest.md")]
mod reqwest {}

#[doc = include_str!("../../docs/resilience/retry.md")]
mod retry {}

#[doc = include_str!("../../docs/resilience/shed.md")]
mod shed {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/resilience/streams.md")]
mod streams {}

#[doc = include_str!("../../docs/resilience/throttle.md")]
mod throttle {}

#[doc = include_str!("../../docs/resilience/timeout.md")]
mod timeout {}

#[doc = include_str!("../../docs/resilience/tower.md")]
mod tower {}
