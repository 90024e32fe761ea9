//! Group restarts, which halt several children in reverse order and then start them in order.
//!
//! # Design
//!
//! A failure during a group restart adds the children that it affects to that restart. It cannot
//! wait for the restart to complete, because a member's `started` hook may need the failed child.
//!
//! The supervisor has one request outstanding at a time, and never asks a halted member to halt
//! again. Each `Halted` event therefore answers the current request. The workers of a pool do not
//! depend on each other, so they are all asked to halt at once, outside that sequence.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::cell::AnyCell;
use super::cell_header::flag;
use super::command::Command;
use super::stats::ActorState;
use super::termination::{StopStage, start_grace_period};
use crate::id::ActorId;
use crate::refs::Branch;
use crate::supervision::RestartType;

/// The state machine of a group restart that is in progress. Its maps are in start order, because
/// IDs increase with each spawn.
#[derive(Default)]
pub(crate) struct GroupRestart {
    /// The members that have yet to stop their instance.
    to_halt: BTreeMap<ActorId, Arc<dyn AnyCell>>,
    /// The members that have stopped their instance, and have yet to start a new one.
    to_start: BTreeMap<ActorId, Arc<dyn AnyCell>>,
    /// Every child that has been a member, including those that have restarted or terminated.
    affected: BTreeMap<ActorId, RestartType>,
    request: Option<Request>,
    delay: Duration,
    halts_concurrently: bool,
    /// Whether the members stay halted, because their supervisor is restarting too.
    is_held: bool,
}

/// A request that a member has not answered yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Halt(ActorId),
    Start(ActorId),
}

/// The supervisor's next action in a group restart. It must be executed without holding a lock.
pub(crate) enum GroupRestartStep {
    /// Stop this child's instance so that it can restart, and wait for its `Halted` event.
    Halt(Arc<dyn AnyCell>),
    /// Terminate this child instead of restarting it, and wait for its `Terminated` event.
    Stop(Arc<dyn AnyCell>),
    /// Halt or terminate each of these children, and wait for all their events.
    HaltAll(Vec<Arc<dyn AnyCell>>),
    /// Start a new instance of this child after the delay, and wait for its `Restarted` event.
    Start(Arc<dyn AnyCell>, Duration),
    /// Wake this halting child, so that it checks whether it is waiting for a child that failed.
    Wake(Arc<dyn AnyCell>),
    /// Do nothing until a child in the group restart reports its next event.
    Wait,
    /// The group restart is complete: all of its children have restarted.
    Done,
}

/// A child that has left a group restart, if any. This may be the last reference to the child, so
/// it must be dropped after the parent's `children` lock is released.
pub(crate) type RemovedMember = Option<Arc<dyn AnyCell>>;

impl GroupRestart {
    pub(crate) fn new(halts_concurrently: bool) -> Self {
        Self {
            halts_concurrently,
            ..Self::default()
        }
    }

    /// Adds the children that a failure affects. `delay` is the backoff for that failure.
    pub(crate) fn add(
        &mut self,
        members: &[Arc<dyn AnyCell>],
        delay: Duration,
    ) -> GroupRestartStep {
        self.delay = self.delay.max(delay);

        let mut superseded = None;
        let mut added = Vec::new();
        for member in members {
            let id = member.header().id;
            self.affected.insert(id, member.header().restart);

            if self.request == Some(Request::Start(id)) {
                self.to_start.remove(&id);
                superseded = Some(Arc::clone(member));
            }

            if !self.contains(id) {
                self.to_halt.insert(id, Arc::clone(member));
                added.push(Arc::clone(member));
            }
        }

        if self.halts_concurrently && !added.is_empty() {
            if superseded.is_some() {
                self.request = None;
            }

            // `members` has no order, and a seeded run must be reproducible.
            added.sort_unstable_by_key(|member| member.header().id);
            return GroupRestartStep::HaltAll(added);
        }

        match superseded {
            // It is the most recent one to start, so it is the first to stop.
            Some(member) => self.halt(member),
            None => self.on_failed(),
        }
    }

    /// Keeps the members from starting until [`release`](Self::release) is called.
    pub(crate) fn hold(&mut self) {
        self.is_held = true;
    }

    pub(crate) fn release(&mut self) -> GroupRestartStep {
        self.is_held = false;
        self.next_step()
    }

    /// Returns whether a member has yet to stop its instance.
    pub(crate) fn is_halting(&self) -> bool {
        !self.to_halt.is_empty()
    }

    /// Tells the members that no command will follow, because the supervisor is stopping them.
    pub(crate) fn cancel(&self) {
        for member in self.to_halt.values().chain(self.to_start.values()) {
            deny_restart(&**member);
        }
    }

    pub(crate) fn contains(&self, id: ActorId) -> bool {
        self.will_halt(id) || self.to_start.contains_key(&id)
    }

    /// Returns whether this restart is going to stop the current instance of the child `id`.
    pub(crate) fn will_halt(&self, id: ActorId) -> bool {
        self.to_halt.contains_key(&id)
    }

    /// Returns whether this restart terminates the actors at `branch`: the descendants of a member,
    /// or a temporary member itself.
    pub(crate) fn terminates(&self, branch: Branch) -> bool {
        self.affected
            .get(&branch.child)
            .is_some_and(|restart| branch.is_descendant || *restart == RestartType::Temporary)
    }

