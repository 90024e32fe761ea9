//! The spans of messages and background tasks.

use std::sync::Arc;

use greenroom_resilience::logging;
use tracing::Span;
use tracing::field::Empty;

use super::cell_header::CellHeader;
use crate::mailbox::Attachment;
use crate::trace::Cause;

/// Creates the span in which a message is handled. An ask is a child of its caller. Other messages
/// are only linked, because actors can exchange them forever.
pub(crate) fn message_span(
    header: &CellHeader,
    variant: &'static str,
    attachment: Option<&Arc<dyn Attachment>>,
) -> Span {
    let cause = attachment.and_then(|attachment| attachment.cause());
    let tracer = &header.environment.tracer;
    let is_ask = attachment.is_some_and(|attachment| attachment.is_ask());
    let parent = match cause {
        Some(Cause::Local(caller)) if is_ask => caller.id(),
        _ => None,
    };

    let actor = header.path();
    let span = logging::info_span!(
        parent: parent, "message",
        %actor, variant, otel.name = variant, otel.status_description = Empty
    );

    match (cause, is_ask) {
        (Some(Cause::Local(sender)), false) => drop(span.follows_from(sender)),
        (Some(Cause::Detached(sender)), false) => tracer.add_link(&span, Some(*sender)),
        (Some(Cause::Detached(caller)), true) => tracer.set_parent(&span, Some(*caller)),
        (Some(Cause::Local(_)), true) | (None, _) => {}
    }

    span
}

/// Creates the span of a task that the current handler starts. It continues the trace, but is not a
/// child for `tracing`: a task that asks its own actor could keep an endless chain of spans open.
pub(crate) fn task_span(header: &CellHeader) -> Span {
    let handler = Span::current();
    if handler.is_none() {
        return handler;
    }

    let tracer = &header.environment.tracer;
    let span = logging::info_span!(parent: None, "task", actor = %header.path());
    match tracer.context_of(&handler) {
        None => drop(span.follows_from(handler)),
        parent => tracer.set_parent(&span, parent),
    }

    span
}
