//! [`HalfOpenTrial`]: admits and evaluates the trial calls of a half-open breaker.

use std::time::Duration;

use rand_core::Rng;

use super::config::{CircuitBreakerConfig, HalfOpen};
use super::window::{CallSample, Counts};
use crate::backoff::random_fraction;
use crate::ratio;

/// The fraction of calls admitted in each ramp step.
const RAMP_FRACTIONS: [f64; 6] = [0.001, 0.01, 0.05, 0.1, 0.25, 0.5];

/// The failure rate threshold for trial calls if none is configured.
const DEFAULT_FAILURE_RATE: f64 = 0.5;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct HalfOpenTrial {
    /// The time at which the latest trial call was admitted. For a ramp, the time at which the
    /// current step started. A step restarts if it passes without a completed call and another call
    /// is admitted in place of those that hang.
    started_at: Duration,
    /// The number of admitted calls that have not completed.
    in_flight: u32,
    completed: Counts,
    consecutive_failures: u32,
    kind: TrialKind,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum TrialKind {
    Calls(u32),
    Ramp {
        step_duration: Duration,
        step: usize,
    },
}

/// The decision that ends the trial of a half-open breaker.
#[derive(Debug, Clone, Copy)]
pub(super) enum TrialVerdict {
    /// The service has recovered.
    Close,
    /// The trial calls reached a threshold.
    Reopen,
}

impl HalfOpenTrial {
    pub(super) fn new(config: &CircuitBreakerConfig, now: Duration) -> Self {
        let kind = match config.half_open {
            HalfOpen::Calls(calls) => TrialKind::Calls(calls),
            HalfOpen::Ramp(step_duration) => TrialKind::Ramp {
                step_duration,
                step: 0,
            },
        };

        Self {
            started_at: now,
            in_flight: 0,
            completed: Counts::default(),
            consecutive_failures: 0,
            kind,
        }
    }

    /// Returns whether another trial call is admitted, and reserves a permit for it if so.
    pub(super) fn try_admit(&mut self, now: Duration, rng: &mut (impl Rng + ?Sized)) -> bool {
        // Also advance the ramp on admission. With infrequent, fast calls, no call may be in flight
        // to complete after the step has elapsed.
        if let TrialKind::Ramp {
            step_duration,
            step,
        } = self.kind
            && self.completed.calls > 0
            && now.saturating_sub(self.started_at) >= step_duration
        {
            self.next_step(step_duration, step, now);
        }

        let admitted = match self.kind {
            TrialKind::Calls(max_calls) => {
                let has_capacity = self.in_flight + self.completed.calls < max_calls;
                if has_capacity {
                    self.started_at = now;
                }
                has_capacity
            }
            TrialKind::Ramp {
                step_duration,
                step,
            } => {
                // A step needs at least one completed call, so admit a probe regardless of the
                // fraction if none is in flight or the one in flight has stalled.
                let is_stalled =
                    self.in_flight > 0 && now.saturating_sub(self.started_at) >= step_duration;
                let needs_probe = self.completed.calls == 0 && (self.in_flight == 0 || is_stalled);
                if needs_probe && is_stalled {
                    self.started_at = now;
                }

                needs_probe || random_fraction(rng) < RAMP_FRACTIONS[step]
            }
        };

        if admitted {
            self.in_flight = self.in_flight.saturating_add(1);
        }
        admitted
    }

    /// Releases the permit of a trial call without recording a result.
    pub(super) fn release(&mut self) {
        debug_assert!(self.in_flight > 0, "a trial call must be in flight");
        self.in_flight -= 1;
    }

    /// Records a completed trial call. Returns `None` if the trial continues.
    pub(super) fn record(
        &mut self,
        sample: CallSample,
        config: &CircuitBreakerConfig,
        now: Duration,
    ) -> Option<TrialVerdict> {
        self.release();
        self.completed.add(sample);
        self.consecutive_failures = if sample.failed {
            self.consecutive_failures + 1
        } else {
            0
        };

        match self.kind {
            TrialKind::Calls(max_calls) => self.evaluate_calls(max_calls, config),
            TrialKind::Ramp {
                step_duration,
                step,
            } => self.evaluate_ramp_step(step_duration, step, config, now),
        }
    }

    /// Returns whether all trial calls have been admitted and `half_open_timeout` has elapsed since
    /// the last one was. A ramp never times out, because it keeps admitting calls.
    pub(super) fn is_timed_out(&self, config: &CircuitBreakerConfig, now: Duration) -> bool {
        let TrialKind::Calls(max_calls) = self.kind else {
            return false;
        };

        let all_admitted = self.in_flight + self.completed.calls >= max_calls;
        all_admitted && now.saturating_sub(self.started_at) >= config.effective_half_open_timeout()
    }

    /// Returns `Reopen` as soon as a threshold is reached, `Close` once all `max_calls` trial calls
    /// have completed, and `None` until then. Rates are fractions of `max_calls`, not of the calls
    /// completed so far.
    fn evaluate_calls(
        &self,
        max_calls: u32,
        config: &CircuitBreakerConfig,
    ) -> Option<TrialVerdict> {
        if self.exceeds_thresholds(max_calls, config) {
            Some(TrialVerdict::Reopen)
        } else if self.completed.calls == max_calls {
            Some(TrialVerdict::Close)
        } else {
            None
        }
    }

    fn evaluate_ramp_step(
        &mut self,
        step_duration: Duration,
        step: usize,
        config: &CircuitBreakerConfig,
        now: Duration,
    ) -> Option<TrialVerdict> {
        if self.exceeds_thresholds(self.completed.calls, config) {
            return Some(TrialVerdict::Reopen);
        }

        if now.saturating_sub(self.started_at) < step_duration {
            return None;
        }

        if step + 1 == RAMP_FRACTIONS.len() {
            return Some(TrialVerdict::Close);
        }

        self.next_step(step_duration, step, now);
        None
    }

    /// Starts the ramp step after `step`, which admits a larger fraction of calls. Does nothing if
    /// `step` is the last one, which ends only when a call completes after `step_duration`.
    fn next_step(&mut self, step_duration: Duration, step: usize, now: Duration) {
        if step + 1 < RAMP_FRACTIONS.len() {
            self.kind = TrialKind::Ramp {
                step_duration,
                step: step + 1,
            };
            self.started_at = now;
            self.completed = Counts::default();
        }
    }

    /// Returns whether the failed or slow calls reach a threshold, with rates computed over `calls`
    /// calls.
    fn exceeds_thresholds(&self, calls: u32, config: &CircuitBreakerConfig) -> bool {
        let Counts { failed, slow, .. } = self.completed;
        let reached = |rate: f64, count: u32| ratio::reaches(count, calls, rate);
        let failure_rate = config.failure_rate.unwrap_or(DEFAULT_FAILURE_RATE);

        let too_many_consecutive = config
            .consecutive_failures
            .is_some_and(|limit| self.consecutive_failures >= limit);
        let too_many_failed = reached(failure_rate, failed);
        let too_many_slow = config
            .slow_calls
            .is_some_and(|limit| reached(limit.rate_threshold, slow));

        too_many_consecutive || too_many_failed || too_many_slow
    }
}
