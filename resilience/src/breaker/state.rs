//! The state machine of a circuit breaker, without clock, chance, lock or future.

use std::time::Duration;

use rand_core::Rng;

use super::config::{CircuitBreakerConfig, OnCancel};
use super::fast_path::FastPathBounds;
use super::half_open::HalfOpenTrial;
use super::permit::{CallNotPermitted, CallResult, Permit};
use super::status::{BreakerState, ManualControl, StateTransition};
use super::window::{CallSample, Counts, SlidingWindow};
use crate::classification::Classification;

/// A circuit breaker. `now` is the time since some origin, the same for all calls; one that is
/// earlier than another before it counts as that one.
#[derive(Debug, Clone)]
pub(super) struct BreakerCore {
    config: CircuitBreakerConfig,
    control: ManualControl,
    state: State,
    generation: u64,
    window: SlidingWindow,
    consecutive_failures: u32,
    /// Openings since it was last closed, and the last open time.
    consecutive_opens: u32,
    last_open_duration: Option<Duration>,
    last_now: Duration,
    pending_transition: Option<StateTransition>,
}

#[derive(Debug, Clone, PartialEq)]
enum State {
    Closed,
    Open { until: Duration },
    HalfOpen(HalfOpenTrial),
}

impl BreakerCore {
    /// A closed breaker. The settings must have been [checked](Breaker::check).
    #[must_use]
    pub(super) fn new(config: CircuitBreakerConfig) -> Self {
        debug_assert_eq!(config.validate(), Ok(()), "settings are checked first");
        Self {
            control: ManualControl::Automatic,
            state: State::Closed,
            generation: 0,
            window: SlidingWindow::new(config.window),
            config,
            consecutive_failures: 0,
            consecutive_opens: 0,
            last_open_duration: None,
            last_now: Duration::ZERO,
            pending_transition: None,
        }
    }

    /// Asks for leave to make a call.
    ///
    /// # Errors
    ///
    /// A [`CallNotPermitted`] while it is open, and while it tries and has admitted enough.
    pub(super) fn try_acquire(
        &mut self,
        now: Duration,
        rng: &mut (impl Rng + ?Sized),
    ) -> Result<Permit, CallNotPermitted> {
        match self.control {
            ManualControl::ForceOpen => return Err(self.reject(None)),
            ManualControl::Disable | ManualControl::MetricsOnly => return Ok(self.permit()),
            ManualControl::Automatic => {}
        }
        let now = self.advance_clock(now);
        self.reopen_if_trial_timed_out(now, rng);
        if let State::Open { until } = self.state {
            if now < until {
                return Err(self.reject(Some(until - now)));
            }
            self.transition_to(State::HalfOpen(HalfOpenTrial::new(&self.config, now)), None);
        }
        if let State::HalfOpen(trial) = &mut self.state
            && !trial.try_admit(now, rng)
        {
            return Err(self.reject(None));
        }
        Ok(self.permit())
    }

