//! [`Watchdog`]: reports actors that block their thread, and handlers that run for too long.
//!
//! # Design
//!
//! Reading the clock costs as much as a tell, so an actor only counts its polls and handlers. A
//! timer samples the counts of the actors that have run recently, and reports those that stay the
//! same. Idle actors are not visited, and an idle system has no timer.
//!
//! On a current-thread runtime, no timer fires while an actor blocks. There, each poll is timed
//! instead, and reported once it has ended.
//!
//! The age of a handler in a snapshot comes from the same two sources. It counts from the first
//! sample that saw the handler, or from the timed poll in which it started.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{mem, ptr};

use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::time::Instant;

use crate::id::ActorPath;
use crate::sync::{Mutex, SpinLock};
use crate::time::{TimerCallback, TimerDriver, instant_after};

/// The most reports that are logged per second.
const LINES_PER_SECOND: u32 = 10;

/// The resolution of timers.
const MIN_PERIOD: Duration = Duration::from_millis(1);

/// How long an actor may block its thread, and how long a handler may run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Thresholds {
    pub(crate) blocked: Duration,
    pub(crate) slow: Duration,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            blocked: Duration::from_secs(1),
            slow: Duration::from_secs(10),
        }
    }
}

/// What a report needs from an actor.
pub(crate) trait Monitored: Send + Sync {
    fn reported_path(&self) -> ActorPath;

    fn watchdog(&self) -> &Arc<Watchdog>;

    /// Returns the actor's own threshold for slow handlers, if it has one. Must take no lock.
    fn slow_handler_threshold(&self) -> Option<Duration>;
}

/// How to find out that an actor blocks its thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlockingCheck {
    /// A timer samples the count of its polls.
    Sampled,
    /// Each poll is timed.
    Timed,
    /// The actor has a thread of its own.
    Disabled,
}

/// The watchdog of one system.
pub(crate) struct Watchdog {
    thresholds: Thresholds,
    origin: Instant,
    timer_driver: Weak<TimerDriver>,
    /// The actors for the next sample, or `None` if there is no timer.
    listed: Mutex<Option<Vec<Sample>>>,
    log_limiter: Mutex<WarningLimiter>,
    /// The number of reports, including those that were not logged.
    pub(crate) reports: AtomicU64,
}

/// What an actor's task is doing. It has an allocation of its own, because the watchdog must not
/// keep the cell alive.
///
/// The actor writes `handler` for each message. It comes first, because the next allocation is
/// often the actor's cell, whose senders would share its cache line.
#[repr(C)]
pub(crate) struct Activity {
    /// Counts the starts and ends of handlers, so it is odd while one runs. It has one writer.
    handler: AtomicU32,
    state: SpinLock<State>,
}

struct State {
    /// `None` unless the actor has a task.
    actor: Option<Arc<dyn Monitored>>,
    /// The message or hook that was started last.
    name: &'static str,
    /// The start of a timed poll, or the last change of `name` during it.
    timed_since: Option<Instant>,
    /// Counts the starts and ends of polls, like [`Activity::handler`].
    poll: u32,
    /// The last handler that was reported as slow, or that is exempt from reports.
    reported_handler: u32,
    /// The last handler that was seen running.
    seen_handler: u32,
    /// When that handler was first seen, in nanoseconds since the watchdog's origin. An `Instant`
    /// would make every actor larger.
    seen_at_nanos: u64,
    check: BlockingCheck,
    is_listed: bool,
}

/// The handler or hook that an actor is running.
#[derive(Clone, Copy)]
pub(crate) struct RunningHandler {
    pub(crate) name: &'static str,
    /// How long it has run, which may be too low by the time between two samples.
    pub(crate) age: Duration,
}

/// The task's handle to its [`Activity`].
pub(crate) struct ActivityRecorder {
    activity: Arc<Activity>,
    /// A copy of [`State::name`], so that a series of like messages takes no lock.
    name: &'static str,
}

/// The counts that an actor had in the last sample.
struct Sample {
    activity: Arc<Activity>,
    poll: SampledCount,
    handler: SampledCount,
}

#[derive(Default)]
struct SampledCount {
    value: u32,
    /// Counted in periods rather than time, so that a process that was suspended reports nothing.
    unchanged_periods: u32,
}

#[derive(Clone, Copy)]
enum Finding {
    Blocked(Duration),
    Slow(Duration),
}

fn is_running(count: u32) -> bool {
    count % 2 == 1
}

