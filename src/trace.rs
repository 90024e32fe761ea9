//! Distributed tracing: a span for each message, connected to the span that caused it.
//!
//! [`SystemBuilder::trace_messages`](crate::SystemBuilder::trace_messages) enables the spans, which
//! go to the application's `tracing` subscriber. To follow a request across nodes and restarts, a
//! [`Propagator`] converts between spans and [`TraceParent`]s. The `opentelemetry` feature provides
//! one.
//!
//! # Examples
//!
//! ```
//! let system = greenroom::System::builder("shop").trace_messages().build();
//! ```
//!
//! The guide is `docs/actors/observing.md#distributed-tracing` in the repository.

#[doc(inline)]
pub use greenroom_actor::trace::{Propagator, TraceParent, Tracer};