    /// Returns the members that have failed or stopped their instance, and cannot restart until all
    /// the others have stopped theirs.
    pub(crate) fn halted_members(&self) -> impl Iterator<Item = ActorId> {
        let is_halting = matches!(self.request, Some(Request::Halt(_)));
        self.to_halt
            .values()
            .chain(self.to_start.values())
            .filter(move |_| is_halting)
            .map(|member| member.header())
            .filter(|header| header.stats.state() == ActorState::Restarting)
            .map(|header| header.id)
    }

    /// Returns the next action after a member that has yet to halt has failed.
    pub(crate) fn on_failed(&mut self) -> GroupRestartStep {
        match self.request {
            Some(Request::Halt(id)) => GroupRestartStep::Wake(Arc::clone(&self.to_halt[&id])),
            Some(Request::Start(_)) | None => self.next_step(),
        }
    }

    /// Records that the child `id` has stopped its instance.
    pub(crate) fn on_halted(&mut self, id: ActorId) -> GroupRestartStep {
        let is_expected = self.halts_concurrently || self.complete(Request::Halt(id));
        if is_expected && let Some(member) = self.to_halt.remove(&id) {
            self.to_start.insert(id, member);
        }

        self.next_step()
    }

    /// Records that the child `id` has restarted.
    pub(crate) fn on_started(&mut self, id: ActorId) -> (GroupRestartStep, RemovedMember) {
        let is_expected = self.complete(Request::Start(id));
        let removed = if is_expected {
            self.to_start.remove(&id)
        } else {
            None
        };
        (self.next_step(), removed)
    }

    /// Records that the child `id` has terminated.
    pub(crate) fn on_terminated(&mut self, id: ActorId) -> (GroupRestartStep, RemovedMember) {
        self.complete(Request::Halt(id));
        self.complete(Request::Start(id));

        let removed = self
            .to_halt
            .remove(&id)
            .or_else(|| self.to_start.remove(&id));
        (self.next_step(), removed)
    }

    /// Marks `request` as answered. Returns `false` if it is not the outstanding one.
    fn complete(&mut self, request: Request) -> bool {
        self.request
            .take_if(|current| *current == request)
            .is_some()
    }

    fn next_step(&mut self) -> GroupRestartStep {
        let awaits_concurrent_halts = self.halts_concurrently && !self.to_halt.is_empty();
        if self.request.is_some() || awaits_concurrent_halts {
            return GroupRestartStep::Wait;
        }

        if let Some((_, member)) = self.to_halt.last_key_value() {
            return self.halt(Arc::clone(member));
        }

        if self.is_held {
            return GroupRestartStep::Wait;
        }

        let Some((id, member)) = self.to_start.first_key_value() else {
            return GroupRestartStep::Done;
        };

        self.request = Some(Request::Start(*id));

        // The backoff applies once per group, so only the first member waits.
        GroupRestartStep::Start(Arc::clone(member), std::mem::take(&mut self.delay))
    }

    fn halt(&mut self, member: Arc<dyn AnyCell>) -> GroupRestartStep {
        self.request = Some(Request::Halt(member.header().id));
        GroupRestartStep::halt(member)
    }
}

impl GroupRestartStep {
    fn halt(member: Arc<dyn AnyCell>) -> Self {
        match member.header().restart {
            RestartType::Temporary => Self::Stop(member),
            RestartType::Permanent | RestartType::Transient => Self::Halt(member),
        }
    }

    /// Sends this step's halt, stop or start request to the child, if there is one. Returns whether
    /// the group restart is complete.
    pub(crate) fn execute(self) -> bool {
        match self {
            Self::Wait => false,
            Self::Done => true,
            Self::Stop(member) => {
                // If it has failed, it is waiting for a decision that this replaces.
                deny_restart(&*member);
                member.stop();
                false
            }
            Self::Halt(member) => {
                // A member whose failure was escalated gets a new instance after all.
                member.header().clear_flags(flag::NO_RESTART);
                start_grace_period(&member, StopStage::Halting, flag::HALT);
                member.wake();
                false
            }
            Self::HaltAll(members) => {
                for member in members {
                    Self::halt(member).execute();
                }
                false
            }
            Self::Wake(member) => {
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

/// Returns whether the group restart that `member` is part of terminates the actors at `branch`,
/// which is relative to the parent of `member`.
pub(crate) fn group_restart_terminates(member: &dyn AnyCell, branch: Branch) -> bool {
    let Some(parent) = &member.header().parent else {
        return false;
    };

    let terminates = parent.header().with_children(|children| {
        children
            .group_restart
            .as_ref()
            .is_some_and(|group| group.terminates(branch))
    });
    terminates.unwrap_or(false)
}

/// Tells `child` to terminate when it is asked to stop, even if it has messages left.
pub(crate) fn deny_restart(child: &dyn AnyCell) {
    child.header().set_flags(flag::NO_RESTART);
    child.wake();
}

/// Sends a supervisor's command to `child` and wakes it.
pub(crate) fn send_command(child: &dyn AnyCell, command: Command) {
    let header = child.header();
    header.links().control.lock().set_command(command);
    header.set_flags(flag::COMMAND);
    child.wake();
}
