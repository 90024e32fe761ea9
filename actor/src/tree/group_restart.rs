//! Group restarts, which halt several children in reverse order and then start them in order.

use std::sync::Arc;
use std::time::Duration;

use super::cell::AnyCell;
use super::cell_header::flag;
use super::command::Command;
use super::stats::ActorState;
use super::termination::{StopStage, start_grace_period};
use crate::id::ActorId;
use crate::supervision::RestartType;

/// The state machine of a group restart that is in progress.
pub(crate) struct GroupRestart {
    members: Vec<Arc<dyn AnyCell>>,
    delay: Duration,
    phase: Phase,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// The group restart is stopping its members. Those from this index on have stopped.
    Halting(usize),
    /// The group restart is starting its members. Those before this index have restarted.
    Starting(usize),
}

/// The supervisor's next action in a group restart. It must be executed without holding a lock.
pub(crate) enum GroupRestartStep {
    /// Stop this child's instance so that it can restart, and wait for its `Halted` event.
    Halt(Arc<dyn AnyCell>),
    /// Terminate this child instead of restarting it, and wait for its `Terminated` event.
    Stop(Arc<dyn AnyCell>),
    /// Start a new instance of this child after the delay, and wait for its `Restarted` event.
    Start(Arc<dyn AnyCell>, Duration),
    /// Do nothing until a child in the group restart reports its next event.
    Wait,
    /// The group restart is complete: all of its children have restarted.
    Done,
}

/// A terminated child that was removed from a group restart, if any. This may be the last reference
/// to the child, so it must be dropped after the parent's `children` lock is released.
pub(crate) type RemovedMember = Option<Arc<dyn AnyCell>>;

impl GroupRestart {
    /// Creates a group restart. `members` must be in start order.
    pub(crate) fn new(members: Vec<Arc<dyn AnyCell>>, delay: Duration) -> Self {
        let phase = Phase::Halting(members.len());
        Self {
            members,
            delay,
            phase,
        }
    }

    pub(crate) fn contains(&self, id: ActorId) -> bool {
        self.members.iter().any(|member| member.header().id == id)
    }

    /// Returns the children in this group restart that have stopped their instance, and cannot
    /// restart until all the others have stopped theirs.
    pub(crate) fn halted_members(&self) -> impl Iterator<Item = ActorId> {
        let halting = matches!(self.phase, Phase::Halting(_));
        let members = self.members.iter().filter(move |_| halting);
        let headers = members.map(|member| member.header());
        let halted = headers.filter(|header| header.stats.state() == ActorState::Restarting);
        halted.map(|header| header.id)
    }

    /// Returns whether the members are being started. Before that, a member's failure can be
    /// ignored, because the member is about to be halted anyway.
    pub(crate) fn is_starting(&self) -> bool {
        matches!(self.phase, Phase::Starting(_))
    }

    /// Starts the group restart over, after a member has failed during the starting phase.
    pub(crate) fn reset(&mut self, delay: Duration) {
        self.phase = Phase::Halting(self.members.len());
        self.delay = delay;
        // Revoke pending start commands, so that no member starts out of order.
        for member in &self.members {
            member.header().control.lock().take_command();
            member.header().clear_flags(flag::COMMAND);
        }
    }

    /// Records that member `id` has stopped its instance, or has terminated if `terminated` is set.
    pub(crate) fn on_halted(
        &mut self,
        id: ActorId,
        terminated: bool,
    ) -> (GroupRestartStep, RemovedMember) {
        let Some(index) = self
            .members
            .iter()
            .position(|member| member.header().id == id)
        else {
            return (GroupRestartStep::Wait, None);
        };
        let should_advance = match self.phase {
            Phase::Halting(from) if index + 1 == from => {
                self.phase = Phase::Halting(index);
                true
            }
            Phase::Starting(next) if terminated && index == next => true,
            _ => false,
        };
        let removed = terminated.then(|| self.remove_member(index));
        let step = if should_advance {
            self.next_step()
        } else {
            GroupRestartStep::Wait
        };
        (step, removed)
    }

    /// Records that member `id` has restarted.
    pub(crate) fn on_started(&mut self, id: ActorId) -> GroupRestartStep {
        match self.phase {
            Phase::Starting(next)
                if self
                    .members
                    .get(next)
                    .is_some_and(|member| member.header().id == id) =>
            {
                self.phase = Phase::Starting(next + 1);
                self.next_step()
            }
            _ => GroupRestartStep::Wait,
        }
    }

    /// Returns the supervisor's next action.
    pub(crate) fn next_step(&mut self) -> GroupRestartStep {
        match self.phase {
            Phase::Halting(0) => {
                self.phase = Phase::Starting(0);
                self.next_step()
            }
            Phase::Halting(from) => {
                let member = Arc::clone(&self.members[from - 1]);
                match member.header().spec.restart {
                    RestartType::Temporary => GroupRestartStep::Stop(member),
                    RestartType::Permanent | RestartType::Transient => {
                        GroupRestartStep::Halt(member)
                    }
                }
            }
            Phase::Starting(next) => match self.members.get(next) {
                // The backoff applies once per group, so only the first member waits.
                Some(member) => {
                    GroupRestartStep::Start(Arc::clone(member), std::mem::take(&mut self.delay))
                }
                None => GroupRestartStep::Done,
            },
        }
    }

    fn remove_member(&mut self, index: usize) -> Arc<dyn AnyCell> {
        let member = self.members.remove(index);
        let (Phase::Halting(cursor) | Phase::Starting(cursor)) = &mut self.phase;
        if index < *cursor {
            *cursor -= 1;
        }
        member
    }
}

impl GroupRestartStep {
    /// Sends this step's halt, stop or start request to the child, if there is one. Returns whether
    /// the group restart is complete.
    pub(crate) fn execute(self) -> bool {
        match self {
            Self::Wait => false,
            Self::Done => true,
            Self::Stop(member) => {
                member.stop();
                false
            }
            Self::Halt(member) => {
                start_grace_period(&member, StopStage::Halting, flag::HALT);
                member.wake();
                false
            }
            Self::Start(member, delay) => {
                send_command(&*member, Command::Start { delay });
                false
            }
        }
    }
}

/// Sends a supervisor's command to `child` and wakes it.
pub(crate) fn send_command(child: &dyn AnyCell, command: Command) {
    let header = child.header();
    header.control.lock().set_command(command);
    header.set_flags(flag::COMMAND);
    child.wake();
}
