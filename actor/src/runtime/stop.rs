//! How an instance stops: the steps of a graceful stop, the stop hooks, and the children.
//!
//! # Design
//!
//! A graceful stop has three steps, and the message loop runs throughout:
//!
//! 1. The actor handles its queue and the results of its tasks. Only insiders can still send to it.
//!    It also waits, for a limited time, until its descendants are idle.
//! 2. It runs `stopping`, and stops its children, which may report to it as they finish.
//! 3. With no child, task or message left, it closes its mailbox and runs `stopped`.
//!
//! In every other exit, the loop has ended before the hooks run and the children are stopped.

use std::iter::once;
use std::panic::AssertUnwindSafe;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use greenroom_resilience::logging;

use super::erased_actor::StopHook;
use super::interrupt::{HookKind, Interrupt, interruptible};
use super::message_loop::{CONTROL_FLAGS, Exit, LoopEvent};
use super::task::Lifecycle;
use crate::behavior::SelfStop;
use crate::failure::{Failure, suppress_panic};
use crate::lost_work::Loss;
use crate::signal::StopReason;
use crate::supervision::RestartType;
use crate::tree::termination::{StopStage, cancel_grace_timer, start_grace_period};
use crate::tree::{
    ActorState, CellHeader, awaits_ancestor, awaits_descendants, flag, halt_children,
    start_stopping_children, stop_children, stop_timer,
};

/// Whether an instance that is being stopped runs its `stopping` and `stopped` hooks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StopHooks {
    Run,
    /// The instance has not started, or its state cannot be trusted.
    Skip,
}

impl StopHook {
    fn is_overridden(self, header: &CellHeader) -> bool {
        match self {
            Self::Stopping => header.hooks.has_stopping,
            Self::Stopped => header.hooks.has_stopped,
        }
    }
}

