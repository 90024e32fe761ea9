//! Whether an actor that is to end waits for one that starts again only after that end.

use std::sync::Arc;

use super::cell::AnyCell;
use super::header::flag;
use crate::id::ActorId;
use crate::refs::AnyActor;

/// Through how many actors that wait for each other it looks; whoever waits further off has its
/// grace.
const MAX_VISITED_ACTORS: usize = 64;

/// Whether the grace of this actor would only pass: its handler waits for an answer that can't come
/// before it has ended, since who could give it is halted for the same group.
pub(crate) fn is_deadlocked(cell: &dyn AnyCell) -> bool {
    let header = cell.header();
    if !header.has_flag(flag::HALT | flag::STOP) {
        return false;
    }
    let halted = halted_group_members(cell);
    if halted.is_empty() {
        return false;
    }
    let mut queue: Vec<Arc<dyn AnyActor>> = header.wait_targets.lock().as_slice().to_vec();
    for index in 0..MAX_VISITED_ACTORS {
        let Some(target) = queue.get(index) else {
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

/// Who has no instance and waits for the end of a group of which this actor, or one above it, is a
/// member.
fn halted_group_members(cell: &dyn AnyCell) -> Vec<ActorId> {
    let mut halted = Vec::new();
    let mut header = cell.header();
    while let Some(parent) = &header.parent {
        if let Some(children) = &*parent.header().children.lock()
            && let Some(group) = &children.group_restart
            && group.contains(header.id)
        {
            halted.extend(group.halted_members());
        }
        header = parent.header();
    }
    halted
}

/// Lets those above look again, who may wait for one that has just begun to wait.
pub(crate) fn wake_halting_ancestors(cell: &dyn AnyCell) {
    let mut header = cell.header();
    while let Some(parent) = &header.parent {
        if parent.header().has_flag(flag::HALT) {
            parent.wake();
        }
        header = parent.header();
    }
}
