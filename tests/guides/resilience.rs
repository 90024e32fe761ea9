//! The pages of `docs/resilience`.

#[doc = include_str!("../../docs/resilience/blocking.md")]
mod blocking {}

#[doc = include_str!("../../docs/resilience/breaker.md")]
mod breaker {}

#[doc = include_str!("../../docs/resilience/cache.md")]
mod cache {}

#[doc = include_str!("../../docs/resilience/events.md")]
mod events {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/resilience/grpc.md")]
mod grpc {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/resilience/http.md")]
mod http {}

#[doc = include_str!("../../docs/resilience/limits.md")]
mod limits {}

#[doc = include_str!("../../docs/resilience/pipeline.md")]
mod pipeline {}

#[doc = include_str!("../../docs/resilience/registry.md")]
mod registry {}

#[doc = include_str!("../../docs/resilience/retry.md")]
mod retry {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/resilience/sql.md")]
mod sql {}

#[cfg(feature = "integrations")]
#[doc = include_str!("../../docs/resilience/streams.md")]
mod streams {}

#[doc = include_str!("../../docs/resilience/timeout.md")]
mod timeout {}