impl Activity {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            handler: AtomicU32::new(0),
            state: SpinLock::new(State {
                actor: None,
                name: "",
                timed_since: None,
                poll: 0,
                reported_handler: 0,
                seen_handler: 0,
                seen_at_nanos: 0,
                check: BlockingCheck::Disabled,
                is_listed: false,
            }),
        })
    }

    /// Starts to monitor the task of `actor`, until its [`ActivityRecorder`] is dropped.
    pub(crate) fn monitor(&self, actor: Arc<dyn Monitored>, check: BlockingCheck) {
        let mut state = self.state.lock();
        debug_assert!(state.actor.is_none(), "an actor has only one task");
        state.actor = Some(actor);
        state.check = check;
    }

    pub(crate) fn running_handler(&self) -> Option<RunningHandler> {
        let state = self.state.lock();
        let handler = self.handler.load(Relaxed);
        if !is_running(handler) {
            return None;
        }

        let origin = state.actor.as_ref()?.watchdog().origin;
        let since = if handler == state.seen_handler {
            Some(origin + Duration::from_nanos(state.seen_at_nanos))
        } else {
            state.timed_since
        };
        let name = state.name;
        drop(state);

        let age = since.map_or(Duration::ZERO, |since| since.elapsed());
        Some(RunningHandler { name, age })
    }

    pub(crate) fn start_poll(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.poll |= 1;

        if state.check == BlockingCheck::Timed {
            state.timed_since = Some(Instant::now());
        } else if !state.is_listed {
            drop(state);
            self.list();
        }
    }

    pub(crate) fn end_poll(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.poll = state.poll.wrapping_add(1);
        let handler = self.handler.load(Relaxed);
        let must_list = !state.is_listed && state.is_unreported(handler);

        let timed_since = state.timed_since.take();
        if let Some(since) = timed_since {
            state.record_seen(handler, since);
        }

        let name = state.name;
        drop(state);

        if let Some(since) = timed_since {
            self.check_timed(name, since.elapsed());
        }

        if must_list {
            self.list();
        }
    }

    fn rename(&self, name: &'static str) {
        let mut state = self.state.lock();
        let previous = mem::replace(&mut state.name, name);
        if let Some(since) = &mut state.timed_since {
            let now = Instant::now();
            let elapsed = now - *since;
            *since = now;
            drop(state);
            self.check_timed(previous, elapsed);
        }
    }

    fn check_timed(&self, name: &'static str, elapsed: Duration) {
        if elapsed >= MIN_PERIOD
            && let Some(actor) = self.actor()
            && elapsed >= actor.watchdog().thresholds.blocked
        {
            report(&*actor, name, Finding::Blocked(elapsed));
        }
    }

    #[cold]
    fn list(self: &Arc<Self>) {
        self.state.lock().is_listed = true;
        if let Some(actor) = self.actor() {
            actor.watchdog().add(Sample {
                activity: Arc::clone(self),
                poll: SampledCount::default(),
                handler: SampledCount::default(),
            });
        }
    }

    fn actor(&self) -> Option<Arc<dyn Monitored>> {
        self.state.lock().actor.clone()
    }
}

impl State {
    fn is_unreported(&self, handler: u32) -> bool {
        is_running(handler) && handler != self.reported_handler
    }

    /// Records that `handler` was running at `time`, unless it was seen earlier or has ended.
    fn record_seen(&mut self, handler: u32, time: Instant) {
        if is_running(handler)
            && handler != self.seen_handler
            && let Some(actor) = &self.actor
        {
            self.seen_at_nanos = (time - actor.watchdog().origin).as_nanos() as u64;
            self.seen_handler = handler;
        }
    }
}

impl ActivityRecorder {
    pub(crate) fn new(activity: Arc<Activity>) -> Self {
        Self { activity, name: "" }
    }

    /// Attributes the time from now on to the message or hook `name`.
    #[inline]
    pub(crate) fn set_name(&mut self, name: &'static str) {
        if !ptr::eq(self.name, name) {
            self.name = name;
            self.activity.rename(name);
        }
    }

    #[inline]
    pub(crate) fn start_handler(&mut self, message: &'static str) {
        self.set_name(message);
        let count = &self.activity.handler;
        count.store(count.load(Relaxed) | 1, Relaxed);
    }

    /// Starts a hook that snapshots show, but that is never reported as slow.
    pub(crate) fn start_unreported(&mut self, hook: &'static str) {
        self.start_handler(hook);
        self.activity.state.lock().reported_handler = self.activity.handler.load(Relaxed);
    }

    /// Records the end of a handler. It may also be called if none has started.
    #[inline]
    pub(crate) fn end_handler(&self) {
        let count = &self.activity.handler;
        count.store((count.load(Relaxed) | 1).wrapping_add(1), Relaxed);
    }
}

impl Drop for ActivityRecorder {
    fn drop(&mut self) {
        // The end of this poll comes too late for a report.
        self.activity.rename("");
        let actor = self.activity.state.lock().actor.take();
        drop(actor);
    }
}

