//! Actor timers. Ticks are delivered as messages, use no mailbox capacity, and are canceled when
//! the instance stops.
//!
//! # Design
//!
//! A tick waits behind the messages that were queued when it became due. If it overtook them, a
//! timeout would beat a reply that had arrived in time, and an interval whose handler overruns its
//! period would starve the mailbox.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::actor::Actor;
use super::context::Context;
use super::idle_timeout::IdleTimeout;
use super::schedule::{Schedule, TimerError, TimerKey};
use crate::dead_letters::DeadLetterReason;
use crate::erased_key::Key;
use crate::failure::suppress_panic;
use crate::mailbox::{Attachment, Envelope, QueuedSignal, SignalPayload, with_cause};
use crate::tree::flag;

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

/// The timers of one instance.
pub(crate) struct Timers<M> {
    pub(super) schedule: Schedule,
    /// The message, or message factory, of each timer.
    slots: Vec<Option<Slot<M>>>,
    pub(super) idle_timeout: Option<Box<IdleTimeout<M>>>,
}

impl<M> Default for Timers<M> {
    fn default() -> Self {
        Self {
            schedule: Schedule::default(),
            slots: Vec::new(),
            idle_timeout: None,
        }
    }
}

impl<M> Timers<M> {
    pub(crate) fn has_one_shot(&self) -> bool {
        self.schedule.has_one_shot()
    }
}

impl<A: Actor> Context<A> {
    /// Sends `message` to this actor after `delay`.
    ///
    /// Each call sets a timer of its own, which cannot be canceled. Otherwise it behaves like one
    /// from [`set_timer`](Self::set_timer): a restart cancels it, and a stop does not wait for it.
    ///
    /// If the actor has reached its [limit](crate::Spawn::max_timers) of timers, `message` becomes
    /// a dead letter, and the actor fails with [`TimerError::TooMany`] after the current handler.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use std::time::Duration;
    /// # struct Seats { held: u32 }
    /// #[actor]
    /// impl Seats {
    ///     #[message]
    ///     fn hold(&mut self, ctx: &mut Context<Self>) -> u32 {
    ///         ctx.send_after(Duration::from_secs(60), SeatsMsg::Release);
    ///         self.held += 1;
    ///         self.held
    ///     }
    ///
    ///     #[message]
    ///     fn release(&mut self) {
    ///         self.held -= 1;
    ///     }
    /// }
    /// ```
    #[doc(alias = "run_later", alias = "notify_later", alias = "scheduleOnce")]
    pub fn send_after(&mut self, delay: Duration, message: A::Msg) {
        let schedule = &self.extras.get_or_insert_default().timers.schedule;
        let key = schedule.unused_key();

        match schedule.check_limit(&key, &self.cell.header) {
            Ok(()) => self.insert_timer(key, delay, TimerKind::Once(message)),
            Err(error) => {
                self.dead_letter_tick(message, DeadLetterReason::Overflow);
                self.fail_after_handler(error.into());
            }
        }
    }

    /// Sends `message` to this actor after `delay`, unless the timer is canceled or replaced first.
    ///
    /// Setting a timer replaces any timer with the same `key`. A tick follows the messages that
    /// were queued when it became due, and uses no mailbox capacity. It is never delivered after
    /// its timer has been canceled.
    ///
    /// Timers belong to the instance, so a restart cancels them, and a stop does not wait for them.
    /// A pending timer keeps a [keyed actor](crate::KeyedActors) active. If that is passivated
    /// anyway, to make room or because its shard moves, `message` becomes a dead letter. The same
    /// goes for the timers of its descendants.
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
    #[doc(alias = "startSingleTimer")]
    pub fn set_timer(
        &mut self,
        key: impl Into<Key>,
        delay: Duration,
        message: A::Msg,
    ) -> Result<(), TimerError> {
        self.try_insert_timer(key.into(), delay, TimerKind::Once(message))
    }

