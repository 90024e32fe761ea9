//! The [`Propagator`] for `tracing-opentelemetry` (feature `opentelemetry`).

use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, TraceContextExt, TraceFlags, TraceState};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

use super::parent::TraceParent;
use super::tracer::Propagator;

pub(super) struct OpenTelemetry;

fn span_context(parent: TraceParent) -> SpanContext {
    let trace = parent.trace_id().into();
    let span = parent.span_id().into();
    let flags = TraceFlags::new(parent.flags());
    let is_remote = true;
    SpanContext::new(trace, span, flags, is_remote, TraceState::NONE)
}

impl Propagator for OpenTelemetry {
    fn context_of(&self, span: &Span) -> Option<TraceParent> {
        let context = span.context().span().span_context().clone();
        let trace_id = u128::from_be_bytes(context.trace_id().to_bytes());
        let span_id = u64::from_be_bytes(context.span_id().to_bytes());
        let parent = TraceParent::new(trace_id, span_id, context.trace_flags().to_u8());
        context.is_valid().then_some(parent)
    }

    fn set_parent(&self, span: &Span, parent: TraceParent) {
        // It fails only if the span is not exported.
        let _ = span.set_parent(Context::new().with_remote_span_context(span_context(parent)));
    }

    fn add_link(&self, span: &Span, cause: TraceParent) {
        span.add_link(span_context(cause));
    }
}
