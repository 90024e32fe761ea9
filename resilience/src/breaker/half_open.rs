//! [`Trial`]: the calls by which a half-open breaker finds out whether the service works again.

use std::time::Duration;

use rand_core::Rng;

use super::config::{CircuitBreakerConfig, HalfOpen};
use super::window::{CallSample, Counts};
use crate::backoff::random_fraction;

/// The shares of calls that a ramp admits, step by step.
const RAMP_FRACTIONS: [f64; 6] = [0.001, 0.01, 0.05, 0.1, 0.25, 0.5];

/// The share of failures that is too many where no rate is set.
const DEFAULT_FAILURE_RATE: f64 = 0.5;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct HalfOpenTrial {
    /// When the last of its calls was let in; for a ramp, when this step of it began.
    started_at: Duration,
    /// Calls that are admitted and have not ended.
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

    /// Whether one more call may be made; it has its place then.
    pub(super) fn try_admit(&mut self, now: Duration, rng: &mut (impl Rng + ?Sized)) -> bool {
        // Where calls are rare and quick, none may end after the time of a step.
        if let TrialKind::Ramp {
            step_duration: every,
            step,
        } = self.kind
            && self.completed.calls > 0
            && now.saturating_sub(self.started_at) >= every
        {
            self.next_step(every, step, now);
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
                step_duration: every,
                step,
            } => {
                // Nobody would learn anything of a step without a call that ends.
                let is_stalled = self.in_flight > 0 && now.saturating_sub(self.started_at) >= every;
                let needs_probe = self.completed.calls == 0 && (self.in_flight == 0 || is_stalled);
                if needs_probe && is_stalled {
                    self.started_at = now;
                }
                needs_probe || random_fraction(rng) < RAMP_FRACTIONS[step]
            }
        };
        self.in_flight = self.in_flight.saturating_add(admitted.into());
        admitted
    }

    /// A call that decides nothing gives its place back.
    pub(super) fn release(&mut self) {
        debug_assert!(self.in_flight > 0, "a place that is given back was taken");
        self.in_flight -= 1;
    }

    /// Counts a call that ended. `true` when the service works again, `false` when it does not.
    pub(super) fn record(
        &mut self,
        sample: CallSample,
        config: &CircuitBreakerConfig,
        now: Duration,
    ) -> Option<bool> {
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
                step_duration: every,
                step,
            } => self.evaluate_ramp_step(every, step, config, now),
        }
    }

    /// Whether its calls have had their time. A ramp goes on admitting others.
    pub(super) fn is_timed_out(&self, config: &CircuitBreakerConfig, now: Duration) -> bool {
        matches!(self.kind, TrialKind::Calls(max_calls) if self.in_flight + self.completed.calls >= max_calls)
            && now.saturating_sub(self.started_at) >= config.half_open_timeout
    }

    /// The rate over all calls of the trial, as soon as those that are left can't change it.
    fn evaluate_calls(&self, max_calls: u32, config: &CircuitBreakerConfig) -> Option<bool> {
        if self.exceeds_thresholds(max_calls, config) {
            return Some(false);
        }
        (self.completed.calls == max_calls).then_some(true)
    }

    fn evaluate_ramp_step(
        &mut self,
        step_duration: Duration,
        step: usize,
        config: &CircuitBreakerConfig,
        now: Duration,
    ) -> Option<bool> {
        if self.exceeds_thresholds(self.completed.calls, config) {
            return Some(false);
        }
        if now.saturating_sub(self.started_at) < step_duration {
            return None;
        }
        if step + 1 == RAMP_FRACTIONS.len() {
            return Some(true);
        }
        self.next_step(step_duration, step, now);
        None
    }

    /// Goes on to the next step; the last one stays until a call ends after its time.
    fn next_step(&mut self, step_duration: Duration, step: usize, now: Duration) {
        if step + 1 < RAMP_FRACTIONS.len() {
            let step = step + 1;
            self.kind = TrialKind::Ramp {
                step_duration,
                step,
            };
            (self.started_at, self.completed) = (now, Counts::default());
        }
    }

    /// Whether too many of `calls` calls have failed or were slow.
    fn exceeds_thresholds(&self, calls: u32, config: &CircuitBreakerConfig) -> bool {
        let Counts { failed, slow, .. } = self.completed;
        let reached =
            |rate: f64, count: u32| count > 0 && f64::from(count) >= rate * f64::from(calls);
        let failure_rate = config.failure_rate.unwrap_or(DEFAULT_FAILURE_RATE);
        let too_many_consecutive = config
            .consecutive_failures
            .is_some_and(|limit| self.consecutive_failures >= limit);
        too_many_consecutive
            || reached(failure_rate, failed)
            || config
                .slow_calls
                .is_some_and(|limit| reached(limit.rate_threshold, slow))
    }
}
