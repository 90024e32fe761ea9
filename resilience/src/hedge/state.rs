//! [`Hedger`], the shared state of a hedge policy, and [`HedgeSchedule`], the state of one call.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::config::{HedgeConfig, HedgeDelay};
use super::latency_window::LatencyWindow;
use crate::classification::Classification;
use crate::clock::{CachedNow, Clock};
use crate::config_error::ConfigError;
use crate::retry::RetryBudget;
use crate::sync_primitives::{AtomicU64, Mutex, lock_with_backoff};

/// Sentinel for a hedge delay that is not known yet, because too few latencies have been recorded.
const UNKNOWN_DELAY: u64 = u64::MAX;

/// The state shared by all calls through one hedge policy.
#[derive(Debug)]
pub(crate) struct Hedger {
    config: HedgeConfig,
    clock: Clock,
    budget: Option<Mutex<RetryBudget>>,
    adaptive_delay: Option<AdaptiveDelay>,
}

/// A hedge delay computed from a quantile of recent latencies.
#[derive(Debug)]
struct AdaptiveDelay {
    quantile: f64,
    min_delay: Duration,
    latencies: Mutex<LatencyWindow>,
    /// The current hedge delay in nanoseconds, cached so that calls can read it without the lock.
    delay: AtomicU64,
}

/// The timing of the attempts of one call.
#[derive(Debug)]
pub(crate) struct HedgeSchedule {
    started_at: Instant,
    /// Time between attempts, or `None` if this call is not hedged or the delay is not known yet.
    delay: Option<Duration>,
    /// When the next attempt is due if none fails before then.
    next_at: Option<Instant>,
    /// When the latest delay that the service requested ends. No attempt starts before then.
    pushback_until: Option<Instant>,
    /// Number of attempts that have come due so far, including the first attempt and any hedged
    /// attempts that were not sent, for example because the budget was exhausted.
    attempts_started: u32,
    max_attempts: u32,
}

impl Hedger {
    pub(crate) fn new(config: HedgeConfig) -> Result<Self, ConfigError> {
        config.validate()?;

        let adaptive_delay = match config.delay {
            HedgeDelay::Fixed(_) => None,
            HedgeDelay::Quantile { quantile, min } => Some(AdaptiveDelay {
                quantile,
                min_delay: min,
                latencies: Mutex::new(LatencyWindow::new()),
                delay: AtomicU64::new(UNKNOWN_DELAY),
            }),
        };

        Ok(Self {
            config,
            clock: Clock::new(),
            budget: config.new_budget().map(Mutex::new),
            adaptive_delay,
        })
    }

    /// Returns a hedger for `config` that inherits the recorded latencies and the budget usage.
    /// Calls in flight finish on the old hedger.
    pub(crate) fn reconfigured(&self, config: HedgeConfig) -> Result<Self, ConfigError> {
        let mut hedger = Self::new(config)?;
        hedger.clock = self.clock;

        if let (Some(from), Some(budget_config)) = (&self.budget, config.budget_config()) {
            let mut budget = lock_with_backoff(from).clone();
            budget.reconfigure(budget_config);
            hedger.budget = Some(Mutex::new(budget.with_reserve_for(config.max_attempts)));
        }

        if let (Some(from), Some(to)) = (&self.adaptive_delay, &mut hedger.adaptive_delay) {
            *to.latencies.get_mut() = lock_with_backoff(&from.latencies).clone();
            to.update(&lock_with_backoff(&to.latencies));
        }

        Ok(hedger)
    }

    /// Counts a new call toward the hedge's own budget, and returns the call's schedule. The
    /// schedule has no hedged attempts unless the call is `idempotent`. While the hedge delay is
    /// unknown, only a failure starts one.
    #[inline(never)]
    pub(crate) fn start_call(&self, idempotent: bool, now: &mut CachedNow) -> HedgeSchedule {
        if let Some(budget) = &self.budget {
            lock_with_backoff(budget).deposit(now.since_origin(&self.clock));
        }

        let started_at = now.instant();
        let delay = self.delay().filter(|_| idempotent);
        HedgeSchedule {
            started_at,
            delay,
            next_at: delay.and_then(|delay| started_at.checked_add(delay)),
            pushback_until: None,
            attempts_started: 1,
            max_attempts: if idempotent {
                self.config.max_attempts
            } else {
                1
            },
        }
    }

