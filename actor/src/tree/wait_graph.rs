//! Detects deadlocks in group restarts, where a stopping actor waits for a reply from an actor that
//! cannot restart until the first has stopped.

use std::sync::Arc;

use super::cell::AnyCell;
use super::cell_header::flag;
use super::stats::ActorState;
use crate::id::ActorId;

/// The maximum number of actors to visit in the wait-for graph. A deadlock that involves more is
/// resolved when the grace period expires.
const MAX_VISITED_ACTORS: usize = 64;

/// Returns whether this stopping actor's handler is waiting, directly or transitively, for an actor
/// that is halted in the same group restart. The reply cannot arrive before this actor has stopped,
/// so waiting for the grace period would be pointless.
pub(crate) fn is_deadlocked(cell: &dyn AnyCell) -> bool {
    let header = cell.header();
    if !header.has_flag(flag::HALT | flag::STOP) {
        return false;
    }

    let halted = halted_group_members(cell);
    if halted.is_empty() {
        return false;
    }

    let mut queue = cell.wait_targets();
    let mut starting = starting_children(cell);
    while let Some(child) = starting.pop() {
        queue.extend(child.wait_targets());
        starting.extend(starting_children(&*child));
    }

    for index in 0..MAX_VISITED_ACTORS {
        let Some(target) = queue.get(index).map(|wait| &wait.actor) else {
            break;
        };

        let same_system = Arc::ptr_eq(target.environment(), &header.environment);
        if same_system && halted.contains(&target.owner_id()) {
            return true;
        }

        let targets = target.wait_targets();
        queue.extend(targets);
    }

    false
}

/// Returns the children that the `started` hook of `cell` may be waiting for. A spawn records no
/// wait target, because that would slow down every spawn.
fn starting_children(cell: &dyn AnyCell) -> Vec<Arc<dyn AnyCell>> {
    let is_starting = |cell: &dyn AnyCell| cell.header().stats.state() == ActorState::Starting;
    if !is_starting(cell) {
        return Vec::new();
    }

    let mut children = cell
        .header()
        .with_children(|children| children.in_start_order())
        .unwrap_or_default();
    children.retain(|child| is_starting(&**child));
    children
}

/// Returns the halted members of every group restart that includes this actor or an ancestor.
fn halted_group_members(cell: &dyn AnyCell) -> Vec<ActorId> {
    let mut halted = Vec::new();
    let mut header = cell.header();
    while let Some(parent) = &header.parent {
        parent.header().with_children(|children| {
            if let Some(group) = &children.group_restart
                && group.contains(header.id)
            {
                halted.extend(group.halted_members());
            }
        });
        header = parent.header();
    }

    halted
}

/// Wakes the ancestors that are halting, so that they repeat the deadlock check now that `cell` has
/// started waiting for another actor.
pub(crate) fn wake_halting_ancestors(cell: &dyn AnyCell) {
    let mut header = cell.header();
    while let Some(parent) = &header.parent {
        if parent.header().has_flag(flag::HALT) {
            parent.wake();
        }
        header = parent.header();
    }
}