    /// Counts how an admitted call ended.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "a permit is used up, so that no call counts twice"
    )]
    pub(super) fn record(
        &mut self,
        permit: Permit,
        result: CallResult,
        now: Duration,
        rng: &mut (impl Rng + ?Sized),
    ) {
        let generation = permit.generation();
        if generation != self.generation || self.control == ManualControl::Disable {
            return;
        }
        let now = self.advance_clock(now);
        if result.classification == Classification::Ignored {
            if let State::HalfOpen(trial) = &mut self.state {
                trial.release();
            }
            return;
        }
        let failed = result.classification.is_failure();
        let slow = self
            .config
            .slow_calls
            .is_some_and(|slow| result.elapsed > slow.duration_threshold);
        let sample = CallSample { failed, slow };
        self.consecutive_failures = match failed {
            true => self.consecutive_failures.saturating_add(1),
            false => 0,
        };
        match &mut self.state {
            State::Closed => {
                let counts = self.window.add(sample, now);
                if self.control == ManualControl::Automatic && self.should_trip(counts) {
                    self.open(now, result.retry_after, rng);
                }
            }
            State::HalfOpen(trial) => match trial.record(sample, &self.config, now) {
                Some(true) => self.close(),
                Some(false) => self.open(now, result.retry_after, rng),
                None => {}
            },
            // It is never admitted while it is open, and what was admitted before is of another
            // generation.
            State::Open { .. } => debug_assert!(false, "a permit of an open breaker"),
        }
    }

    /// Counts a call that was dropped before its end, as the settings say.
    pub(super) fn cancel(
        &mut self,
        permit: Permit,
        elapsed: Duration,
        now: Duration,
        rng: &mut (impl Rng + ?Sized),
    ) {
        let classification = match self.config.on_cancel {
            OnCancel::Ignore => Classification::Ignored,
            OnCancel::Success => Classification::Success,
            OnCancel::Failure => Classification::Unknown,
        };
        let result = CallResult {
            classification,
            elapsed,
            retry_after: None,
        };
        self.record(permit, result, now, rng);
    }

    /// Does as told, and forgets what it has counted.
    pub(super) fn set_control(&mut self, control: ManualControl) {
        let from = self.state();
        self.control = control;
        self.reset_counters();
        self.state = State::Closed;
        self.generation += 1;
        self.record_transition(from, None);
    }

    /// Implements [`super::CircuitBreaker::reconfigure`].
    pub(super) fn reconfigure(&mut self, config: CircuitBreakerConfig, now: Duration) {
        debug_assert_eq!(config.validate(), Ok(()), "settings are checked first");
        let now = self.advance_clock(now);
        if config.window != self.config.window {
            self.window = self.window.resized(config.window, now);
        }
        self.config = config;
    }

    /// What it does with calls, as of the last one: the end of its open time is noticed by the next
    /// call.
    #[must_use]
    pub(super) fn state(&self) -> BreakerState {
        match (self.control, &self.state) {
            (ManualControl::ForceOpen, _) => BreakerState::ForcedOpen,
            (ManualControl::Disable, _) => BreakerState::Disabled,
            (ManualControl::MetricsOnly, _) => BreakerState::MetricsOnly,
            (ManualControl::Automatic, State::Closed) => BreakerState::Closed,
            (ManualControl::Automatic, State::Open { .. }) => BreakerState::Open,
            (ManualControl::Automatic, State::HalfOpen(_)) => BreakerState::HalfOpen,
        }
    }

    /// The change of state that the last step made, once.
    pub(super) fn take_transition(&mut self) -> Option<StateTransition> {
        self.pending_transition.take()
    }

    /// Which state, counted: permits of another one decide nothing.
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether it has to know the time, also while it is closed.
    pub(super) fn needs_clock(&self) -> bool {
        self.control != ManualControl::Disable
            && (self.window.is_time_based() || self.config.slow_calls.is_some())
    }

    /// Whether another success would change nothing.
    pub(super) fn is_success_noop(&self) -> bool {
        // With a window full of successes there are no failures in a row either.
        let is_all_success = !self.needs_clock() && self.window.is_all_success();
        self.control == ManualControl::Disable || self.state == State::Closed && is_all_success
    }

    /// Until when it is open.
    pub(super) fn open_until(&self) -> Option<Duration> {
        match self.state {
            State::Open { until } => Some(until),
            State::Closed | State::HalfOpen(_) => None,
        }
    }

    /// For how long it will stay open; zero where that is over and no call has come since.
    #[must_use]
    pub(super) fn open_remaining(&self, now: Duration) -> Option<Duration> {
        let until = self.open_until()?;
        Some(until.saturating_sub(now.max(self.last_now)))
    }

    /// Which successes it need not see at once; `None` where it must see all.
    pub(super) fn fast_path_bounds(&self) -> Option<FastPathBounds> {
        let is_recording = matches!(
            self.control,
            ManualControl::Automatic | ManualControl::MetricsOnly
        );
        if self.state != State::Closed || !is_recording || self.success_may_trip() {
            return None;
        }
        Some(FastPathBounds {
            valid_until: self.window.current_bucket_end()?,
            max_elapsed: (self.config.slow_calls)
                .map_or(Duration::MAX, |slow| slow.duration_threshold),
        })
    }

    /// Whether a success could be the one that opens it: below the minimum of calls it may make the
    /// others count.
    pub(super) fn success_may_trip(&self) -> bool {
        let counts = self.window.last_counts();
        let is_healthy = counts.failed == 0 && counts.slow == 0;
        let has_min_calls = counts.calls >= self.config.min_calls;
        !is_healthy && (!has_min_calls || self.should_trip(counts))
    }

    /// Counts so many successes that it had not to see.
    pub(super) fn add_successes(&mut self, calls: u32) {
        if calls > 0 {
            self.consecutive_failures = 0;
            self.window.add_successes(calls);
        }
    }

    /// What is in the window now.
    #[must_use]
    pub(super) fn counts(&mut self, now: Duration) -> Counts {
        let now = self.advance_clock(now);
        self.window.counts(now)
    }

    /// Whether it remembers a failure, or a call that was too slow.
    pub(super) fn has_failures(&mut self, now: Duration) -> bool {
        let Counts { failed, slow, .. } = self.counts(now);
        let has_consecutive_failures =
            self.config.consecutive_failures.is_some() && self.consecutive_failures > 0;
        failed > 0 || slow > 0 || has_consecutive_failures
    }

    fn permit(&self) -> Permit {
        Permit::new(self.generation)
    }

    fn reject(&self, retry_after: Option<Duration>) -> CallNotPermitted {
        CallNotPermitted {
            state: self.state(),
            retry_after,
        }
    }

    fn advance_clock(&mut self, now: Duration) -> Duration {
        self.last_now = self.last_now.max(now);
        self.last_now
    }

    fn should_trip(&self, counts: Counts) -> bool {
        if counts.failed == 0 && counts.slow == 0 {
            return false;
        }
        let config = &self.config;
        let reached = |rate: f64, count: u32| f64::from(count) >= rate * f64::from(counts.calls);
        let too_many_consecutive = config
            .consecutive_failures
            .is_some_and(|limit| self.consecutive_failures >= limit);
        let rate_exceeded = counts.calls >= config.min_calls
            && (config
                .failure_rate
                .is_some_and(|rate| reached(rate, counts.failed))
                || config
                    .slow_calls
                    .is_some_and(|slow| reached(slow.rate_threshold, counts.slow)));
        too_many_consecutive || rate_exceeded
    }

    /// Opens again where the calls of a trial never end.
    fn reopen_if_trial_timed_out(&mut self, now: Duration, rng: &mut (impl Rng + ?Sized)) {
        if let State::HalfOpen(trial) = &self.state
            && trial.is_timed_out(&self.config, now)
        {
            self.open(now, None, rng);
        }
    }

    fn open(
        &mut self,
        now: Duration,
        retry_after: Option<Duration>,
        rng: &mut (impl Rng + ?Sized),
    ) {
        let config = &self.config;
        let backoff_delay = config.open_backoff.delay_with_rng(
            self.consecutive_opens,
            self.last_open_duration,
            rng,
        );
        let requested_delay = retry_after.unwrap_or_default().min(config.max_retry_after);
        let open_duration = backoff_delay.max(requested_delay);
        self.consecutive_opens = self.consecutive_opens.saturating_add(1);
        self.last_open_duration = Some(backoff_delay);
        let until = now.saturating_add(open_duration);
        self.transition_to(State::Open { until }, Some(open_duration));
    }

    fn close(&mut self) {
        self.reset_counters();
        self.transition_to(State::Closed, None);
    }

    fn reset_counters(&mut self) {
        self.window.clear();
        self.consecutive_failures = 0;
        self.consecutive_opens = 0;
        self.last_open_duration = None;
    }

    fn transition_to(&mut self, state: State, open_duration: Option<Duration>) {
        let from = self.state();
        self.state = state;
        self.generation += 1;
        self.record_transition(from, open_duration);
    }

    /// Of two changes in one step, from the first one's beginning to the last one's end.
    fn record_transition(&mut self, from: BreakerState, open_duration: Option<Duration>) {
        let from = self
            .pending_transition
            .take()
            .map_or(from, |pending| pending.from);
        let to = self.state();
        if from != to {
            self.pending_transition = Some(StateTransition {
                from,
                to,
                open_duration,
            });
        }
    }
}
