//! Distributed tracing: a span for each message, connected to the span that caused it.
//!
#![doc = include_str!("../../docs/trace.md")]

#[cfg(feature = "opentelemetry")]
mod opentelemetry;
mod parent;
mod tracer;

pub use parent::TraceParent;
pub(crate) use tracer::Cause;
pub use tracer::{Propagator, Tracer};
