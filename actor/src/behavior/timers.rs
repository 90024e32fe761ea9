//! Keyed actor timers. Ticks are delivered as messages, use no mailbox capacity, and are canceled
//! when the instance stops.
//!
//! # Design
//!
//! A tick waits behind the messages that were queued when it became due. If it overtook them, a
//! timeout would beat a reply that had arrived in time, and an interval whose handler overruns its
//! period would starve the mailbox.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;

use super::actor::Actor;
use super::context::Context;
use crate::dead_letters::DeadLetterReason;
use crate::erased_key::Key;
use crate::mailbox::{Attachment, Envelope, QueuedSignal, SignalPayload, with_cause};
use crate::time::{TimerCallback, TimerDriver, TimerId, instant_after, saturating_instant_add};
use crate::tree::{CellHeader, flag};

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

enum TimerKind<M> {
    Once(M),
    Interval(Box<dyn FnMut() -> M + Send>),
}

/// The message, or message factory, of a timer.
struct Slot<M> {
    kind: TimerKind<M>,
    /// The span in which the timer was set.
    cause: Option<Arc<dyn Attachment>>,
}

struct Timer {
    due: Instant,
    seq: u64,
    /// The repeat interval, or `None` for a timer that fires once.
    period: Option<Duration>,
    /// The timer's index in `Timers::slots`.
    slot: usize,
}

/// The timers of one instance. Only the earliest is registered with the timer driver.
pub(crate) struct Timers<M> {
    schedule: Schedule,
    /// The message, or message factory, of each timer.
    slots: Vec<Option<Slot<M>>>,
}

/// The due times of the timers. It holds no messages, so it is compiled only once.
#[derive(Default)]
struct Schedule {
    /// The vacant entries of `Timers::slots`.
    free_slots: Vec<usize>,
    timers: BTreeMap<Key, Timer>,
    /// The timers, ordered by due time and then by the order in which they were set.
    by_due_time: BTreeSet<(Instant, u64, Key)>,
    last_seq: u64,
    /// The number of timers that fire once.
    one_shots: usize,
    /// The timer that is registered with the timer driver, and its due time.
    driver_timer: Option<(TimerId, Instant)>,
    /// The due time and the `last_seq` up to which timers are being delivered, or `None` if no
    /// delivery is in progress. Timers that are set or become due later wait for the next delivery,
    /// so that very short delays cannot starve the mailbox.
    firing: Option<(Instant, u64)>,
}

impl<M> Default for Timers<M> {
    fn default() -> Self {
        Self {
            schedule: Schedule::default(),
            slots: Vec::new(),
        }
    }
}

impl<M> Timers<M> {
    /// Returns whether a round of ticks is in progress.
    #[inline]
    pub(super) fn is_firing(&self) -> bool {
        self.schedule.firing.is_some()
    }

    pub(crate) fn has_one_shot(&self) -> bool {
        self.schedule.one_shots > 0
    }
}

impl Schedule {
    /// Schedules a timer and returns its slot. Replacing a timer reuses that timer's slot.
    fn insert(
        &mut self,
        key: Key,
        due: Instant,
        period: Option<Duration>,
        header: &CellHeader,
    ) -> Result<usize, TimerError> {
        if self.timers.len() >= header.max_timers() && !self.timers.contains_key(&key) {
            let refusals = &header.environment.totals.limit_refusals;
            refusals.fetch_add(1, Ordering::Relaxed);
            return Err(TimerError::TooMany);
        }

        self.remove(&key);

        self.last_seq += 1;
        let seq = self.last_seq;
        self.by_due_time.insert((due, seq, key.clone()));

        // If no slot is vacant, there are as many slots as timers, so this is the next new index.
        let slot = self.free_slots.pop().unwrap_or(self.timers.len());
        let timer = Timer {
            due,
            seq,
            period,
            slot,
        };
        self.timers.insert(key, timer);
        self.one_shots += usize::from(period.is_none());

        Ok(slot)
    }

    fn remove(&mut self, key: &Key) -> Option<usize> {
        let timer = self.timers.remove(key)?;
        self.by_due_time
            .remove(&(timer.due, timer.seq, key.clone()));
        self.free_slots.push(timer.slot);
        self.one_shots -= usize::from(timer.period.is_none());
        Some(timer.slot)
    }

