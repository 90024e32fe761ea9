//! From asking to forcing: stop, after its grace kill, after that one's grace give up.

use std::sync::{Arc, Weak};

use super::cell::AnyCell;
use super::finish::finalize;
use super::header::{ControlChannel, flag};
use crate::signal::StopReason;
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