    /// Sends this actor a message created by `make_message` every `period`, starting one period
    /// from now.
    ///
    /// A restart cancels the interval, but does not start its period over. If the next instance
    /// sets the same `key`, its first tick comes no later than it would have without the restart,
    /// and at once if that time has passed. That holds in `started`, and in a handler until the
    /// tick is overdue by a whole period.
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
        self.try_insert_timer(key.into(), period, kind)
    }

    /// Cancels the timer with this `key`. Returns `false` if there is no such timer, which includes
    /// a one-shot timer that has already fired.
    pub fn cancel_timer(&mut self, key: impl Into<Key>) -> bool {
        let key = TimerKey::Given(key.into());
        if let Some(extras) = &mut self.extras
            && let Some(slot) = extras.timers.schedule.remove(&key)
        {
            extras.timers.slots[slot] = None;
            self.arm_timers();
            return true;
        }

        false
    }

    /// Returns whether a timer with this `key` is set.
    #[must_use]
    pub fn has_timer(&self, key: impl Into<Key>) -> bool {
        let key = TimerKey::Given(key.into());
        self.extras
            .as_ref()
            .is_some_and(|extras| extras.timers.schedule.contains(&key))
    }

    fn try_insert_timer(
        &mut self,
        key: Key,
        delay: Duration,
        kind: TimerKind<A::Msg>,
    ) -> Result<(), TimerError> {
        let key = TimerKey::Given(key);
        let schedule = &self.extras.get_or_insert_default().timers.schedule;
        schedule.check_limit(&key, &self.cell.header)?;

        self.insert_timer(key, delay, kind);
        Ok(())
    }

    fn insert_timer(&mut self, key: TimerKey, delay: Duration, kind: TimerKind<A::Msg>) {
        let header = &self.cell.header;
        let cause = if header.traced {
            header.environment.tracer.lasting_cause()
        } else {
            None
        };
        let cause = cause.map(|cause| with_cause(cause, None));

        let timers = &mut self.extras.get_or_insert_default().timers;
        let period = matches!(kind, TimerKind::Interval(_)).then_some(delay);
        let index = timers.schedule.insert(key, delay, period, header);

        let slot = Some(Slot { kind, cause });
        match timers.slots.get_mut(index) {
            Some(existing) => *existing = slot,
            None => timers.slots.push(slot),
        }

        self.arm_timers();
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

    pub(crate) fn is_firing_timers(&self) -> bool {
        let extras = self.extras.as_ref();
        extras.is_some_and(|extras| extras.timers.schedule.is_firing())
    }

    /// Returns the message of the next due timer.
    ///
    /// Only the timers of the round that `fire_timers` began count. After the last of them, this
    /// checks the idle timeout, and registers the earliest remaining timer with the timer driver.
    pub(crate) fn next_tick(&mut self) -> Option<Envelope<A::Msg>> {
        let Timers {
            schedule,
            slots,
            idle_timeout,
        } = &mut self.extras.as_mut()?.timers;
        if !schedule.is_firing() {
            return None;
        }

        if self.cell.header.has_flag(flag::STOP) {
            for index in schedule.remove_intervals() {
                slots[index] = None;
            }
        }

        let Some(index) = schedule.pop_due() else {
            let idle_message = self.take_idle_message();
            self.arm_timers();
            return idle_message.map(Envelope::new);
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
                self.cell.header.record_interval_tick();
                message
            }
        };

        if let Some(idle_timeout) = idle_timeout {
            idle_timeout.clock.ignore_next_message();
        }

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

        for slot in std::mem::take(&mut extras.timers.slots) {
            match slot.map(|slot| slot.kind) {
                Some(TimerKind::Once(message)) => {
                    self.dead_letter_tick(message, DeadLetterReason::Stale);
                }
                interval => suppress_panic(move || drop(interval)),
            }
        }
    }

    fn dead_letter_tick(&self, message: A::Msg, reason: DeadLetterReason) {
        let header = &self.cell.header;
        let variant = self.cell.describe(&message);
        let sink = &header.environment.dead_letters;
        sink.record(|| header.path(), variant, reason, Some(message));
    }

    pub(super) fn cancel_timers(&mut self) {
        let Some(extras) = &mut self.extras else {
            return;
        };

        let timers = &mut extras.timers;
        timers.schedule.clear(&self.cell.header);
        suppress_panic(|| timers.slots = Vec::new());
        suppress_panic(|| timers.idle_timeout = None);
    }

    #[inline(never)]
    pub(super) fn arm_timers(&mut self) {
        let Some(extras) = &mut self.extras else {
            return;
        };

        let timers = &mut extras.timers;
        let idle_timeout = timers.idle_timeout.as_ref();
        let idle_at = idle_timeout.and_then(|idle_timeout| idle_timeout.clock.due());
        let make_callback = || self.cell.to_timer_callback();
        timers
            .schedule
            .arm(idle_at, &self.cell.header, &make_callback);
    }
}