    /// Removes the timers that repeat, and returns their slots.
    fn remove_intervals(&mut self) -> Vec<usize> {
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
    fn pop_due(&mut self) -> Option<usize> {
        let (due_by, last_seq) = self.firing?;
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
        let Some(period) = timer.period else {
            return self.remove(&key);
        };

        // Periods that were missed while the actor was busy collapse into one tick.
        let now = Instant::now();
        let overshoot = now.duration_since(due).as_nanos() % period.as_nanos().max(1);
        timer.due = saturating_instant_add(now, period - Duration::from_nanos_u128(overshoot));
        self.by_due_time.remove(&(due, seq, key.clone()));
        self.by_due_time.insert((timer.due, seq, key));

        Some(timer.slot)
    }

    fn start_firing(&mut self, due_by: Instant, driver: &TimerDriver) {
        // It has usually fired, but the round may have been requested for an earlier instance.
        if let Some((id, _)) = self.driver_timer.take() {
            driver.cancel(id);
        }
        self.firing = Some((due_by, self.last_seq));
    }

    /// Tells the set of a keyed actor whether a timer keeps it from being idle.
    fn publish(&self, header: &CellHeader) {
        match self.one_shots {
            _ if !header.is_keyed => {}
            0 => _ = header.clear_flags(flag::HAS_TIMER),
            _ => _ = header.set_flags(flag::HAS_TIMER),
        }
    }

    /// Registers the earliest timer with `driver`, unless a wakeup is already due by then.
    fn arm(&mut self, driver: &TimerDriver, make_callback: &dyn Fn() -> Arc<dyn TimerCallback>) {
        let Some((due, _, _)) = self.by_due_time.first() else {
            return;
        };

        if let Some((_, armed_at)) = self.driver_timer
            && armed_at <= *due
        {
            return;
        }

        let id = driver.schedule(*due, make_callback());
        if let Some((previous, _)) = self.driver_timer.replace((id, *due)) {
            driver.cancel(previous);
        }
    }

    fn clear(&mut self, driver: &TimerDriver) {
        let cleared = std::mem::take(self);
        if let Some((id, _)) = cleared.driver_timer {
            driver.cancel(id);
        }
    }
}

impl<A: Actor> Context<A> {
    /// Sends `message` to this actor after `delay`, unless the timer is canceled or replaced first.
    ///
    /// Setting a timer replaces any timer with the same `key`. A tick follows the messages that
    /// were queued when it became due, and uses no mailbox capacity. It is never delivered after
    /// its timer has been canceled.
    ///
    /// Timers belong to the instance, so a restart cancels them, and a stop does not wait for them.
    /// A pending timer keeps a [keyed actor](crate::KeyedActors) active. If that is passivated
    /// anyway, to make room or because its shard moves, `message` becomes a dead letter. So it
    /// does if an ancestor is passivated.
    ///
    /// # Errors
    ///
    /// Returns [`TimerError::TooMany`] if the actor has reached its
    /// [limit](crate::Spawn::max_timers).
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use std::time::Duration;
    /// # struct Lamp { is_on: bool }
    /// #[actor]
    /// impl Lamp {
    ///     #[message]
    ///     fn press(&mut self, ctx: &mut Context<Self>) -> ActorResult {
    ///         self.is_on = true;
    ///         Ok(ctx.set_timer("off", Duration::from_secs(60), LampMsg::Off)?)
    ///     }
    ///
    ///     #[message]
    ///     fn off(&mut self) {
    ///         self.is_on = false;
    ///     }
    /// }
    /// ```
    #[doc(alias = "send_after", alias = "startSingleTimer")]
    pub fn set_timer(
        &mut self,
        key: impl Into<Key>,
        delay: Duration,
        message: A::Msg,
    ) -> Result<(), TimerError> {
        self.insert_timer(key.into(), delay, TimerKind::Once(message))
    }

    /// Sends this actor a message created by `make_message` every `period`, starting one period
    /// from now.
    ///
    /// If the actor is busy and misses several periods, it receives a single tick for all of them.
    /// An interval ends when the actor is asked to stop, and does not keep a keyed actor active.
    /// Otherwise this behaves like [`set_timer`](Self::set_timer).
    ///
    /// # Errors
    ///
    /// Returns [`TimerError::ZeroPeriod`] if `period` is zero, and [`TimerError::TooMany`] if the
    /// actor has reached its [limit](crate::Spawn::max_timers).
    #[doc(alias = "send_interval", alias = "RegisterGrainTimer")]
    pub fn set_interval(
        &mut self,
        key: impl Into<Key>,
        period: Duration,
        make_message: impl FnMut() -> A::Msg + Send + 'static,
    ) -> Result<(), TimerError> {
        if period.is_zero() {
            return Err(TimerError::ZeroPeriod);
        }

        let kind = TimerKind::Interval(Box::new(make_message));
        self.insert_timer(key.into(), period, kind)
    }

