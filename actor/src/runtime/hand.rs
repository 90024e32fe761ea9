//! The message in an actor's hand, from the moment it is taken to its handler's end.

use std::sync::Arc;

use tracing::Span;

use super::visit::TimeSlice;
use crate::behavior::{Actor, Context};
use crate::dead_letters::DeadLetterReason;
use crate::mailbox::{Attachment, Envelope, HandlerStatus, RefusalReason, StartDecision};
use crate::tree::{ActorCell, CellHeader, spans};

/// The message that is being handled, for the case that it ends badly.
#[derive(Default)]
pub(super) struct CurrentMessage {
    pub(super) variant: Option<&'static str>,
    pub(super) attachment: Option<Arc<dyn Attachment>>,
    /// Its span, where the actor traces its messages.
    pub(super) span: Option<Box<Span>>,
    /// The visit in which it is handled.
    pub(super) time_slice: TimeSlice,
    /// Whether whatever comes into the mailbox wakes the actor's task, since this poll of it.
    pub(super) wakeup_armed: bool,
    /// Whether the handler has had to wait.
    pub(super) has_suspended: bool,
    /// Whether each message gets a span: a copy, since the original lies where senders write.
    pub(super) traced: bool,
}

impl CurrentMessage {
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
    ) -> Result<StartDecision, ExpiredMessage> {
        let Some(attachment) = attachment else {
            return Ok(StartDecision::Proceed);
        };
        match attachment.on_start(ctx.instance) {
            decision @ (StartDecision::Expired | StartDecision::Stale) => Err(ExpiredMessage {
                decision,
                attachment,
            }),
            decision @ (StartDecision::Proceed | StartDecision::InjectFault) => {
                ctx.on_message_start();
                self.attachment = Some(attachment);
                Ok(decision)
            }
        }
    }

    /// Names the message in hand. The user's code may panic, which is a failure over this message,
    /// so it has a name before.
    #[inline]
    pub(super) fn set_variant<A: Actor>(&mut self, message: &A::Msg) {
        self.variant = Some(std::any::type_name::<A::Msg>());
        self.variant = Some(A::describe(message));
    }

    /// Opens the span of the message.
    #[cold]
    pub(super) fn open_span(&mut self, header: &CellHeader) {
        let variant = self.variant.unwrap_or_default();
        let span = spans::message_span(&header.path(), variant, self.attachment.as_ref());
        self.span = Some(Box::new(span));
    }

    /// The handler has ended well.
    #[inline]
    pub(super) fn complete<A: Actor>(&mut self, ctx: &mut Context<A>) {
        self.variant = None;
        if self.span.is_some() {
            self.close_span();
        }
        if let Some(attachment) = self.report_status(&HandlerStatus::Handled) {
            ctx.on_message_end(attachment);
        }
    }

    #[cold]
    fn close_span(&mut self) {
        self.span = None;
    }

    /// Tells the asker how the handler has ended, and returns the message's attachment.
    #[inline]
    pub(super) fn report_status(&mut self, status: &HandlerStatus) -> Option<Arc<dyn Attachment>> {
        let attachment = self.attachment.take()?;
        attachment.on_poll_end(status);
        Some(attachment)
    }
}

/// A message that came too late for its handler.
pub(super) struct ExpiredMessage {
    decision: StartDecision,
    attachment: Arc<dyn Attachment>,
}

impl ExpiredMessage {
    /// Counts the message, and tells its asker.
    #[cold]
    pub(super) fn dead_letter<M: Send + 'static>(self, cell: &ActorCell<M>, message: M) {
        let Self {
            decision: begin,
            attachment,
        } = self;
        let (refusal, reason) = match begin {
            StartDecision::Stale => (RefusalReason::Stopped, DeadLetterReason::Stale),
            StartDecision::Proceed | StartDecision::Expired | StartDecision::InjectFault => {
                (RefusalReason::Expired, DeadLetterReason::Expired)
            }
        };
        let attachment = Some(attachment);
        cell.dead_letter(
            Envelope {
                message,
                attachment,
            },
            refusal,
            reason,
        );
    }
}
