//! [`DeferredFlush`]: lets an actor handle its queued messages before it flushes their effects.

use std::time::Duration;

use greenroom::{Actor, Context, StopReason};

/// How long an actor batches messages if its mailbox refuses the flush message. This is the
/// resolution of tokio's timers.
const TIMER_DELAY: Duration = Duration::from_millis(1);

/// How the next flush message reaches an actor. The actor resets it to `None` on that message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeferredFlush {
    None,
    Queued,
    /// The mailbox was full or closed. Waiting senders keep it full, so flushing at once would
    /// flush each message alone, and the actor might never catch up. Counting the queued messages
    /// does not work either, because expired ones never reach the handler.
    Timer,
}

impl DeferredFlush {
    /// Returns whether the actor may wait for the message `flush`. Otherwise it must flush now.
    pub(crate) fn defer<A: Actor>(&mut self, ctx: &mut Context<A>, flush: fn() -> A::Msg) -> bool {
        const KEY: &str = "greenroom/flush";

        *self = match *self {
            Self::Queued => Self::Queued,
            Self::Timer if ctx.mailbox_len() > 0 => Self::Timer,
            Self::Timer => {
                ctx.cancel_timer(KEY);
                Self::None
            }
            Self::None if ctx.mailbox_len() == 0 => Self::None,
            Self::None if ctx.myself().try_tell(flush()).is_ok() => Self::Queued,
            Self::None => match ctx.set_timer(KEY, TIMER_DELAY, flush()) {
                Ok(()) => Self::Timer,
                Err(_) => Self::None,
            },
        };

        *self != Self::None
    }

    /// Returns whether the actor must flush in `stopped`. A graceful stop drains the mailbox, but
    /// does not wait for timers.
    pub(crate) fn is_due_at_stop(self, reason: &StopReason) -> bool {
        self == Self::Timer && reason.failure().is_none()
    }
}
