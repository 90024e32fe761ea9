//! Keyed actor timers. Ticks are delivered as messages, use no mailbox capacity, and are canceled
//! when the instance stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;

use super::actor::Actor;
use super::context::Context;
use crate::erased_key::Key;
use crate::mailbox::{Attachment, Envelope, with_cause};
use crate::time::{TimerCallback, TimerDriver, TimerId, instant_after, saturating_instant_add};

/// The maximum number of timers per actor. Timers are meant to be set per pending event, not per
/// message.
const MAX_TIMERS: usize = 1_024;

/// The error returned when a timer cannot be set.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TimerError {
    /// The period is zero, so the timer would always be due. Use at least one millisecond.
    #[error("cannot set interval timer: the period must be greater than zero")]
    ZeroPeriod,
    /// The actor already has 1,024 timers. Cancel some, or share one timer between several events.
    #[error("cannot set timer: the actor has reached its limit of {MAX_TIMERS} timers")]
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
    /// The timer that is registered with the timer driver, and its due time.
    driver_timer: Option<(TimerId, Instant)>,
    /// The current time and `last_seq` when delivery of the due timers began, or `None` if no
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

impl Schedule {
    /// Schedules a timer and returns its slot. Replacing a timer reuses that timer's slot.
    fn insert(
        &mut self,
        key: Key,
        due: Instant,
        period: Option<Duration>,
    ) -> Result<usize, TimerError> {
        if self.timers.len() >= MAX_TIMERS && !self.timers.contains_key(&key) {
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

        Ok(slot)
    }

    fn remove(&mut self, key: &Key) -> Option<usize> {
        let timer = self.timers.remove(key)?;
        self.by_due_time
            .remove(&(timer.due, timer.seq, key.clone()));
        self.free_slots.push(timer.slot);
        Some(timer.slot)
    }

    /// Returns the slot index of the next timer that was due when `start_firing` was called, and
    /// reschedules that timer if it repeats or removes it otherwise.
    fn pop_due(&mut self) -> Option<usize> {
        let (now, last_seq) = self.firing?;
        let first = self
            .by_due_time
            .iter()
            .take_while(|(due, _, _)| *due <= now)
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
        let overshoot = now.duration_since(due).as_nanos() % period.as_nanos().max(1);
        timer.due = saturating_instant_add(now, period - Duration::from_nanos_u128(overshoot));
        self.by_due_time.remove(&(due, seq, key.clone()));
        self.by_due_time.insert((timer.due, seq, key));

        Some(timer.slot)
    }

    fn start_firing(&mut self) {
        self.driver_timer = None;
        self.firing = Some((Instant::now(), self.last_seq));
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
    /// Setting a timer replaces any timer with the same `key`. Ticks are delivered between
    /// messages, ahead of those that are queued, and use no mailbox capacity. Timers belong to the
    /// instance, so a restart cancels them. A tick is never delivered after its timer has been
    /// canceled.
    ///
    /// # Errors
    ///
    /// Returns [`TimerError::TooMany`] if the actor already has 1,024 timers.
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
    /// Otherwise this behaves like [`set_timer`](Self::set_timer).
    ///
    /// # Errors
    ///
    /// Returns [`TimerError::ZeroPeriod`] if `period` is zero, and [`TimerError::TooMany`] if the
    /// actor already has 1,024 timers.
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

        let Timers { schedule, slots } = &mut self.extras_mut().timers;
        let period = matches!(kind, TimerKind::Interval(_)).then_some(delay);
        let index = schedule.insert(key, instant_after(delay), period)?;

        let slot = Some(Slot { kind, cause });
        match slots.get_mut(index) {
            Some(existing) => *existing = slot,
            None => slots.push(slot),
        }

        self.arm_timers();
        Ok(())
    }

    /// Starts a round of timer delivery: `next_tick` then returns the message of each timer that is
    /// due now.
    pub(crate) fn fire_timers(&mut self) {
        if let Some(extras) = &mut self.extras {
            extras.timers.schedule.start_firing();
        }
    }

    /// Returns whether a round of ticks is in progress.
    #[inline]
    pub(crate) fn has_due_timers(&self) -> bool {
        self.extras
            .as_ref()
            .is_some_and(|extras| extras.timers.schedule.firing.is_some())
    }

    /// Returns the message of the next due timer.
    ///
    /// Only timers that were due at the call of `fire_timers` count. After the last of them, this
    /// returns `None` and registers the earliest remaining timer with the timer driver.
    pub(crate) fn next_tick(&mut self) -> Option<Envelope<A::Msg>> {
        let Timers { schedule, slots } = &mut self.extras.as_mut()?.timers;
        schedule.firing?;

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

    pub(crate) fn cancel_timers(&mut self) {
        let Some(extras) = &mut self.extras else {
            return;
        };

        let Timers { schedule, slots } = &mut extras.timers;
        schedule.clear(&self.cell.header.environment.timer_driver);
        crate::failure::suppress_panic(|| *slots = Vec::new());
    }

    fn arm_timers(&mut self) {
        if let Some(extras) = &mut self.extras {
            let driver = &self.cell.header.environment.timer_driver;
            let make_callback = || self.cell.to_timer_callback();
            extras.timers.schedule.arm(driver, &make_callback);
        }
    }
}