    /// Tries to withdraw one attempt from the hedge's own budget. Always succeeds if there is no
    /// budget.
    pub(crate) fn try_withdraw(&self, now: &mut CachedNow) -> bool {
        match &self.budget {
            Some(budget) => lock_with_backoff(budget).try_withdraw(now.since_origin(&self.clock)),
            None => true,
        }
    }

    /// Records the latency of a finished call for a quantile-based hedge delay, if the call
    /// succeeded, or was eligible for hedging and lasted at least that delay. `classification` is
    /// `None` if the call was dropped.
    #[inline(never)]
    pub(crate) fn finish_call(
        &self,
        schedule: &HedgeSchedule,
        classification: Option<Classification>,
    ) {
        let Some(adaptive_delay) = &self.adaptive_delay else {
            return;
        };

        let elapsed = schedule.started_at.elapsed();

        // For a failed or dropped call, the elapsed time is only a lower bound on the latency. It
        // is informative only if it exceeds the hedge delay.
        let is_overdue = schedule.delay.is_some_and(|delay| elapsed >= delay);
        if classification == Some(Classification::Success) || is_overdue {
            let mut latencies = lock_with_backoff(&adaptive_delay.latencies);
            latencies.record(elapsed);
            adaptive_delay.update(&latencies);
        }
    }

    /// Returns whether dropping the hedger would lose state: a hedge delay computed from latencies,
    /// or recent hedged attempts counted in its own budget.
    pub(crate) fn has_history(&self, now: &mut CachedNow) -> bool {
        let has_hedged = |budget: &Mutex<RetryBudget>| {
            lock_with_backoff(budget).has_retries(now.since_origin(&self.clock))
        };
        let has_learned_delay = self.adaptive_delay.is_some() && self.delay().is_some();
        has_learned_delay || self.budget.as_ref().is_some_and(has_hedged)
    }

    /// Returns the current hedge delay, or `None` if there are too few samples.
    pub(crate) fn delay(&self) -> Option<Duration> {
        match (self.config.delay, &self.adaptive_delay) {
            (HedgeDelay::Fixed(delay), _) => Some(delay),
            (HedgeDelay::Quantile { .. }, Some(adaptive_delay)) => {
                match adaptive_delay.delay.load(Ordering::Relaxed) {
                    UNKNOWN_DELAY => None,
                    delay => Some(Duration::from_nanos(delay)),
                }
            }
            (HedgeDelay::Quantile { .. }, None) => None,
        }
    }
}

impl AdaptiveDelay {
    /// Recomputes the delay from `latencies`, if there are enough samples.
    fn update(&self, latencies: &LatencyWindow) {
        if let Some(latency) = latencies.quantile(self.quantile) {
            let delay = latency.max(self.min_delay);
            let nanos = u64::try_from(delay.as_nanos()).unwrap_or(UNKNOWN_DELAY);
            self.delay.store(nanos, Ordering::Relaxed);
        }
    }
}

impl HedgeSchedule {
    pub(crate) const fn has_attempts_left(&self) -> bool {
        self.attempts_started < self.max_attempts
    }

    /// Returns when the next attempt is due, or `None` if only a failure can start another.
    pub(crate) fn next_attempt_at(&self) -> Option<Instant> {
        self.next_at.filter(|_| self.has_attempts_left())
    }

    /// Moves on to the next attempt, once the current one has been started or skipped `at`.
    pub(crate) fn advance(&mut self, at: Instant) {
        self.attempts_started += 1;
        self.next_at = self.delay.and_then(|delay| at.checked_add(delay));
    }

    /// Records that the service asked for no attempt before `until`.
    pub(crate) fn push_back(&mut self, until: Instant) {
        self.pushback_until = self.pushback_until.max(Some(until));
    }

    /// Returns the rest of the delay that the service requested, or `None` if it is over.
    pub(crate) fn pushback_remaining(&self, now: Instant) -> Option<Duration> {
        let until = self.pushback_until.filter(|until| *until > now)?;
        Some(until - now)
    }
}