impl Watchdog {
    pub(crate) fn new(thresholds: Thresholds, timer_driver: &Arc<TimerDriver>) -> Arc<Self> {
        Arc::new(Self {
            thresholds: Thresholds {
                blocked: thresholds.blocked.max(MIN_PERIOD),
                slow: thresholds.slow.max(MIN_PERIOD),
            },
            origin: Instant::now(),
            timer_driver: Arc::downgrade(timer_driver),
            listed: Mutex::new(None),
            log_limiter: Mutex::new(WarningLimiter::per_second(LINES_PER_SECOND)),
            reports: AtomicU64::new(0),
        })
    }

    /// Returns the time between two samples. The upper bound releases the samples of terminated
    /// actors even if the thresholds are huge.
    fn period(&self) -> Duration {
        let Thresholds { blocked, slow } = self.thresholds;
        (blocked.min(slow) / 2).clamp(MIN_PERIOD, Duration::from_secs(1))
    }

    fn add(self: &Arc<Self>, sample: Sample) {
        let mut listed = self.listed.lock();
        let needs_timer = listed.is_none();
        listed.get_or_insert_default().push(sample);
        drop(listed);

        if needs_timer {
            Arc::clone(self).schedule();
        }
    }

    fn schedule(self: Arc<Self>) {
        if let Some(driver) = self.timer_driver.upgrade() {
            driver.schedule(instant_after(self.period()), self);
        }
    }

    /// Updates `sample`, and returns whether the actor needs another one.
    fn check(&self, sample: &mut Sample, now: Instant) -> bool {
        let activity = &sample.activity;
        let period = self.period();

        let mut state = activity.state.lock();
        let handler = activity.handler.load(Relaxed);
        let in_poll = period * sample.poll.update(state.poll);
        let in_handler = period * sample.handler.update(handler);
        state.record_seen(handler, now);

        let has_just_exceeded = |time: Duration, limit| time >= limit && time - period < limit;
        let is_blocked = state.check == BlockingCheck::Sampled
            && is_running(state.poll)
            && has_just_exceeded(in_poll, self.thresholds.blocked);

        let is_unreported = state.is_unreported(handler);
        let is_slow = is_unreported && in_handler >= self.slow_threshold(&state);
        if is_slow {
            state.reported_handler = handler;
        }

        state.is_listed = state.actor.is_some() && (is_running(state.poll) || is_unreported);
        let is_listed = state.is_listed;
        let name = state.name;
        drop(state);

        let blocked = is_blocked.then_some(Finding::Blocked(in_poll));
        let slow = is_slow.then_some(Finding::Slow(in_handler));
        for finding in blocked.into_iter().chain(slow) {
            if let Some(actor) = activity.actor() {
                report(&*actor, name, finding);
            }
        }

        is_listed
    }

    /// Returns how long a handler of the actor with `state` may run before it is reported.
    fn slow_threshold(&self, state: &State) -> Duration {
        let own = state
            .actor
            .as_ref()
            .and_then(|actor| actor.slow_handler_threshold());

        own.unwrap_or(match state.check {
            // Long handlers are what a dedicated thread is for.
            BlockingCheck::Disabled => Duration::MAX,
            BlockingCheck::Sampled | BlockingCheck::Timed => self.thresholds.slow,
        })
    }
}

impl TimerCallback for Watchdog {
    fn fire(self: Arc<Self>) {
        let mut samples = self.listed.lock().replace(Vec::new()).unwrap_or_default();
        let now = Instant::now();
        samples.retain_mut(|sample| self.check(sample, now));

        let mut listed = self.listed.lock();
        listed.get_or_insert_default().append(&mut samples);
        let is_idle = listed.take_if(|listed| listed.is_empty()).is_some();
        drop(listed);

        if !is_idle {
            self.schedule();
        }
    }
}

impl SampledCount {
    /// Returns for how many periods the count has had `value`.
    fn update(&mut self, value: u32) -> u32 {
        if self.value == value {
            self.unchanged_periods = self.unchanged_periods.saturating_add(1);
        } else {
            self.value = value;
            self.unchanged_periods = 0;
        }

        self.unchanged_periods
    }
}

#[cold]
fn report(actor: &dyn Monitored, handler: &'static str, finding: Finding) {
    let watchdog = actor.watchdog();
    watchdog.reports.fetch_add(1, Relaxed);

    let Some(suppressed) = watchdog.log_limiter.lock().admit() else {
        return;
    };

    let actor = actor.reported_path();
    match finding {
        Finding::Blocked(elapsed) => logging::warn!(
            %actor, handler, ?elapsed, suppressed,
            "an actor has blocked its thread; use `spawn_blocking` or `spawn_blocking_actor`"
        ),
        Finding::Slow(elapsed) => logging::warn!(
            %actor, handler, ?elapsed, suppressed,
            "a handler is still running, so its actor handles no other message; set a timeout, use \
             `pipe_to_self`, or raise `slow_handler_threshold`"
        ),
    }
}
