//! Per-message tracing spans, for actors that were spawned with `trace_messages`.

use std::sync::Arc;

use tracing::Span;

use crate::id::ActorPath;
use crate::mailbox::Attachment;

/// Message metadata that records the tracing span in which the message was sent.
struct SenderSpan {
    span: Span,
    inner: Option<Arc<dyn Attachment>>,
}

/// Adds the sender's current tracing span to a message's metadata (`attachment`).
pub(super) fn attach_sender_span(attachment: &mut Option<Arc<dyn Attachment>>) {
    let span = Span::current();
    let inner = attachment.take();
    *attachment = Some(Arc::new(SenderSpan { span, inner }));
}

/// Creates the span in which a message is handled, linked to the sender's span.
pub(crate) fn message_span(
    path: &ActorPath,
    variant: &'static str,
    attachment: Option<&Arc<dyn Attachment>>,
) -> Span {
    let span = tracing::info_span!(parent: None, "message", actor = %path, variant);
    if let Some(attachment) = attachment {
        attachment.link_span(&span);
    }
    span
}

impl Attachment for SenderSpan {
    fn inner(&self) -> Option<&dyn Attachment> {
        self.inner.as_deref()
    }

    fn link_span(&self, span: &Span) {
        span.follows_from(self.span.id());
        if let Some(inner) = self.inner() {
            inner.link_span(span);
        }
    }
}