impl Lifecycle<'_> {
    /// Waits for the next step of a graceful stop, after the mailbox was found empty. Returns
    /// `None` if there is something to handle first.
    pub(super) fn poll_stop(&mut self, cx: &mut Context<'_>) -> Poll<Option<LoopEvent>> {
        let cell = &self.core.cell;
        let header = cell.header();
        let has_run_hook = header.has_flag(flag::STOPPING_CHILDREN);

        // The children's events wake this task. Halted children cannot work until they restart.
        let (has_children, has_group_restart) = header
            .with_children(|children| (!children.is_empty(), children.group_restart.is_some()))
            .unwrap_or_default();
        if has_group_restart || (has_run_hook && has_children) {
            return Poll::Pending;
        }

        if has_run_hook {
            stop_timer::resume(cell);
        }

        if let Some(tasks) = self.actor.tasks() {
            ready!(tasks.poll_awaited(cx));
        }

        if (has_children && awaits_descendants(cell)) || awaits_ancestor(cell) {
            return Poll::Pending;
        }

        // What was awaited above may have left an event or a message behind.
        Poll::Ready(if header.has_flag(CONTROL_FLAGS) {
            None
        } else if !has_run_hook && (has_children || header.hooks.has_stopping) {
            cell.is_mailbox_empty().then_some(LoopEvent::StopChildren)
        } else {
            cell.close_mailbox_if_empty().then_some(LoopEvent::Drained)
        })
    }

    /// Runs `stopping`, and asks the first children to stop. The message loop then continues.
    pub(super) async fn stop_children_gracefully(&mut self) -> Result<(), Exit> {
        self.start_sampling();
        self.core.cell.header().set_flags(flag::STOPPING_CHILDREN);
        stop_timer::pause(&self.core.cell);

        let reason = self.reason_for_hooks(&self.requested_stop_reason());
        self.run_stop_hook(StopHook::Stopping, reason).await?;
        if self.actor.self_stop() == Some(SelfStop::Immediate) {
            return Err(Exit::Finished);
        }

        start_stopping_children(&*self.core.cell);
        Ok(())
    }

    /// Returns the reason with which a graceful stop ends.
    pub(super) fn requested_stop_reason(&self) -> StopReason {
        if self.core.cell.header().has_flag(flag::SELF_STOP) {
            StopReason::Finished
        } else {
            StopReason::Stopped
        }
    }

    /// Terminates an actor that has stopped and has nothing to wait for or to cancel, which is the
    /// common case for short-lived ones. Returns `false`, and does nothing, for any other.
    pub(super) fn try_terminate_at_once(&mut self, exit: &Exit) -> bool {
        let header = self.core.cell.header();
        let reason = match exit {
            Exit::Stopped => self.requested_stop_reason(),
            Exit::Finished if header.restart != RestartType::Permanent => StopReason::Finished,
            _ => return false,
        };

        let has_hooks = header.hooks.has_stopping || header.hooks.has_stopped;
        // Even without children at the moment, since other threads can add some to the root.
        let is_supervisor = header.with_children(|_| ()).is_some();
        let has_state_to_move = header.has_flag(flag::STOP_TO_MOVE) && self.actor.has_instance();
        if has_hooks || is_supervisor || has_state_to_move || self.actor.has_extras() {
            return false;
        }

        self.dead_letter_remaining();
        self.drop_instance();
        self.finalize(&reason);
        true
    }

    /// Runs the instance's hooks, cancels its tasks and timers, stops its children, and drops it.
    /// Returns whether the supervisor had asked this instance to halt.
    pub(super) async fn stop_instance(&mut self, reason: &StopReason, hooks: StopHooks) -> bool {
        let reason = &self.reason_for_hooks(reason);
        cancel_grace_timer(&*self.core.cell);
        let instance_flags =
            flag::HALT | flag::FORCE_HALT | flag::PASSIVATION | flag::STOPPING_CHILDREN;
        let was_set = self.core.cell.header().clear_flags(instance_flags);

        let hooks = if was_set & flag::STOPPING_CHILDREN == 0 {
            self.run_last_hook(StopHook::Stopping, reason, hooks).await
        } else {
            stop_timer::resume(&self.core.cell);
            hooks
        };

        self.report_passivated_timers();
        self.actor.clear_instance_state();
        if self.keeps_children() {
            halt_children(&*self.core.cell).await;
        } else {
            stop_children(&*self.core.cell).await;
        }

        let hooks = self.run_last_hook(StopHook::Stopped, reason, hooks).await;
        self.actor.clear_instance_state();
        self.leave_state(reason, hooks);
        self.actor.unstash_all();
        self.drop_instance();

        was_set & flag::HALT != 0
    }

    /// Makes the pending timers dead letters if a passivation is what cancels them.
    fn report_passivated_timers(&mut self) {
        if !self.actor.has_one_shot_timer() {
            return;
        }

        let header = self.core.cell.header();
        let mut lineage = once(header).chain(header.ancestors().map(|cell| cell.header()));
        if lineage.any(|header| header.has_flag(flag::PASSIVATING)) {
            self.actor.dead_letter_timers();
        }
    }

    /// Returns whether the children survive the instance, and must be stopped when the actor
    /// terminates.
    pub(super) fn keeps_children(&self) -> bool {
        let header = self.core.cell.header();
        let keeps = header.with_children(|children| children.strategy.keeps_children);
        keeps == Some(true) && !header.has_flag(flag::CLOSING) && !self.core.cell.is_closed()
    }

    /// Runs `hook` after the message loop has ended, within a grace period of its own. Returns
    /// whether the next hook may run.
    async fn run_last_hook(
        &mut self,
        hook: StopHook,
        reason: &StopReason,
        hooks: StopHooks,
    ) -> StopHooks {
        let header = self.core.cell.header();
        if hooks == StopHooks::Skip || !self.actor.has_instance() || !hook.is_overridden(header) {
            return hooks;
        }

        if header.has_flag(flag::KILL) {
            self.record_incomplete(hook);
            return hooks;
        }

        start_grace_period(&self.core.cell, StopStage::Halting, 0);
        let result = self.run_stop_hook(hook, reason.clone()).await;
        cancel_grace_timer(&*self.core.cell);
        self.core.cell.header().clear_flags(flag::FORCE_HALT);

        match result {
            Ok(()) => StopHooks::Run,
            Err(_) => {
                self.record_incomplete(StopHook::Stopped);
                StopHooks::Skip
            }
        }
    }

    /// Records the loss of the hooks that `exit` keeps from running. This happens before an ask
    /// learns of the exit, so that a shutdown that its caller then starts does not report it.
    pub(super) fn record_hooks_skipped_by(&self, exit: &Exit) {
        let is_trusted = match exit {
            Exit::Killed | Exit::TimedOut(_) => false,
            Exit::Halted { forced } | Exit::Restarted { forced } => !forced,
            Exit::Failed(failure) => !failure.is_panic(),
            _ => true,
        };

        let header = self.core.cell.header();
        if is_trusted || header.stats.state() != ActorState::Running {
            return;
        }

        if !header.has_flag(flag::STOPPING_CHILDREN) {
            self.record_incomplete(StopHook::Stopping);
        }
        self.record_incomplete(StopHook::Stopped);
    }

    fn record_incomplete(&self, hook: StopHook) {
        let header = self.core.cell.header();
        if hook.is_overridden(header) {
            let loss = Loss::FailedHook(hook.name());
            header.record_loss_unless_tolerated(self.actor.message_type(), loss);
        }
    }

    /// Runs `hook`, and reports it unless it succeeds. Returns an error if it panicked or was
    /// interrupted, after which the instance's state cannot be trusted.
    async fn run_stop_hook(&mut self, hook: StopHook, reason: StopReason) -> Result<(), Exit> {
        self.core.current.recorder.start_unreported(hook.name());
        self.core.current.hook = HookKind::Stop;
        let run = async {
            let future = self.actor.stop_hook(hook, reason);
            interruptible(self.core, future.ok_or(Interrupt::Killed)?).await
        };

        let outcome = AssertUnwindSafe(run).catch_unwind().await;
        self.core.current.recorder.end_handler();
        self.core.current.hook = HookKind::Handler;

        let (failure, result) = match outcome {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(failure))) => (Some(failure), Ok(())),
            Ok(Err(_interrupt)) => (None, Err(Exit::Killed)),
            Err(payload) => {
                let failure = Failure::from_panic(payload);
                (Some(failure.clone()), Err(Exit::Failed(failure)))
            }
        };

        self.record_incomplete(hook);
        if let Some(failure) = failure {
            logging::error!(
                actor = %self.core.cell.path(), failure = format_args!("{failure:#}"),
                "actor's `{}` hook failed", hook.name()
            );
        }

        result
    }

    /// Runs the instance's destructor, which may block, as on a stalled disk.
    fn drop_instance(&mut self) {
        if !self.actor.has_destructor() {
            self.actor.drop_instance();
            return;
        }

        let cell = &self.core.cell;
        let header = cell.header();
        self.core.current.recorder.set_name("stopped");

        // The timer of a stop is still running, and looks for this state. That saves a second one.
        if header.has_flag(flag::STOP) && !header.has_flag(flag::OVERDUE | flag::KILL) {
            header.stats.set_state(ActorState::Stopping);
            suppress_panic(|| self.actor.drop_instance());
            header.stats.set_state(ActorState::Restarting);
        } else {
            start_grace_period(cell, StopStage::Halting, 0);
            suppress_panic(|| self.actor.drop_instance());
        }

        cancel_grace_timer(&**cell);
        header.clear_flags(flag::FORCE_HALT);
    }
}
