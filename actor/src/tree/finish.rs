//! The end of an actor: once, from its own task or from outside when that task is stuck.

use std::sync::atomic::{AtomicU64, Ordering};

use super::cell::AnyCell;
use super::command::{ChildEvent, ChildEventKind};
use super::header::{CellHeader, Watchers, flag};
use super::termination;
use crate::failure::suppress_panic;
use crate::signal::{StopReason, Terminated};

/// Ends an actor for good; true for the one call that did.
///
/// What is queued becomes dead letters and its asks end `Stopped`; the name is free, then watchers
/// and parent are told. Of an actor that is given up, what its task has taken or stashed is counted
/// too; to drop it and to tell its asks is left to that task, and so is the message in hand.
pub(crate) fn finalize(cell: &dyn AnyCell, reason: &StopReason) -> bool {
    let header = cell.header();
    let abandoned = matches!(reason, StopReason::Abandoned);
    {
        // Its lock first: who finds the actor ended and then looks for it there finds it.
        let mut abandoned_list = abandoned.then(|| header.environment.abandoned.lock());
        if header.set_flags(flag::FINALIZING) != 0 {
            return false;
        }
        if let Some(abandoned_list) = &mut abandoned_list {
            abandoned_list.push((header.id, header.path()));
        }
    }
    cell.close_mailbox();
    cell.drain_mailbox();
    if abandoned {
        cell.record_abandoned_messages();
    }
    detach_from_parent(header, reason.clone());
    // Only now, so that who learns of the end can start another one of that name.
    let terminated = Watchers::Terminated(reason.clone());
    let watchers = std::mem::replace(&mut *header.watchers.lock(), terminated);
    termination::cancel_grace_timer(cell);
    // Notices that came before others could see the end.
    cell.drain_mailbox();
    if let Watchers::Alive(Some(watchers)) = watchers {
        let path = header.path();
        for callback in watchers.into_values() {
            let (path, reason) = (path.clone(), reason.clone());
            let id = header.id;
            // It may drop a message for a watcher that has ended, too.
            suppress_panic(|| callback(Terminated { id, path, reason }));
        }
    }
    let wait_targets = std::mem::take(&mut *header.wait_targets.lock());
    drop(wait_targets);
    if let Some(parent) = &header.parent {
        parent.wake();
    }
    true
}

/// Adds the actor's counts to those of all that have ended.
fn add_to_totals(header: &CellHeader) {
    let (totals, stats) = (&header.environment.totals, &header.stats);
    let add = |total: &AtomicU64, count: u64| total.fetch_add(count, Ordering::Release);
    add(&totals.handled, stats.handled.load(Ordering::Relaxed));
    add(&totals.failed, stats.failed.load(Ordering::Relaxed).into());
    add(
        &totals.restarts,
        stats.restarts.load(Ordering::Relaxed).into(),
    );
}

/// Posts an event to the control lane of the parent.
pub(crate) fn notify_parent(header: &CellHeader, kind: ChildEventKind) {
    let Some(parent) = &header.parent else { return };
    push_child_event(header, &**parent, kind);
    parent.wake();
}

fn push_child_event(header: &CellHeader, parent: &dyn AnyCell, kind: ChildEventKind) {
    let event = ChildEvent {
        child: header.id,
        name: header.name.clone(),
        kind,
    };
    parent.header().control.lock().push_event(event);
    parent.header().set_flags(flag::CHILD_EVENTS);
}

/// Takes the actor out of its parent's children, adds its counts to those of the ended and posts
/// its end in one step: a parent that finds the child gone also finds the event, and who reads the
/// totals first and looks at the tree second counts nobody twice.
fn detach_from_parent(header: &CellHeader, reason: StopReason) {
    let Some(parent) = &header.parent else {
        add_to_totals(header);
        return;
    };
    let child = {
        let mut children = parent.header().children.lock();
        let child = children
            .as_mut()
            .and_then(|children| children.remove(&header.name, header.id));
        add_to_totals(header);
        push_child_event(header, &**parent, ChildEventKind::Terminated(reason));
        child
    };
    // Dropped after the lock, as it may be the last reference to the cell.
    drop(child);
}
