//! Actor termination. A hook that outlasts its grace period is interrupted, and an actor that does
//! not respond to that, or to a kill, is abandoned when the kill grace period expires.
//!
//! # Design
//!
//! An actor's name is freed before its termination becomes visible, because code that waits for the
//! termination often spawns a replacement under the same name.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use greenroom_resilience::logging;

use super::cell::AnyCell;
use super::cell_header::{CellHeader, ControlChannel, Watchers, flag};
use super::command::{ChildEvent, ChildEventKind};
use crate::failure::suppress_panic;
use crate::signal::{StopReason, Terminated};
use crate::sync::MutexGuard;
use crate::time::{TimerCallback, instant_after};

/// The stage of termination, which determines what happens when the grace period expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopStage {
    /// The instance has been asked to stop, as in a group restart. When the grace period expires,
    /// its running hook is canceled.
    Halting,
    /// The actor has been killed and must stop at its next await point. When the grace period
    /// expires, it is abandoned.
    Killing,
}

/// The timer that escalates to the next stage when a grace period expires.
struct GraceTimer {
    cell: Weak<dyn AnyCell>,
    stage: StopStage,
    /// The sequence number, used to detect that this timer has been replaced or canceled.
    seq: u32,
}

/// Starts the grace period for the termination `stage`, replacing any active one, and sets the
/// control flag `flag` that asks the actor to stop. Leaves no timer behind if the actor has already
/// terminated.
pub(crate) fn start_grace_period(cell: &Arc<dyn AnyCell>, stage: StopStage, flag: u32) {
    let control = cell.header().links().control.lock();
    enter_stage(cell, control, stage, flag);
    if cell.header().stop_reason().is_some() {
        cancel_grace_timer(&**cell);
    }
}

