//! The last that an actor does: what it did not handle is counted, and its asker told.

use super::life::{Life, Lifecycle};
use super::live::Exit;
use crate::behavior::Actor;
use crate::dead_letters::DeadLetterReason;
use crate::failure::quietly;
use crate::mailbox::Verdict;
use crate::signal::StopReason;
use crate::tree::finish;

impl Lifecycle<'_> {
    /// Tells the asker of the message in hand how it ended, and counts the message.
    pub(super) fn settle_hand(&mut self, exit: &Exit) {
        let (verdict, reason) = match exit {
            Exit::Failed(failure) | Exit::Unstarted(failure) | Exit::Escalated(failure) => (
                Verdict::Failed(failure.clone()),
                DeadLetterReason::Failed(failure.clone()),
            ),
            Exit::Stopped | Exit::Finished | Exit::Passive | Exit::Killed | Exit::Halted { .. } => {
                (Verdict::Killed, DeadLetterReason::Killed)
            }
        };
        self.core.hand.span = None;
        let Some(variant) = self.core.hand.variant.take() else {
            return;
        };
        if let Some(attachment) = self.core.hand.settle(&verdict) {
            self.actor.end_message(attachment);
        }
        let head = self.core.cell.head();
        let (hub, message_type) = (&head.environment.dead_letters, self.actor.message_type());
        hub.bury_consumed(&|| head.path(), message_type, variant, reason);
    }

    /// The end.
    pub(super) fn end(&mut self, reason: &StopReason) {
        self.actor.forget_watches();
        self.core.pulse.end(&self.core.cell.head().vitals);
        self.bury_queued();
        if !finish(&*self.core.cell, reason) {
            // It may have been given up, and has come to its end nevertheless.
            let head = self.core.cell.head();
            let mut abandoned = head.environment.abandoned.lock();
            abandoned.retain(|(id, _)| *id != head.id);
        }
    }

    /// Buries what was taken and not handled, what is stashed, and what is queued.
    pub(super) fn bury_queued(&mut self) {
        self.core.cell.close_mailbox();
        self.actor.bury_taken();
        self.core.cell.drain_mailbox();
    }

    /// Terminates the actor without running any hook, unless it has terminated already.
    fn abort(&mut self) {
        quietly(|| self.actor.drop_instance());
        self.settle_hand(&Exit::Killed);
        // The alarm of its timers holds the cell, which holds the alarms.
        self.actor.end_instance();
        self.end(&StopReason::Killed);
    }
}

/// A task that is dropped with its runtime ends its actor like a kill.
impl<A: Actor> Drop for Life<A> {
    fn drop(&mut self) {
        self.lifecycle().abort();
    }
}
