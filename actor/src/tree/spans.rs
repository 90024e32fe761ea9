//! A tracing span for each message, for actors that were spawned so.

use std::sync::Arc;

use tracing::Span;

use crate::id::ActorPath;
use crate::mailbox::Attachment;

/// Remembers beside a message in which span it was sent.
struct SenderSpan {
    span: Span,
    inner: Option<Arc<dyn Attachment>>,
}

/// Wraps a message's attachment in one that records the sender's span.
pub(super) fn attach_sender_span(attachment: &mut Option<Arc<dyn Attachment>>) {
    let span = Span::current();
    let inner = attachment.take();
    *attachment = Some(Arc::new(SenderSpan { span, inner }));
}

/// The span of a message in its handler.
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
