//! What the instance of a sharded actor takes over from the previous one, and leaves to the next.

use super::stop::StopHooks;
use super::task::Lifecycle;
use crate::signal::StopReason;
use crate::tree::flag;

impl Lifecycle<'_> {
    /// Gives the new instance the state that has moved here, if any. Runs user code.
    pub(super) fn restore_state(&mut self) {
        let header = self.core.cell.header();
        if let Some(mover) = header.state_mover()
            && let Some(instance) = self.actor.instance()
        {
            mover.restore(header, instance);
        }
    }

    /// Returns the reason that the stop hooks get in place of `reason`.
    pub(super) fn reason_for_hooks(&self, reason: &StopReason) -> StopReason {
        let header = self.core.cell.header();
        let is_move = matches!(reason, StopReason::Stopped) && header.has_flag(flag::STOP_TO_MOVE);
        if is_move && header.state_mover().is_some() {
            StopReason::Moved
        } else {
            reason.clone()
        }
    }

    /// Passes on the state of an instance that has stopped, or reports its loss. An actor that
    /// stops on purpose, or is passivated, drops its state without a report.
    pub(super) fn leave_state(&mut self, reason: &StopReason, hooks: StopHooks) {
        let header = self.core.cell.header();
        let Some(mover) = header.state_mover() else {
            return;
        };

        match (reason, self.actor.instance()) {
            (StopReason::Moved, Some(instance)) if hooks == StopHooks::Run => {
                mover.save(header, instance);
            }
            // If the factory has failed, the state that waits for an instance is given up too.
            (StopReason::Moved | StopReason::Killed, Some(_)) | (StopReason::Failed(_), _) => {
                mover.lose(header);
            }
            _ => {}
        }
    }

    /// Returns the stash of an instance that has stopped for a move to its shard. It is in the
    /// batch by now, which holds nothing else, because a sharded actor dequeues one at a time.
    pub(super) fn return_stash(&mut self) {
        let cell = &self.core.cell;
        if self.actor.batch_len() > 0
            && let Some(mover) = cell.header().mover()
        {
            cell.header().stats.dequeued.claim_all();
            mover.take_back(cell, self.actor.take_batch());
        }
    }
}
