//! Restarting several children together: ended in reverse order, started again in order.

use std::sync::Arc;
use std::time::Duration;

use super::cell::AnyCell;
use super::command::Command;
use super::header::flag;
use super::stats::ActorState;
use super::termination::{StopStage, start_grace_period};
use crate::id::ActorId;
use crate::supervision::RestartType;

/// A restart of several children on its way.
pub(crate) struct GroupRestart {
    members: Vec<Arc<dyn AnyCell>>,
    delay: Duration,
    phase: Phase,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// Members from this one on have ended their instances.
    Halting(usize),
    /// Members before this one have started again.
    Starting(usize),
}

/// What the actor who supervises is to do next, outside any lock.
pub(crate) enum GroupRestartStep {
    /// End this one's instance, and wait to hear of it.
    Halt(Arc<dyn AnyCell>),
    /// End this one for good, and wait to hear of it.
    Stop(Arc<dyn AnyCell>),
    /// Start this one, and wait to hear of it.
    Start(Arc<dyn AnyCell>, Duration),
    /// Wait.
    Wait,
    /// All are up again.
    Done,
}

/// A member that is none any more; dropped after the family's lock, as it may be the last
/// reference to its cell.
pub(crate) type RemovedMember = Option<Arc<dyn AnyCell>>;

impl GroupRestart {
    /// `members` in the order in which they were started.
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

    /// The members that have no instance, and get none before all others have ended theirs.
    pub(crate) fn halted_members(&self) -> impl Iterator<Item = ActorId> {
        let halting = matches!(self.phase, Phase::Halting(_));
        let members = self.members.iter().filter(move |_| halting);
        let headers = members.map(|member| member.header());
        let halted = headers.filter(|header| header.stats.state() == ActorState::Restarting);
        halted.map(|header| header.id)
    }

    /// Whether a failure of a member is news, or it is about to be halted anyway.
    pub(crate) fn is_starting(&self) -> bool {
        matches!(self.phase, Phase::Starting(_))
    }

    /// Begins anew: a member failed while it was started.
    pub(crate) fn reset(&mut self, delay: Duration) {
        self.phase = Phase::Halting(self.members.len());
        self.delay = delay;
        // One that has not begun to start yet must not start out of turn.
        for member in &self.members {
            member.header().control.lock().take_command();
            member.header().clear_flags(flag::COMMAND);
        }
    }

    /// A member has ended its instance, or has ended for good.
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

    /// A member has started again.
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

    /// What is to be done now.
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
                // The backoff is for the group: the first waits, the others follow.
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
    /// Tells the member what it is to do; true when the group is done.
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

/// Gives a child its supervisor's decision.
pub(crate) fn send_command(child: &dyn AnyCell, command: Command) {
    let header = child.header();
    header.control.lock().set_command(command);
    header.set_flags(flag::COMMAND);
    child.wake();
}