    /// Cancels the timer with this `key`. Returns `false` if there is no such timer, which includes
    /// a one-shot timer that has already fired.
    pub fn cancel_timer(&mut self, key: impl Into<Key>) -> bool {
        let key = key.into();
        if let Some(extras) = &mut self.extras
            && let Some(slot) = extras.timers.schedule.remove(&key)
        {
            extras.timers.slots[slot] = None;
            extras.timers.schedule.publish(&self.cell.header);
            return true;
        }

        false
    }

    /// Returns whether a timer with this `key` is set.
    #[must_use]
    pub fn has_timer(&self, key: impl Into<Key>) -> bool {
        let key = key.into();
        self.extras
            .as_ref()
            .is_some_and(|extras| extras.timers.schedule.timers.contains_key(&key))
    }

    fn insert_timer(
        &mut self,
        key: Key,
        delay: Duration,
        kind: TimerKind<A::Msg>,
    ) -> Result<(), TimerError> {
        let header = &self.cell.header;
        let cause = if header.traced {
            header.environment.tracer.lasting_cause()
        } else {
            None
        };
        let cause = cause.map(|cause| with_cause(cause, None));

        let Timers { schedule, slots } = &mut self.extras.get_or_insert_default().timers;
        let period = matches!(kind, TimerKind::Interval(_)).then_some(delay);
        let index = schedule.insert(key, instant_after(delay), period, header)?;

        let slot = Some(Slot { kind, cause });
        match slots.get_mut(index) {
            Some(existing) => *existing = slot,
            None => slots.push(slot),
        }

        self.arm_timers();
        Ok(())
    }

    /// Schedules a round of ticks behind the queued messages, because a timer has become due.
    pub(crate) fn queue_ticks(&mut self) {
        let now = Instant::now();
        if self.cell.mailbox.is_empty() && self.batch.len() == 0 {
            self.fire_timers(now);
        } else {
            self.cell.push_signal(QueuedSignal {
                payload: SignalPayload::TimersDue(now),
                superseded: None,
            });
        }
    }

    /// Starts a round of timer delivery: `next_tick` then returns the message of each timer that
    /// was due by `due_by`.
    pub(crate) fn fire_timers(&mut self, due_by: Instant) {
        if let Some(extras) = &mut self.extras {
            let driver = &self.cell.header.environment.timer_driver;
            extras.timers.schedule.start_firing(due_by, driver);
        }
    }

    /// Returns the message of the next due timer.
    ///
    /// Only the timers of the round that `fire_timers` began count. After the last of them, this
    /// returns `None` and registers the earliest remaining timer with the timer driver.
    pub(crate) fn next_tick(&mut self) -> Option<Envelope<A::Msg>> {
        let Timers { schedule, slots } = &mut self.extras.as_mut()?.timers;
        schedule.firing?;

        if self.cell.header.has_flag(flag::STOP) {
            for index in schedule.remove_intervals() {
                slots[index] = None;
            }
        }

        let Some(index) = schedule.pop_due() else {
            self.arm_timers();
            return None;
        };

        let Slot { kind, cause } = slots[index].take()?;
        let message = match kind {
            TimerKind::Once(message) => message,
            TimerKind::Interval(mut make_message) => {
                let message = make_message();
                slots[index] = Some(Slot {
                    kind: TimerKind::Interval(make_message),
                    cause: cause.clone(),
                });
                message
            }
        };

        Some(Envelope {
            message,
            attachment: cause,
        })
    }

    /// Records the messages of the timers that would have fired once as dead letters. The timers
    /// must be canceled next.
    pub(crate) fn dead_letter_timers(&mut self) {
        let Some(extras) = &mut self.extras else {
            return;
        };

        let cell = &self.cell;
        let is_one_shot = |slot: &mut Slot<A::Msg>| matches!(slot.kind, TimerKind::Once(_));
        for slot in &mut extras.timers.slots {
            if let Some(TimerKind::Once(message)) = slot.take_if(is_one_shot).map(|slot| slot.kind)
            {
                let variant = cell.describe(&message);
                let path = || cell.header.path();
                let sink = &cell.header.environment.dead_letters;
                sink.record(path, variant, DeadLetterReason::Stale, Some(message));
            }
        }
    }

    pub(super) fn cancel_timers(&mut self) {
        let Some(extras) = &mut self.extras else {
            return;
        };

        let Timers { schedule, slots } = &mut extras.timers;
        schedule.clear(&self.cell.header.environment.timer_driver);
        schedule.publish(&self.cell.header);
        crate::failure::suppress_panic(|| *slots = Vec::new());
    }

    fn arm_timers(&mut self) {
        if let Some(extras) = &mut self.extras {
            let driver = &self.cell.header.environment.timer_driver;
            let make_callback = || self.cell.to_timer_callback();
            extras.timers.schedule.arm(driver, &make_callback);
            extras.timers.schedule.publish(&self.cell.header);
        }
    }
}
