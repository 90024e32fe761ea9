//! [`Retrier`]: the decisions of one retry policy, with the budget that its calls share.

use std::time::Duration;

use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::budget::RetryBudget;
use super::config::{RetryConfig, RetryConfigError};
use super::decision::{Decision, FailedAttempt};
use crate::clock::{CachedNow, Clock};
use crate::lock::lock_with_backoff;

/// What the calls through one retry policy share.
#[derive(Debug)]
pub(crate) struct Retrier {
    clock: Clock,
    shared: Mutex<Shared>,
}

#[derive(Debug)]
struct Shared {
    config: RetryConfig,
    budget: Option<RetryBudget>,
    rng: ChaCha8Rng,
}

impl Retrier {
    /// `seed` decides the jitter of its delays.
    pub(crate) fn new(config: RetryConfig, seed: u64) -> Self {
        let shared = Shared {
            budget: config.new_budget(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            config,
        };
        Self {
            clock: Clock::new(),
            shared: Mutex::new(shared),
        }
    }

    /// Decides by other settings from now on. What calls and repeats of the last seconds have taken
    /// from the budget stays taken.
    pub(crate) fn reconfigure(&self, config: &RetryConfig) -> Result<(), RetryConfigError> {
        config.validate()?;
        let mut shared = self.shared.lock();
        shared.budget = match (shared.budget.take(), config.budget) {
            (Some(mut budget), Some(budget_config)) => {
                budget.reconfigure(budget_config);
                Some(budget)
            }
            (_, budget_config) => budget_config.map(RetryBudget::new),
        };
        shared.config = config.clone();
        Ok(())
    }

    /// Counts a call, for the share of them that may be repeated.
    #[inline(never)]
    pub(crate) fn record_call(&self, now: &mut CachedNow) {
        if let Some(budget) = &mut lock_with_backoff(&self.shared).budget {
            budget.deposit(now.since_origin(&self.clock));
        }
    }

    /// Whether an attempt of this number may be followed by another.
    pub(crate) fn has_attempts_left(&self, number: u32) -> bool {
        number < lock_with_backoff(&self.shared).config.max_attempts
    }

    /// Decides about an attempt that failed; a repeat was withdrawn from the budget at
    /// `failed.now`.
    pub(crate) fn decide(
        &self,
        mut failed: FailedAttempt,
        now: &mut CachedNow,
    ) -> (Decision, Duration) {
        failed.now = now.since_origin(&self.clock);
        let mut shared = lock_with_backoff(&self.shared);
        let Shared {
            config: settings,
            budget: ledger,
            rng,
        } = &mut *shared;
        let decision = settings.decide(&failed, ledger.as_mut(), rng);
        (decision, failed.now)
    }

    /// How many repeats its budget has room for, where it has one.
    pub(crate) fn budget_available(&self, now: &mut CachedNow) -> Option<u64> {
        let mut shared = lock_with_backoff(&self.shared);
        let budget = shared.budget.as_mut()?;
        Some(budget.available(now.since_origin(&self.clock)))
    }

    /// Whether its budget remembers repeats.
    pub(crate) fn has_retries(&self, now: &mut CachedNow) -> bool {
        let mut shared = lock_with_backoff(&self.shared);
        let budget = shared.budget.as_mut();
        budget.is_some_and(|budget| budget.has_retries(now.since_origin(&self.clock)))
    }

    /// Withdraws an attempt from the budget that is begun beside others, if there is room for it.
    pub(crate) fn try_withdraw(&self, now: &mut CachedNow) -> bool {
        let mut shared = lock_with_backoff(&self.shared);
        let budget = shared.budget.as_mut();
        budget.is_none_or(|budget| budget.try_withdraw(now.since_origin(&self.clock)))
    }

    /// Gives back what a call withdrew that was dropped before its repeat began.
    #[inline(never)]
    pub(crate) fn refund(&self, withdrawn_at: Duration) {
        if let Some(budget) = &mut lock_with_backoff(&self.shared).budget {
            budget.refund(withdrawn_at);
        }
    }
}
