//! [`Hedger`]: one hedge policy at work, with what it knows of its calls, and [`HedgeSchedule`], one
//! call.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::config::{HedgeConfig, HedgeConfigError, HedgeDelay};
use super::latencies::LatencyWindow;
use crate::classification::Classification;
use crate::clock::{CachedNow, Clock};
use crate::retry::RetryBudget;
use crate::sync::{AtomicU64, Mutex, lock_with_backoff};

/// Stands for a delay that is not known yet.
const UNKNOWN_DELAY: u64 = u64::MAX;

/// What the calls through one hedge policy share.
#[derive(Debug)]
pub(crate) struct Hedger {
    config: HedgeConfig,
    clock: Clock,
    budget: Option<Mutex<RetryBudget>>,
    adaptive_delay: Option<AdaptiveDelay>,
}

/// What a quantile has learnt of the calls.
#[derive(Debug)]
struct AdaptiveDelay {
    quantile: f64,
    min_delay: Duration,
    latencies: Mutex<LatencyWindow>,
    /// The delay that follows from them, in nanoseconds, so that calls read it without the lock.
    delay: AtomicU64,
}

/// The attempts of one call that run, or may still be begun.
#[derive(Debug)]
pub(crate) struct HedgeSchedule {
    started_at: Instant,
    /// How long after one the next is begun; `None` where there is to be none.
    delay: Option<Duration>,
    /// How many were begun, or would have been.
    attempts_started: u32,
    max_attempts: u32,
}

impl Hedger {
    pub(crate) fn new(config: HedgeConfig) -> Result<Self, HedgeConfigError> {
        config.validate()?;
        let adaptive_delay = match config.delay {
            HedgeDelay::Fixed(_) => None,
            HedgeDelay::Quantile {
                quantile: share,
                min,
            } => Some(AdaptiveDelay {
                quantile: share,
                min_delay: min,
                latencies: Mutex::new(LatencyWindow::new()),
                delay: AtomicU64::new(UNKNOWN_DELAY),
            }),
        };
        Ok(Self {
            config,
            clock: Clock::new(),
            budget: config
                .budget_config()
                .map(|budget_config| Mutex::new(RetryBudget::new(budget_config))),
            adaptive_delay,
        })
    }

    /// The same by other settings, with the latencies that are known and what is taken from the
    /// budget. Calls under way end where they began.
    pub(crate) fn reconfigured(&self, config: HedgeConfig) -> Result<Self, HedgeConfigError> {
        let mut hedger = Self::new(config)?;
        hedger.clock = self.clock;
        if let (Some(from), Some(budget_config)) = (&self.budget, config.budget_config()) {
            let mut budget = lock_with_backoff(from).clone();
            budget.reconfigure(budget_config);
            hedger.budget = Some(Mutex::new(budget));
        }
        if let (Some(from), Some(to)) = (&self.adaptive_delay, &mut hedger.adaptive_delay) {
            *to.latencies.get_mut() = lock_with_backoff(&from.latencies).clone();
            to.update(&lock_with_backoff(&to.latencies));
        }
        Ok(hedger)
    }

    /// Begins the first attempt of a call.
    #[inline(never)]
    pub(crate) fn start_call(&self, idempotent: bool, now: &mut CachedNow) -> HedgeSchedule {
        if let Some(budget) = &self.budget {
            lock_with_backoff(budget).deposit(now.since_origin(&self.clock));
        }
        HedgeSchedule {
            started_at: now.instant(),
            delay: self.delay().filter(|_| idempotent),
            attempts_started: 1,
            max_attempts: self.config.max_attempts,
        }
    }

    /// Withdraws another attempt from its own budget, if that has room for it.
    pub(crate) fn try_withdraw(&self, now: &mut CachedNow) -> bool {
        let withdraw = |budget: &Mutex<RetryBudget>| {
            lock_with_backoff(budget).try_withdraw(now.since_origin(&self.clock))
        };
        self.budget.as_ref().is_none_or(withdraw)
    }

    /// Learns from a call that has ended so, or was dropped.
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
        // Of what has failed or was dropped we know how long an answer takes at least; that says
        // something where it is longer than the delay.
        let overdue = schedule.delay.is_some_and(|delay| elapsed >= delay);
        if classification == Some(Classification::Success) || overdue {
            let mut latencies = lock_with_backoff(&adaptive_delay.latencies);
            latencies.record(elapsed);
            adaptive_delay.update(&latencies);
        }
    }

    /// Whether it knows how long calls take, or its own budget remembers hedges.
    pub(crate) fn has_history(&self, now: &mut CachedNow) -> bool {
        let has_hedged = |budget: &Mutex<RetryBudget>| {
            lock_with_backoff(budget).has_retries(now.since_origin(&self.clock))
        };
        self.adaptive_delay.is_some() && self.delay().is_some()
            || self.budget.as_ref().is_some_and(has_hedged)
    }

    /// After which time another attempt is begun, where that is known.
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
    /// Goes by what is known now, if that is enough.
    fn update(&self, latencies: &LatencyWindow) {
        if let Some(latency) = latencies.quantile(self.quantile) {
            let delay = u64::try_from(latency.max(self.min_delay).as_nanos());
            self.delay
                .store(delay.unwrap_or(UNKNOWN_DELAY), Ordering::Relaxed);
        }
    }
}

impl HedgeSchedule {
    /// When another attempt is to be begun, unless there is an answer before.
    pub(crate) fn next_attempt_at(&self) -> Option<Instant> {
        let delay = self
            .delay
            .filter(|_| self.attempts_started < self.max_attempts)?;
        self.started_at
            .checked_add(delay.saturating_mul(self.attempts_started))
    }

    /// The time of the next has come.
    pub(crate) fn advance(&mut self) {
        self.attempts_started += 1;
    }
}
