//! The last that an actor does: what it did not handle is counted, and its asker told.

use super::message_loop::Exit;
use super::task::{ActorTask, Lifecycle};
use crate::behavior::Actor;
use crate::dead_letters::DeadLetterReason;
use crate::failure::suppress_panic;
use crate::mailbox::HandlerStatus;
use crate::signal::StopReason;
use crate::tree::finalize;

impl Lifecycle<'_> {
    /// Tells the asker of the message in hand how it ended, and counts the message.
    pub(super) fn fail_current_message(&mut self, exit: &Exit) {
        let (status, reason) = match exit {
            Exit::Failed(failure) | Exit::StartFailed(failure) | Exit::Escalated(failure) => (
                HandlerStatus::Failed(failure.clone()),
                DeadLetterReason::Failed(failure.clone()),
            ),
            Exit::Stopped
            | Exit::Finished
            | Exit::Passivated
            | Exit::Killed
            | Exit::Halted { .. } => (HandlerStatus::Killed, DeadLetterReason::Killed),
        };
        self.core.current.span = None;
        let Some(variant) = self.core.current.variant.take() else {
            return;
        };
        if let Some(attachment) = self.core.current.report_status(&status) {
            self.actor.on_message_end(attachment);
        }
        let header = self.core.cell.header();
        let (sink, message_type) = (&header.environment.dead_letters, self.actor.message_type());
        sink.record_consumed(&|| header.path(), message_type, variant, reason);
    }

    /// The end.
    pub(super) fn finalize(&mut self, reason: &StopReason) {
        self.actor.unwatch_all();
        self.core.sampler.end_slice(&self.core.cell.header().stats);
        self.dead_letter_remaining();
        if !finalize(&*self.core.cell, reason) {
            // It may have been given up, and has come to its end nevertheless.
            let header = self.core.cell.header();
            let mut abandoned = header.environment.abandoned.lock();
            abandoned.retain(|(id, _)| *id != header.id);
        }
    }

    /// Buries what was taken and not handled, what is stashed, and what is queued.
    pub(super) fn dead_letter_remaining(&mut self) {
        self.core.cell.close_mailbox();
        self.actor.dead_letter_dequeued();
        self.core.cell.drain_mailbox();
    }

    /// Terminates the actor without running any hook, unless it has terminated already.
    fn abort(&mut self) {
        suppress_panic(|| self.actor.drop_instance());
        self.fail_current_message(&Exit::Killed);
        // The alarm of its timers holds the cell, which holds the alarms.
        self.actor.clear_instance_state();
        self.finalize(&StopReason::Killed);
    }
}

/// A task that is dropped with its runtime ends its actor like a kill.
impl<A: Actor> Drop for ActorTask<A> {
    fn drop(&mut self) {
        self.lifecycle().abort();
    }
}
