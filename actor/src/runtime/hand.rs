//! The message in an actor's hand, from the moment it is taken to its handler's end.

use std::sync::Arc;

use tracing::Span;

use super::visit::Visit;
use crate::behavior::{Actor, Context};
use crate::dead_letters::DeadLetterReason;
use crate::mailbox::{Attachment, Begin, Envelope, Refusal, Verdict};
use crate::tree::{Cell, Head, traced};

/// The message that is being handled, for the case that it ends badly.
#[derive(Default)]
pub(super) struct Hand {
    pub(super) variant: Option<&'static str>,
    pub(super) attachment: Option<Arc<dyn Attachment>>,
    /// Its span, where the actor traces its messages.
    pub(super) span: Option<Box<Span>>,
    /// The visit in which it is handled.
    pub(super) visit: Visit,
    /// Whether whatever comes into the mailbox wakes the actor's task, since this poll of it.
    pub(super) dozing: bool,
    /// Whether the handler has had to wait.
    pub(super) awaited: bool,
    /// Whether each message gets a span: a copy, since the original lies where senders write.
    pub(super) traced: bool,
}

impl Hand {
    pub(super) fn new(traced: bool) -> Self {
        Self {
            traced,
            ..Self::default()
        }
    }

    /// Asks what travels beside a message whether its handler may begin, and keeps it if so.
    #[inline]
    pub(super) fn admit<A: Actor>(
        &mut self,
        attachment: Option<Arc<dyn Attachment>>,
        ctx: &mut Context<A>,
    ) -> Result<Begin, Late> {
        let Some(attachment) = attachment else {
            return Ok(Begin::Go);
        };
        match attachment.begin(ctx.instance) {
            begin @ (Begin::Expired | Begin::Stale) => Err(Late { begin, attachment }),
            begin @ (Begin::Go | Begin::Fault) => {
                ctx.begin_message();
                self.attachment = Some(attachment);
                Ok(begin)
            }
        }
    }

    /// Names the message in hand. The user's code may panic, which is a failure over this message,
    /// so it has a name before.
    #[inline]
    pub(super) fn name<A: Actor>(&mut self, message: &A::Msg) {
        self.variant = Some(std::any::type_name::<A::Msg>());
        self.variant = Some(A::describe(message));
    }

    /// Opens the span of the message.
    #[cold]
    pub(super) fn trace(&mut self, head: &Head) {
        let variant = self.variant.unwrap_or_default();
        let span = traced::span(&head.path(), variant, self.attachment.as_ref());
        self.span = Some(Box::new(span));
    }

    /// The handler has ended well.
    #[inline]
    pub(super) fn put_down<A: Actor>(&mut self, ctx: &mut Context<A>) {
        self.variant = None;
        if self.span.is_some() {
            self.close_span();
        }
        if let Some(attachment) = self.settle(&Verdict::Handled) {
            ctx.end_message(attachment);
        }
    }

    #[cold]
    fn close_span(&mut self) {
        self.span = None;
    }

    /// Tells the asker how the handler has ended, and returns the message's attachment.
    #[inline]
    pub(super) fn settle(&mut self, verdict: &Verdict) -> Option<Arc<dyn Attachment>> {
        let attachment = self.attachment.take()?;
        attachment.settle(verdict);
        Some(attachment)
    }
}

/// A message that came too late for its handler.
pub(super) struct Late {
    begin: Begin,
    attachment: Arc<dyn Attachment>,
}

impl Late {
    /// Counts the message, and tells its asker.
    #[cold]
    pub(super) fn bury<M: Send + 'static>(self, cell: &Cell<M>, message: M) {
        let Self { begin, attachment } = self;
        let (why, reason) = match begin {
            Begin::Stale => (Refusal::Stopped, DeadLetterReason::Stale),
            Begin::Go | Begin::Expired | Begin::Fault => {
                (Refusal::Expired, DeadLetterReason::Expired)
            }
        };
        let attachment = Some(attachment);
        cell.bury(
            Envelope {
                message,
                attachment,
            },
            why,
            reason,
        );
    }
}
