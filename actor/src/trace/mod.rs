//! Distributed tracing: a span for each message, connected to the span that caused it.
//!
//! The guide is `docs/actors/observing.md#distributed-tracing` in the repository.

#[cfg(feature = "opentelemetry")]
mod opentelemetry;
mod parent;
mod tracer;

pub use parent::TraceParent;
pub(crate) use tracer::Cause;
pub use tracer::{Propagator, Tracer};
