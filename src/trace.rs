//! Distributed tracing: a span for each message, connected to the span that caused it.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_actor::trace::{Propagator, TraceParent, Tracer, guide};
