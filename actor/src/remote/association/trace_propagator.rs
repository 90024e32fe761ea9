//! [`TracePropagator`]: propagation of trace context between nodes.
//!
//! # Design
//!
//! `tracing` has no span IDs that are valid across processes, and the choice of tracer belongs to
//! the application. The application therefore supplies the conversion to and from the W3C format.

use std::sync::Arc;

use tracing::Span;

use crate::failure::{catch_panic, suppress_panic};
use crate::mailbox::{Attachment, TraceParent};

/// The user's hooks that convert between spans and W3C `traceparent` values.
pub(in crate::remote) struct TracePropagator {
    pub(in crate::remote) inject: Box<InjectFn>,
    pub(in crate::remote) extract: Box<ExtractFn>,
}

type InjectFn = dyn Fn(&Span) -> Option<String> + Send + Sync;
type ExtractFn = dyn Fn(&Span, &str) + Send + Sync;

impl TracePropagator {
    /// Returns the trace context of the current span.
    pub(in crate::remote) fn current(&self) -> Option<TraceParent> {
        let traceparent = catch_panic(|| (self.inject)(&Span::current())).ok()??;
        TraceParent::parse(&traceparent)
    }
}

/// The trace context from another node that accompanies a message through the mailbox.
pub(in crate::remote) struct TraceAttachment {
    pub(in crate::remote) trace: TraceParent,
    pub(in crate::remote) propagator: Option<Arc<TracePropagator>>,
    pub(in crate::remote) inner: Option<Arc<dyn Attachment>>,
}

impl Attachment for TraceAttachment {
    fn inner(&self) -> Option<&dyn Attachment> {
        self.inner.as_deref()
    }

    fn link_span(&self, span: &Span) {
        if let Some(propagator) = &self.propagator {
            suppress_panic(|| (propagator.extract)(span, &self.trace.to_string()));
        }
    }

    fn trace_parent(&self) -> Option<TraceParent> {
        Some(self.trace)
    }
}
