//! Keyed timers: ticks come as messages, take no place in the mailbox, and end with the instance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;

use super::actor::Actor;
use super::context::Context;
use crate::key::Key;
use crate::time::{Alarm, AlarmKey, Alarms, later, later_than};

/// How many timers an actor may have: one for each thing it waits for, not one a message.
const TIMERS_MAX: usize = 1_024;

/// A timer that could not be set.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TimerError {
    /// A period of zero would be due all the time; give at least a millisecond.
    #[error("a timer needs a period of more than zero")]
    ZeroPeriod,
    /// The actor has 1,024 timers; cancel some, or put what they wait for under one.
    #[error("the actor has {TIMERS_MAX} timers already")]
    TooMany,
}

enum Kind<M> {
    Once(M),
    Every(Box<dyn FnMut() -> M + Send>),
}

struct Timer {
    due: Instant,
    number: u64,
    /// `None` for a timer that fires once.
    period: Option<Duration>,
    /// Its index in `Timers::slots`.
    slot: usize,
}

/// The timers of one instance, and the one alarm that stands for the first of them.
pub(crate) struct Timers<M> {
    schedule: Schedule,
    /// What each timer sends.
    slots: Vec<Option<Kind<M>>>,
}

/// When each timer fires. It holds no messages, so it is compiled only once.
#[derive(Default)]
struct Schedule {
    /// The vacant entries of `Timers::slots`.
    free_slots: Vec<usize>,
    timers: BTreeMap<Key, Timer>,
    /// By due time; those due at the same time in the order in which they were set.
    order: BTreeSet<(Instant, u64, Key)>,
    next_number: u64,
    alarm: Option<(AlarmKey, Instant)>,
    /// Ticks due at this time are being delivered, of timers up to this number: one that a tick's
    /// handler sets waits for the next alarm, so that no delay is so short that messages starve.
    ringing: Option<(Instant, u64)>,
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
    /// Returns the slot of the new timer, which is that of the timer it replaces, if any.
    fn insert(
        &mut self,
        key: Key,
        due: Instant,
        period: Option<Duration>,
    ) -> Result<usize, TimerError> {
        if self.timers.len() >= TIMERS_MAX && !self.timers.contains_key(&key) {
            return Err(TimerError::TooMany);
        }
        self.remove(&key);
        self.next_number += 1;
        let number = self.next_number;
        self.order.insert((due, number, key.clone()));
        let slot = self.free_slots.pop().unwrap_or(self.timers.len());
        self.timers.insert(
            key,
            Timer {
                due,
                number,
                period,
                slot,
            },
        );
        Ok(slot)
    }

    fn remove(&mut self, key: &Key) -> Option<usize> {
        let timer = self.timers.remove(key)?;
        self.order.remove(&(timer.due, timer.number, key.clone()));
        self.free_slots.push(timer.slot);
        Some(timer.slot)
    }

    /// The next tick that was due when the alarm rang.
    fn tick(&mut self) -> Option<usize> {
        let (now, last) = self.ringing?;
        let first = self
            .order
            .iter()
            .take_while(|(due, _, _)| *due <= now)
            .find(|(_, number, _)| *number <= last)
            .cloned();
        let Some((due, number, key)) = first else {
            self.ringing = None;
            return None;
        };
        let timer = self.timers.get_mut(&key)?;
        let Some(period) = timer.period else {
            return self.remove(&key);
        };
        // What was missed while the actor was busy is one tick, not many.
        let late = now.duration_since(due).as_nanos() % period.as_nanos().max(1);
        timer.due = later_than(now, period - Duration::from_nanos_u128(late));
        self.order.remove(&(due, number, key.clone()));
        self.order.insert((timer.due, number, key));
        Some(timer.slot)
    }

    fn ring(&mut self) {
        self.alarm = None;
        self.ringing = Some((Instant::now(), self.next_number));
    }

    fn arm(&mut self, alarms: &Alarms, alarm: &dyn Fn() -> Arc<dyn Alarm>) {
        let Some((due, _, _)) = self.order.first() else {
            return;
        };
        if self.alarm.is_some_and(|(_, at)| at <= *due) {
            return;
        }
        let key = alarms.set(*due, alarm());
        if let Some((old, _)) = self.alarm.replace((key, *due)) {
            alarms.cancel(old);
        }
    }

