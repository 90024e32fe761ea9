//! Distributed tracing: a span for each message, connected to the span that caused it.
//!
//! Start with the [guide].

/// The guide to this module.
///
#[doc = include_str!("../../../docs/actors/trace.md")]
pub mod guide {}

#[cfg(feature = "opentelemetry")]
mod opentelemetry;
mod parent;
mod tracer;

pub use parent::TraceParent;
pub(crate) use tracer::Cause;
pub use tracer::{Propagator, Tracer};
