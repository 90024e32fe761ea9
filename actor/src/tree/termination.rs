//! From asking to forcing: stop, after its grace kill, after that one's grace give up.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use super::cell::AnyCell;
use super::command::{ChildEvent, ChildEventKind};
use super::header::{CellHeader, ControlChannel, Watchers, flag};
use crate::failure::suppress_panic;
use crate::signal::{StopReason, Terminated};
use crate::sync::MutexGuard;
use crate::time::{TimerCallback, instant_after};

/// How far it has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopStage {
    /// Asked to end after what is queued; then it is killed.
    Stopping,
    /// Asked to end its instance for a sibling's sake; then its handler is dropped.
    Halting,
    /// Told to end at its next await; then it is abandoned.
    Killing,
}

/// The alarm that takes the next step.
struct GraceTimer {
    cell: Weak<dyn AnyCell>,
    stage: StopStage,
    /// Whether this is still the ladder that the actor stands on.
    seq: u32,
}

/// Gives the actor its grace for this rung, and raises the flag that tells it; replaces the ladder
/// it may stand on. An actor that has ended stands on none.
pub(crate) fn start_grace_period(cell: &Arc<dyn AnyCell>, stage: StopStage, flag: u16) {
    let control = cell.header().control.lock();
    enter_stage(cell, control, stage, flag);
    if cell.header().stop_reason().is_some() {
        cancel_grace_timer(&**cell);
    }
}

/// Flag and ladder change together, so that an actor that sees the one can leave the other.
fn enter_stage(
    cell: &Arc<dyn AnyCell>,
    mut control: MutexGuard<'_, ControlChannel>,
    stage: StopStage,
    flag: u16,
) {
    let header = cell.header();
    let grace = match stage {
        StopStage::Stopping | StopStage::Halting => header.spec.stop_grace,
        StopStage::Killing => header.environment.kill_grace,
    };
    let seq = control.next_timer_seq();
    let timer = Arc::new(GraceTimer {
        cell: Arc::downgrade(cell),
        stage,
        seq,
    });
    let driver = &header.environment.timer_driver;
    let id = driver.schedule(instant_after(grace), timer);
    let previous = control.replace_grace_timer(id, seq);
    header.set_flags(flag);
    drop(control);
    if let Some(id) = previous {
        driver.cancel(id);
    }
}

/// Takes the ladder away: the actor came down by itself.
pub(crate) fn cancel_grace_timer(cell: &dyn AnyCell) {
    let header = cell.header();
    let timer = header.control.lock().take_grace_timer();
    if let Some(id) = timer {
        header.environment.timer_driver.cancel(id);
    }
}

impl TimerCallback for GraceTimer {
    fn fire(self: Arc<Self>) {
        let Some(cell) = self.cell.upgrade() else {
            return;
        };
        let header = cell.header();
        let control = header.control.lock();
        if !control.is_current_grace_timer(self.seq) {
            return;
        }
        match self.stage {
            StopStage::Stopping => enter_stage(&cell, control, StopStage::Killing, flag::KILL),
            StopStage::Halting => enter_stage(&cell, control, StopStage::Killing, flag::FORCE_HALT),
            StopStage::Killing => {
                drop(control);
                return spawn_abandon(&cell);
            }
        }
        cell.wake();
    }
}

/// Ends an actor whose task is stuck, on a thread of its own: its messages are dropped, which is
/// the user's code and may take long, and all alarms wait for the one that rings.
fn spawn_abandon(cell: &Arc<dyn AnyCell>) {
    let stuck = Arc::clone(cell);
    match cell.header().environment.runtime() {
        Some(runtime) => drop(runtime.spawn_blocking(move || abandon(&*stuck))),
        None => abandon(&*stuck),
    }
}

/// Ends an actor whose task is stuck, and its children with it.
fn abandon(cell: &dyn AnyCell) {
    let header = cell.header();
    let children = header
        .children
        .lock()
        .as_ref()
        .map(|children| children.in_start_order());
    // If its task ever goes on, it is to end, also where it was only to restart for a sibling.
    header.set_flags(flag::KILL);
    if !finalize(cell, &StopReason::Abandoned) {
        return;
    }
    tracing::error!(actor = %header.path(), "abandoned: its handler does not yield");
    let children = children.into_iter().flatten().rev();
    children.for_each(|child| child.kill());
}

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
    cancel_grace_timer(cell);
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
