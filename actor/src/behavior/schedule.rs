//! [`Schedule`]: the due times of an actor's timers. It holds no messages, so it is compiled once.
//!
//! # Design
//!
//! A restart cancels an interval, but the schedule remembers when it was due. If the next instance
//! began a full period, an actor that fails more often than that would never get a tick.
//!
//! Many actors postpone a timer with each message. That leaves its entry in the order of due times
//! where it was, until the earlier time has come.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;

use crate::erased_key::Key;
use crate::time::{TimerCallback, TimerDriver, TimerId, instant_after, saturating_instant_add};
use crate::tree::{ActorState, CellHeader, flag};

/// The error returned when a timer cannot be set.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TimerError {
    /// The period is zero, so the timer would always be due. Use at least one millisecond.
    #[error("cannot set interval timer: the period must be greater than zero")]
    ZeroPeriod,
    /// The actor has reached its limit of timers. Cancel some, or raise
    /// [`max_timers`](crate::Spawn::max_timers).
    #[error("cannot set timer: the actor has reached its limit of timers; raise `max_timers`")]
    TooMany,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TimerKey {
    Given(Key),
    /// The sequence number of a timer that has no key.
    Generated(u64),
}

struct Timer {
    due: Instant,
    seq: u64,
    /// The time and the sequence number of its entry in `by_due_time`, which are never later than
    /// the two above.
    listed_as: (Instant, u64),
    /// The repeat interval, or `None` for a timer that fires once.
    period: Option<Duration>,
    /// The timer's index in `Timers::slots`.
    slot: usize,
}

type ByDueTime = BTreeSet<(Instant, u64, TimerKey)>;

impl Timer {
    /// Moves its entry to its current due time.
    fn list_again(&mut self, key: TimerKey, by_due_time: &mut ByDueTime) {
        let (due, seq) = std::mem::replace(&mut self.listed_as, (self.due, self.seq));
        by_due_time.remove(&(due, seq, key.clone()));
        by_due_time.insert((self.due, self.seq, key));
    }
}

/// The next tick of an interval that a restart has canceled.
struct Phase {
    due: Instant,
    period: Duration,
}

impl Phase {
    /// Returns whether the interval has not been set again for a whole period after its tick.
    fn has_lapsed(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.due) >= self.period
    }
}

/// The timers of one instance. Only the earliest is registered with the timer driver.
#[derive(Default)]
pub(super) struct Schedule {
    /// The vacant entries of `Timers::slots`.
    free_slots: Vec<usize>,
    timers: BTreeMap<TimerKey, Timer>,
    /// The timers, ordered by due time and then by the order in which they were set.
    by_due_time: ByDueTime,
    last_seq: u64,
    /// The number of timers that fire once.
    one_shots: usize,
    /// The intervals of earlier instances that this one has not set again.
    phases: BTreeMap<TimerKey, Phase>,
    /// The timer that is registered with the timer driver, and its due time.
    driver_timer: Option<(TimerId, Instant)>,
    /// The due time and the `last_seq` up to which timers are being delivered, or `None` if no
    /// delivery is in progress. Timers that are set or become due later wait for the next delivery,
    /// so that very short delays cannot starve the mailbox.
    firing: Option<(Instant, u64)>,
}

impl Schedule {
    /// Returns whether a round of ticks is in progress.
    #[inline]
    pub(super) fn is_firing(&self) -> bool {
        self.firing.is_some()
    }

    pub(super) fn has_one_shot(&self) -> bool {
        self.one_shots > 0
    }

    pub(super) fn contains(&self, key: &TimerKey) -> bool {
        self.timers.contains_key(key)
    }

    /// Returns a key that no timer has.
    pub(super) fn unused_key(&self) -> TimerKey {
        TimerKey::Generated(self.last_seq + 1)
    }

    /// Returns an error unless a timer with `key` fits the actor's limit.
    pub(super) fn check_limit(
        &self,
        key: &TimerKey,
        header: &CellHeader,
    ) -> Result<(), TimerError> {
        if self.timers.len() < header.max_timers() || self.contains(key) {
            return Ok(());
        }

        let refusals = &header.environment.totals.limit_refusals;
        refusals.fetch_add(1, Ordering::Relaxed);
        Err(TimerError::TooMany)
    }

    /// Schedules a timer and returns its slot. Replacing a timer reuses that timer's slot.
    pub(super) fn insert(
        &mut self,
        key: TimerKey,
        delay: Duration,
        period: Option<Duration>,
        header: &CellHeader,
    ) -> usize {
        let mut due = instant_after(delay);
        if period.is_some()
            && let Some(resumed) = self.resume(&key, header)
        {
            due = due.min(resumed);
        }

        self.last_seq += 1;
        let seq = self.last_seq;
        if let Some(timer) = self.timers.get_mut(&key) {
            let is_postponed = timer.period == period && timer.listed_as.0 <= due;
            if is_postponed {
                timer.due = due;
                timer.seq = seq;
                return timer.slot;
            }
        }

        self.remove(&key);
        self.by_due_time.insert((due, seq, key.clone()));

        // If no slot is vacant, there are as many slots as timers, so this is the next new index.
        let slot = self.free_slots.pop().unwrap_or(self.timers.len());
        let timer = Timer {
            due,
            seq,
            listed_as: (due, seq),
            period,
            slot,
        };
        self.timers.insert(key, timer);
        self.one_shots += usize::from(period.is_none());

        slot
    }

