//! The circuit breaker state machine. The caller supplies the time, randomness and locking.

use std::time::Duration;

use rand_core::Rng;

use super::config::{CircuitBreakerConfig, OnCancel};
use super::fast_path::FastPathBounds;
use super::half_open::{HalfOpenTrial, TrialVerdict};
use super::observable_state::{BreakerState, ManualControl, StateTransition};
use super::permit::{CallNotPermitted, CallResult, Permit};
use super::window::{CallSample, Counts, SlidingWindow};
use crate::classification::Classification;
use crate::ratio;

/// The state machine of a circuit breaker.
///
/// Every `now` argument is the time since the same origin. A value earlier than a previous one is
/// clamped to the latest value seen.
#[derive(Debug, Clone)]
pub(super) struct BreakerCore {
    config: CircuitBreakerConfig,
    control: ManualControl,
    state: State,
    generation: u64,
    window: SlidingWindow,
    /// The last `min_calls` calls, if the window is the default. Only a failed or slow call is
    /// evaluated with them, so old failures never make a success open the breaker, and successes
    /// can still be counted without locking.
    fallback_window: Option<SlidingWindow>,
    consecutive_failures: u32,
    /// The number of times the breaker has opened since it was last closed.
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
    /// Creates a closed breaker. `config` must pass [`CircuitBreakerConfig::validate`].
    #[must_use]
    pub(super) fn new(config: CircuitBreakerConfig) -> Self {
        debug_assert_eq!(config.validate(), Ok(()), "config must be valid");

        Self {
            control: ManualControl::Automatic,
            state: State::Closed,
            generation: 0,
            window: SlidingWindow::new(config.effective_window()),
            fallback_window: config.fallback_window().map(SlidingWindow::new),
            config,
            consecutive_failures: 0,
            consecutive_opens: 0,
            last_open_duration: None,
            last_now: Duration::ZERO,
            pending_transition: None,
        }
    }

    /// Acquires a permit for one call.
    ///
    /// # Errors
    ///
    /// Returns [`CallNotPermitted`] if the breaker is open or forced open, or if it is half-open
    /// and does not admit the call as a trial call.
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

    /// Records the result of a call, which may open or close the breaker. Does nothing if the
    /// breaker is disabled or has changed state since `permit` was issued.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "consuming the permit prevents recording a call twice"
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
        if !result.classification.is_counted() {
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

        self.consecutive_failures = if failed {
            self.consecutive_failures.saturating_add(1)
        } else {
            0
        };

        match &mut self.state {
            State::Closed => {
                let counts = self.add_sample(sample, now);
                if self.control == ManualControl::Automatic && self.should_trip(counts) {
                    self.open(now, result.retry_after, rng);
                }
            }
            State::HalfOpen(trial) => match trial.record(sample, &self.config, now) {
                Some(TrialVerdict::Close) => self.close(),
                Some(TrialVerdict::Reopen) => self.open(now, result.retry_after, rng),
                None => {}
            },
            // An open breaker issues no permits, and earlier permits have an older generation.
            State::Open { .. } => debug_assert!(false, "an open breaker must not issue permits"),
        }
    }

    /// Records a call that was dropped before it completed, according to `on_cancel`.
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

    /// Sets the breaker's manual override, ends any open or half-open state, and resets the window
    /// and all counters.
    pub(super) fn set_control(&mut self, control: ManualControl) {
        let from = self.state();
        self.control = control;
        self.reset_counters();

        self.state = State::Closed;
        self.generation += 1;
        self.record_transition(from, None);
    }

    /// Applies `config` and resizes the sliding window if needed. The breaker stays in its current
    /// state.
    pub(super) fn reconfigure(&mut self, config: CircuitBreakerConfig, now: Duration) {
        debug_assert_eq!(config.validate(), Ok(()), "config must be valid");

        let now = self.advance_clock(now);
        if config.effective_window() != self.config.effective_window() {
            self.window = self.window.resized(config.effective_window(), now);
        }

        let previous = self.fallback_window.take();
        self.fallback_window = config.fallback_window().map(|window| match previous {
            Some(mut previous) => previous.resized(window, now),
            None => SlidingWindow::new(window),
        });

        self.config = config;
    }

    /// Returns the current state. An open breaker becomes half-open only on the first call after
    /// its open duration has elapsed.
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

    /// Returns the state transition since this method was last called, if any. Several transitions
    /// are merged into one, or into none if they end in the state where they began.
    pub(super) fn take_transition(&mut self) -> Option<StateTransition> {
        self.pending_transition.take()
    }