/// Starts the grace period timer for `stage` and sets the control flag `flag`. Both happen under
/// one lock, so that an actor that sees the flag can always cancel the timer.
fn enter_stage(
    cell: &Arc<dyn AnyCell>,
    mut control: MutexGuard<'_, ControlChannel>,
    stage: StopStage,
    flag: u32,
) {
    let header = cell.header();
    let grace = match stage {
        StopStage::Halting => header.stop_grace(),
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

/// Cancels the grace period timer, because the actor has responded in time.
pub(crate) fn cancel_grace_timer(cell: &dyn AnyCell) {
    let header = cell.header();
    let timer = header.links().control.lock().take_grace_timer();
    if let Some(id) = timer {
        header.environment.timer_driver.cancel(id);
    }
}

fn cancel_all_timers(header: &CellHeader) {
    let mut control = header.links().control.lock();
    let timers = [
        control.take_grace_timer(),
        control.stop_timer.take().map(|timer| timer.id),
    ];
    drop(control);

    for id in timers.into_iter().flatten() {
        header.environment.timer_driver.cancel(id);
    }
}

impl TimerCallback for GraceTimer {
    fn fire(self: Arc<Self>) {
        let Some(cell) = self.cell.upgrade() else {
            return;
        };

        let header = cell.header();
        let control = header.links().control.lock();
        if !control.is_current_grace_timer(self.seq) {
            return;
        }

        match self.stage {
            StopStage::Halting => interrupt(&cell, control),
            StopStage::Killing => {
                drop(control);
                spawn_abandon(&cell);
            }
        }
    }
}

/// Cancels the actor's running hook at its next await point, because its grace period has expired.
pub(super) fn interrupt(cell: &Arc<dyn AnyCell>, control: MutexGuard<'_, ControlChannel>) {
    enter_stage(cell, control, StopStage::Killing, flag::FORCE_HALT);

    let header = cell.header();
    logging::warn!(
        actor = %header.path(), grace = ?header.stop_grace(),
        "actor did not stop within its stop grace period, and is interrupted"
    );
    cell.wake();
}

/// Abandons a stuck actor on a blocking thread. Dropping its messages runs user code that may be
/// slow, and would delay all other timers if it ran on the timer driver.
fn spawn_abandon(cell: &Arc<dyn AnyCell>) {
    let stuck = Arc::clone(cell);
    match cell.header().environment.runtime() {
        Some(runtime) => drop(runtime.spawn_blocking(move || abandon(&*stuck))),
        None => abandon(&*stuck),
    }
}

/// Terminates an actor whose task is stuck, and kills its children.
fn abandon(cell: &dyn AnyCell) {
    let header = cell.header();
    let children = header.with_children(|children| children.in_start_order());

    // If the task ever resumes it must terminate, even if it was only being halted for a restart.
    header.set_flags(flag::KILL);
    let is_first = finalize(cell, &StopReason::Abandoned);
    if !is_first {
        return;
    }

    logging::error!(
        actor = %header.path(),
        "actor abandoned: its handler does not yield within the kill grace period"
    );

    for child in children.into_iter().flatten().rev() {
        child.kill();
    }
}

/// Marks the actor as terminated. Returns `false`, and does nothing, on all but the first call.
///
/// Queued messages become dead letters, and their asks return `Stopped`. The actor's name is freed
/// before its watchers and parent are notified. For an abandoned actor, the messages that its task
/// has dequeued or stashed are counted too, but that task remains responsible for dropping them,
/// failing their asks and dealing with the current message.
pub(crate) fn finalize(cell: &dyn AnyCell, reason: &StopReason) -> bool {
    let header = cell.header();
    let abandoned = matches!(reason, StopReason::Abandoned);
    {
        // Lock the list first, so that a thread that sees `FINALIZING` also finds the list entry.
        let mut abandoned_list = abandoned.then(|| header.environment.abandoned.lock());
        let was_finalizing = header.set_flags(flag::FINALIZING) != 0;
        if was_finalizing {
            return false;
        }

        if let Some(abandoned_list) = &mut abandoned_list {
            abandoned_list.push((header.id, header.path()));
        }
    }

    if !cell.is_drained() {
        cell.close_mailbox();
        cell.drain_mailbox();
    }

    if abandoned {
        cell.record_abandoned_messages();
    }

    let has_event = detach_from_parent(header, reason.clone());

    // Publish the termination only after detaching, so that a watcher can reuse the name at once.
    let terminated = Watchers::Terminated(reason.clone());
    let watchers = std::mem::replace(&mut *header.links().watchers.lock(), terminated);
    cancel_all_timers(header);

    // Drain the signals that were queued before the termination became visible.
    if !cell.is_drained() {
        cell.drain_mailbox();
    }

    notify_watchers(header, watchers, reason);

    let wait_targets = std::mem::take(&mut *header.links().wait_targets.lock());
    drop(wait_targets);

    if has_event && let Some(parent) = &header.parent {
        parent.wake();
    }

    if let Some(parent) = &header.parent {
        stop_if_unreachable(parent);
    }

    true
}

fn notify_watchers(header: &CellHeader, watchers: Watchers, reason: &StopReason) {
    let Watchers::Alive { callbacks, waiter } = watchers else {
        return;
    };

    // It began to wait before the other tasks did, so it is woken before them.
    if let Some(waiter) = waiter {
        suppress_panic(|| waiter.wake());
    }

    if let Some(callbacks) = callbacks {
        let path = header.path();
        for callback in callbacks.into_values() {
            let path = path.clone();
            let reason = reason.clone();
            let id = header.id;
            // If the watcher has terminated too, the callback drops its message, which may panic.
            suppress_panic(|| callback(Terminated { id, path, reason }));
        }
    }
}

/// Stops `cell` if it is the root of a system that has neither a handle nor an actor. Nothing can
/// spawn an actor there any more, and its task and timer thread would otherwise stay forever.
pub(crate) fn stop_if_unreachable(cell: &Arc<dyn AnyCell>) {
    let header = cell.header();
    let has_handles = || header.environment.handles.load(Ordering::SeqCst) > 0;
    if header.parent.is_some() || has_handles() || header.has_children() {
        return;
    }

    // The last actor may have created a handle just before it terminated.
    if !has_handles() {
        Arc::clone(cell).stop();
    }
}

/// Adds the actor's counters to the system's totals for terminated actors.
fn add_to_totals(header: &CellHeader) {
    let totals = &header.environment.totals;
    let stats = &header.stats;
    let handled = stats.handled.load(Ordering::Relaxed);
    let failed = stats.failed.load(Ordering::Relaxed);
    let restarts = stats.restarts.load(Ordering::Relaxed);

    totals.handled.fetch_add(handled, Ordering::Release);
    if failed > 0 || restarts > 0 {
        totals.failed.fetch_add(failed.into(), Ordering::Release);
        totals
            .restarts
            .fetch_add(restarts.into(), Ordering::Release);
    }
}

/// Sends an event to the parent's control channel and wakes the parent.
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
    parent.header().links().control.lock().push_event(event);
    parent.header().set_flags(flag::CHILD_EVENTS);
}

/// Removes the actor from its parent, adds its counters to the totals and sends its `Terminated`
/// event, all under one lock. A parent that finds the child gone thus also finds the event, and a
/// reader of the totals that then walks the tree never counts an actor twice.
///
/// Returns whether it sent the event. A parent without a `signal` hook needs one only while it
/// waits for its children.
fn detach_from_parent(header: &CellHeader, reason: StopReason) -> bool {
    let Some(parent) = &header.parent else {
        add_to_totals(header);
        return false;
    };

    let (child, has_event) = {
        let mut children = parent.header().links().children.lock();
        let child = children
            .as_mut()
            .and_then(|children| children.remove(&header.name, header.id));
        add_to_totals(header);

        let has_hook = parent.header().hooks.has_signal;
        let has_group_restart = children
            .as_ref()
            .is_some_and(|children| children.group_restart.is_some());
        let has_event = has_hook || parent.header().has_flag(flag::CLOSING) || has_group_restart;
        if has_event {
            push_child_event(header, &**parent, ChildEventKind::Terminated(reason));
        }

        (child, has_event)
    };

    // Dropped outside the lock, because it may be the last reference to the cell.
    drop(child);
    has_event
}