    /// Returns when the interval `key` of an earlier instance was due, if a new one continues it.
    fn resume(&self, key: &TimerKey, header: &CellHeader) -> Option<Instant> {
        let phase = self.phases.get(key)?;
        let now = Instant::now();

        // However long the restart has taken, that time does not count against the interval.
        let is_starting = header.stats.state() == ActorState::Starting;
        if !is_starting && phase.has_lapsed(now) {
            return None;
        }

        // The next queued message could fail this instance too, before the driver has woken it.
        if phase.due <= now {
            header.set_flags(flag::TIMER);
        }

        Some(phase.due)
    }

    /// Forgets the intervals of earlier instances that `started` has had its chance to continue.
    pub(super) fn forget_lapsed_phases(&mut self) {
        self.phases
            .retain(|_, phase| !phase.has_lapsed(Instant::now()));
    }

    /// Removes the timer with `key`, and returns its slot.
    pub(super) fn remove(&mut self, key: &TimerKey) -> Option<usize> {
        self.phases.remove(key);

        let timer = self.timers.remove(key)?;
        let (due, seq) = timer.listed_as;
        self.by_due_time.remove(&(due, seq, key.clone()));
        self.free_slots.push(timer.slot);
        self.one_shots -= usize::from(timer.period.is_none());
        Some(timer.slot)
    }

    /// Removes the timers that repeat, and returns their slots.
    pub(super) fn remove_intervals(&mut self) -> Vec<usize> {
        if self.one_shots == self.timers.len() {
            return Vec::new();
        }

        let keys: Vec<_> = self
            .timers
            .iter()
            .filter(|(_, timer)| timer.period.is_some())
            .map(|(key, _)| key.clone())
            .collect();
        keys.iter().filter_map(|key| self.remove(key)).collect()
    }

    /// Returns the slot index of the next timer that was due when `start_firing` was called, and
    /// reschedules that timer if it repeats or removes it otherwise.
    pub(super) fn pop_due(&mut self) -> Option<usize> {
        let (due_by, last_seq) = self.firing?;
        loop {
            let first = self
                .by_due_time
                .iter()
                .take_while(|(due, _, _)| *due <= due_by)
                .find(|(_, seq, _)| *seq <= last_seq)
                .cloned();
            let Some((due, seq, key)) = first else {
                self.firing = None;
                return None;
            };

            let timer = self.timers.get_mut(&key)?;
            let is_postponed = timer.seq != seq;
            if is_postponed {
                timer.list_again(key, &mut self.by_due_time);
                continue;
            }

            let Some(period) = timer.period else {
                return self.remove(&key);
            };

            // Periods that were missed while the actor was busy collapse into one tick.
            let now = Instant::now();
            let overshoot = now.duration_since(due).as_nanos() % period.as_nanos().max(1);
            timer.due = saturating_instant_add(now, period - Duration::from_nanos_u128(overshoot));
            timer.list_again(key, &mut self.by_due_time);
            return Some(timer.slot);
        }
    }

    pub(super) fn start_firing(&mut self, due_by: Instant, driver: &TimerDriver) {
        // It has usually fired, but the round may have been requested for an earlier instance.
        if let Some((id, _)) = self.driver_timer.take() {
            driver.cancel(id);
        }
        self.firing = Some((due_by, self.last_seq));
    }

    /// Registers the earliest timer or `idle_at` with the driver, unless a wakeup is already due by
    /// then.
    pub(super) fn arm(
        &mut self,
        idle_at: Option<Instant>,
        header: &CellHeader,
        make_callback: &dyn Fn() -> Arc<dyn TimerCallback>,
    ) {
        publish(header, self.has_one_shot() || idle_at.is_some());

        let first = self.by_due_time.first().map(|(due, _, _)| *due);
        let Some(due) = first.into_iter().chain(idle_at).min() else {
            return;
        };

        if let Some((_, armed_at)) = self.driver_timer
            && armed_at <= due
        {
            return;
        }

        let driver = &header.environment.timer_driver;
        let id = driver.schedule(due, make_callback());
        if let Some((previous, _)) = self.driver_timer.replace((id, due)) {
            driver.cancel(previous);
        }
    }

    /// Removes all timers at the end of their instance, and keeps the phases of the intervals.
    pub(super) fn clear(&mut self, header: &CellHeader) {
        let cleared = std::mem::take(self);
        publish(header, false);
        if let Some((id, _)) = cleared.driver_timer {
            header.environment.timer_driver.cancel(id);
        }

        // The instance after a passivation may start at any time, and begins anew.
        if header.has_flag(flag::PASSIVATING) {
            return;
        }

        // Instances that use different keys must not accumulate them without a limit.
        if cleared.phases.len() + cleared.timers.len() <= header.max_timers() {
            self.phases = cleared.phases;
        }

        for (key, Timer { due, period, .. }) in cleared.timers {
            if let Some(period) = period {
                self.phases.insert(key, Phase { due, period });
            }
        }
    }
}

/// Tells a set of keyed actors whether a timer keeps this actor from being idle.
fn publish(header: &CellHeader, has_timer: bool) {
    if has_timer == header.has_flag(flag::HAS_TIMER) {
        return;
    }

    if has_timer {
        header.set_flags(flag::HAS_TIMER);
    } else {
        header.clear_flags(flag::HAS_TIMER);
    }
}