    fn clear(&mut self, alarms: &Alarms) {
        if let Some((key, _)) = std::mem::take(self).alarm {
            alarms.cancel(key);
        }
    }
}

impl<A: Actor> Context<A> {
    /// Sends this actor `message` after the delay, unless the timer is cancelled or set again.
    ///
    /// Setting a timer replaces the one of its key. Ticks come between messages, before what is
    /// queued, and take no place in the mailbox. They belong to the instance: a restart cancels
    /// them, and a tick is never delivered after its timer was cancelled.
    ///
    /// # Errors
    ///
    /// [`TimerError::TooMany`] with 1,024 timers set.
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
    pub fn set_timer(
        &mut self,
        key: impl Into<Key>,
        after: Duration,
        message: A::Msg,
    ) -> Result<(), TimerError> {
        self.set(key.into(), after, Kind::Once(message))
    }

    /// Sends this actor a message made by `make` each `period`, first after one period.
    ///
    /// A busy actor gets one tick for all that it missed. The rest is as for
    /// [`set_timer`](Self::set_timer).
    ///
    /// # Errors
    ///
    /// [`TimerError::ZeroPeriod`], or [`TimerError::TooMany`] with 1,024 timers set.
    pub fn set_interval(
        &mut self,
        key: impl Into<Key>,
        period: Duration,
        make: impl FnMut() -> A::Msg + Send + 'static,
    ) -> Result<(), TimerError> {
        if period.is_zero() {
            return Err(TimerError::ZeroPeriod);
        }
        self.set(key.into(), period, Kind::Every(Box::new(make)))
    }

    /// Cancels a timer; false when none of that key was set (or it has ticked).
    pub fn cancel_timer(&mut self, key: impl Into<Key>) -> bool {
        let key = key.into();
        if let Some(rare) = &mut self.rare
            && let Some(slot) = rare.timers.schedule.remove(&key)
        {
            rare.timers.slots[slot] = None;
            return true;
        }
        false
    }

    /// Whether a timer of this key is set.
    #[must_use]
    pub fn has_timer(&self, key: impl Into<Key>) -> bool {
        let key = key.into();
        self.rare
            .as_ref()
            .is_some_and(|rare| rare.timers.schedule.timers.contains_key(&key))
    }

    fn set(&mut self, key: Key, after: Duration, kind: Kind<A::Msg>) -> Result<(), TimerError> {
        let Timers { schedule, slots } = &mut self.rare().timers;
        let period = matches!(kind, Kind::Every(_)).then_some(after);
        match slots.get_mut(schedule.insert(key, later(after), period)?) {
            Some(slot) => *slot = Some(kind),
            None => slots.push(Some(kind)),
        }
        self.arm_timers();
        Ok(())
    }

    /// Ticks that are due by now may be delivered.
    pub(crate) fn ring_timers(&mut self) {
        if let Some(rare) = &mut self.rare {
            rare.timers.schedule.ring();
        }
    }

    /// Whether ticks may be due.
    #[inline]
    pub(crate) fn is_ringing(&self) -> bool {
        self.rare
            .as_ref()
            .is_some_and(|rare| rare.timers.schedule.ringing.is_some())
    }

    /// The next tick to deliver; when there is none, the alarm is set for the next one due.
    pub(crate) fn next_tick(&mut self) -> Option<A::Msg> {
        let Timers { schedule, slots } = &mut self.rare.as_mut()?.timers;
        schedule.ringing?;
        let Some(slot) = schedule.tick() else {
            self.arm_timers();
            return None;
        };
        match slots[slot].take()? {
            Kind::Once(message) => Some(message),
            Kind::Every(mut make) => {
                let message = make();
                slots[slot] = Some(Kind::Every(make));
                Some(message)
            }
        }
    }

    pub(crate) fn cancel_timers(&mut self) {
        let Some(rare) = &mut self.rare else { return };
        let Timers { schedule, slots } = &mut rare.timers;
        schedule.clear(&self.cell.head.environment.alarms);
        crate::failure::quietly(|| *slots = Vec::new());
    }

    fn arm_timers(&mut self) {
        if let Some(rare) = &mut self.rare {
            let alarms = &self.cell.head.environment.alarms;
            rare.timers.schedule.arm(alarms, &|| self.cell.to_alarm());
        }
    }
}
