//! [`TracePropagator`]: spans that are known at other nodes.

use std::sync::Arc;

use tracing::Span;

use crate::failure::{catch_panic, suppress_panic};
use crate::mailbox::{Attachment, TraceParent};

/// How spans of this node are known to others.
pub(in crate::remote) struct TracePropagator {
    pub(in crate::remote) inject: Box<InjectFn>,
    pub(in crate::remote) extract: Box<ExtractFn>,
}

type InjectFn = dyn Fn(&Span) -> Option<String> + Send + Sync;
type ExtractFn = dyn Fn(&Span, &str) + Send + Sync;

impl TracePropagator {
    /// The span that this is called in.
    pub(in crate::remote) fn current(&self) -> Option<TraceParent> {
        let traceparent = catch_panic(|| (self.inject)(&Span::current())).ok()??;
        TraceParent::parse(&traceparent)
    }
}

/// Beside a message that was sent in a span of another node.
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
