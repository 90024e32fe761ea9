//! The grace period of a graceful stop, in which an actor finishes the work that it has accepted.
//!
//! # Design
//!
//! At the end of the period, an actor that is merely slow becomes *overdue*. It finishes its
//! current handler, drops the rest of its work, and still runs its hooks. Only a handler that has
//! run for a whole period is interrupted.
//!
//! The period spans restarts. It is paused while the `stopping` hook runs and while the children
//! stop, because those have time of their own.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use super::cell::AnyCell;
use super::cell_header::{ControlChannel, flag};
use super::stats::ActorState;
use super::termination::interrupt;
use crate::time::{TimerCallback, TimerId, instant_after};

/// Keeps the timer from firing in a loop if the grace period is zero.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// The timer of an actor that is stopping.
#[derive(Clone, Copy)]
pub(super) struct StopTimer {
    pub(super) id: TimerId,
    /// The sequence number, which distinguishes the timer from those that it replaced.
    seq: u32,
    period: Period,
}

/// What is left of the grace period.
#[derive(Clone, Copy)]
enum Period {
    Running { until: Instant },
    Paused { remaining: Duration },
}

/// What an actor was doing when its timer was set.
struct Observation {
    cell: Weak<dyn AnyCell>,
    seq: u32,
    handled: u64,
    had_work: bool,
}

/// Asks the actor to stop, and starts its grace period. Does nothing if it is stopping already.
pub(super) fn start(cell: &Arc<dyn AnyCell>) {
    let header = cell.header();
    let had_work = has_work(&**cell);

    // The flag is set under the lock, so that an actor that sees it also finds the timer.
    let mut control = header.links().control.lock();
    if header.has_flag(flag::STOP | flag::KILL | flag::FINALIZING) {
        return;
    }

    let until = instant_after(header.stop_grace());
    set(cell, &mut control, Period::Running { until }, had_work);
    header.set_flags(flag::STOP);
}

/// Pauses the grace period. A handler that runs for a whole period is still interrupted.
pub(crate) fn pause(cell: &Arc<dyn AnyCell>) {
    change(cell, |period| match period {
        Period::Running { until } => Some(Period::Paused {
            remaining: until.saturating_duration_since(Instant::now()),
        }),
        Period::Paused { .. } => None,
    });
}

/// Continues the grace period if it is paused.
pub(crate) fn resume(cell: &Arc<dyn AnyCell>) {
    change(cell, |period| match period {
        Period::Paused { remaining } => Some(Period::Running {
            until: instant_after(remaining),
        }),
        Period::Running { .. } => None,
    });
}

/// Returns what is left of the grace period.
pub(super) fn remaining(cell: &dyn AnyCell) -> Duration {
    let timer = cell.header().links().control.lock().stop_timer;
    match timer.map(|timer| timer.period) {
        Some(Period::Running { until }) => until.saturating_duration_since(Instant::now()),
        Some(Period::Paused { remaining }) => remaining,
        None => Duration::ZERO,
    }
}

fn change(cell: &Arc<dyn AnyCell>, update: fn(Period) -> Option<Period>) {
    let had_work = has_work(&**cell);
    let mut control = cell.header().links().control.lock();
    if let Some(period) = control.stop_timer.and_then(|timer| update(timer.period)) {
        set(cell, &mut control, period, had_work);
    }
}

fn has_work(cell: &dyn AnyCell) -> bool {
    cell.load() > 0 || cell.header().stats.state() == ActorState::Starting
}

fn set(cell: &Arc<dyn AnyCell>, control: &mut ControlChannel, period: Period, had_work: bool) {
    let header = cell.header();
    let seq = control.next_timer_seq();
    let observation = Arc::new(Observation {
        cell: Arc::downgrade(cell),
        seq,
        handled: header.stats.handled.load(Ordering::Relaxed),
        had_work,
    });

    let due = match period {
        Period::Running { until } => until,
        Period::Paused { .. } => instant_after(header.stop_grace().max(MIN_CHECK_INTERVAL)),
    };
    let driver = &header.environment.timer_driver;
    let id = driver.schedule(due, observation);

    if let Some(previous) = control.stop_timer.replace(StopTimer { id, seq, period }) {
        driver.cancel(previous.id);
    }
}

impl Observation {
    /// Returns whether the actor is still in the same handler or hook.
    fn is_stuck(&self, cell: &dyn AnyCell) -> bool {
        let stats = &cell.header().stats;
        let is_unchanged = self.had_work && stats.handled.load(Ordering::Relaxed) == self.handled;

        match stats.state() {
            ActorState::Starting => is_unchanged,
            ActorState::Running => is_unchanged && stats.is_active(),
            // The instance's destructor is running.
            ActorState::Stopping => true,
            ActorState::Restarting | ActorState::Passivated => false,
        }
    }
}

impl TimerCallback for Observation {
    fn fire(self: Arc<Self>) {
        let Some(cell) = self.cell.upgrade() else {
            return;
        };

        let header = cell.header();
        let had_work = has_work(&*cell);
        let mut control = header.links().control.lock();
        let Some(timer) = control.stop_timer.filter(|timer| timer.seq == self.seq) else {
            return;
        };

        // A killed actor has the kill grace period instead.
        if header.has_flag(flag::KILL) {
            return;
        }

        if self.is_stuck(&*cell) {
            header.set_flags(flag::OVERDUE);
            interrupt(&cell, control);
            return;
        }

        // From here on, the timer only looks for a handler that is stuck.
        let remaining = match timer.period {
            Period::Paused { remaining } => remaining,
            Period::Running { .. } => {
                header.set_flags(flag::OVERDUE);
                header.stop_grace()
            }
        };
        set(&cell, &mut control, Period::Paused { remaining }, had_work);

        drop(control);
        cell.wake();
    }
}