    /// Returns the breaker's generation, a counter of state transitions. A call's result is ignored
    /// if the generation has changed since its permit was issued.
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns how many calls must be dropped in a row before that is worth a warning, or `None` if
    /// dropped calls count as failures.
    pub(super) fn dropped_calls_to_report(&self) -> Option<u32> {
        (self.config.on_cancel != OnCancel::Failure).then_some(self.config.min_calls)
    }

    /// Returns whether calls need timestamps even while the breaker is closed.
    pub(super) fn needs_clock(&self) -> bool {
        self.control != ManualControl::Disable
            && (self.window.is_time_based() || self.config.slow_calls.is_some())
    }

    /// Returns whether recording a success would change nothing.
    pub(super) fn is_success_noop(&self) -> bool {
        // A window full of successes implies that `consecutive_failures` is already zero.
        let is_all_success = !self.needs_clock() && self.window.is_all_success();
        self.control == ManualControl::Disable || (self.state == State::Closed && is_all_success)
    }

    /// Returns the time at which the open state ends, or `None` if the breaker is not open.
    pub(super) fn open_until(&self) -> Option<Duration> {
        match self.state {
            State::Open { until } => Some(until),
            State::Closed | State::HalfOpen(_) => None,
        }
    }

    /// Returns the remaining open duration, or `None` if the breaker is not open. Returns zero if
    /// the duration has elapsed but no call has arrived since.
    #[must_use]
    pub(super) fn open_remaining(&self, now: Duration) -> Option<Duration> {
        let until = self.open_until()?;
        Some(until.saturating_sub(now.max(self.last_now)))
    }

    /// Returns the bounds within which successes may be counted without locking, or `None` if every
    /// call must be recorded in the state machine.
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
            max_elapsed: self.config.slow_call_threshold().unwrap_or(Duration::MAX),
        })
    }

    /// Returns whether a success could open the breaker, for example by bringing a window with
    /// failures up to `min_calls`.
    pub(super) fn success_may_trip(&self) -> bool {
        let counts = self.window.last_counts();
        let is_healthy = counts.failed == 0 && counts.slow == 0;
        let has_min_calls = counts.calls >= self.config.min_calls;
        !is_healthy && (!has_min_calls || self.should_trip(counts))
    }

    /// Adds `calls` successes that were counted without locking to the window. Resets the count of
    /// consecutive failures, unless `calls` is zero.
    pub(super) fn add_successes(&mut self, calls: u32) {
        if calls > 0 {
            self.consecutive_failures = 0;
            self.window.add_successes(calls);
            if let Some(fallback) = &mut self.fallback_window {
                fallback.add_successes(calls);
            }
        }
    }

    /// Returns the call counts of the window at `now`.
    #[must_use]
    pub(super) fn counts(&mut self, now: Duration) -> Counts {
        let now = self.advance_clock(now);
        self.window.counts(now)
    }

    /// Returns whether the window holds a failed or slow call, or a consecutive-failure threshold
    /// is configured and the count of consecutive failures is nonzero.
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

    /// Records `sample`, and returns the counts to compare with the thresholds.
    fn add_sample(&mut self, sample: CallSample, now: Duration) -> Counts {
        let counts = self.window.add(sample, now);
        let Some(fallback) = &mut self.fallback_window else {
            return counts;
        };

        let last_calls = fallback.add(sample, now);
        let has_too_few_calls = counts.calls < self.config.min_calls;
        if has_too_few_calls && (sample.failed || sample.slow) {
            last_calls
        } else {
            counts
        }
    }

    fn should_trip(&self, counts: Counts) -> bool {
        if counts.failed == 0 && counts.slow == 0 {
            return false;
        }

        let config = &self.config;
        let reached = |rate: f64, count: u32| ratio::reaches(count, counts.calls, rate);
        let too_many_consecutive = config
            .consecutive_failures
            .is_some_and(|limit| self.consecutive_failures >= limit);
        if too_many_consecutive {
            return true;
        }

        if counts.calls < config.min_calls {
            return false;
        }

        let too_many_failed = config
            .failure_rate
            .is_some_and(|rate| reached(rate, counts.failed));
        let too_many_slow = config
            .slow_calls
            .is_some_and(|slow| reached(slow.rate_threshold, counts.slow));
        too_many_failed || too_many_slow
    }

    /// Reopens a half-open breaker if its trial calls have not all completed within
    /// `half_open_timeout` of the start of the last one.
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
        if let Some(fallback) = &mut self.fallback_window {
            fallback.clear();
        }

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

    /// Stores the transition from `from` to the current state for `take_transition`. If an earlier
    /// transition has not been taken yet, its `from` state is used instead. Nothing is stored if
    /// the two states are the same.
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
