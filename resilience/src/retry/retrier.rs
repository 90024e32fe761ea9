//! [`Retrier`]: a thread-safe retry policy with a budget that all its calls share.

use std::time::Duration;

use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::budget::RetryBudget;
use super::config::{RetryConfig, RetryConfigError};
use super::decision::{Decision, FailedAttempt};
use crate::clock::{CachedNow, Clock};
use crate::lock_backoff::lock_with_backoff;

/// The configuration, budget and random number generator shared by the calls through one retry
/// policy.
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
    /// Creates a retrier. `seed` seeds the jitter of the backoff delays.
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

    /// Replaces the configuration. If the budget remains enabled, it keeps its recorded calls and
    /// retries.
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

    /// Deposits a new call into the retry budget.
    #[inline(never)]
    pub(crate) fn record_call(&self, now: &mut CachedNow) {
        if let Some(budget) = &mut lock_with_backoff(&self.shared).budget {
            budget.deposit(now.since_origin(&self.clock));
        }
    }

    /// Returns whether `max_attempts` allows another attempt after attempt `number`.
    pub(crate) fn has_attempts_left(&self, number: u32) -> bool {
        number < lock_with_backoff(&self.shared).config.max_attempts
    }

    /// Decides whether to retry `failed`. Also returns the time of the decision, which `refund`
    /// needs to undo the withdrawal.
    pub(crate) fn decide(
        &self,
        mut failed: FailedAttempt,
        now: &mut CachedNow,
    ) -> (Decision, Duration) {
        failed.now = now.since_origin(&self.clock);
        let mut shared = lock_with_backoff(&self.shared);
        let Shared {
            config,
            budget,
            rng,
        } = &mut *shared;
        let decision = config.decide(&failed, budget.as_mut(), rng);
        (decision, failed.now)
    }

    /// Returns the number of retries available in the budget, or `None` if there is no budget.
    pub(crate) fn budget_available(&self, now: &mut CachedNow) -> Option<u64> {
        let mut shared = lock_with_backoff(&self.shared);
        let budget = shared.budget.as_mut()?;
        Some(budget.available(now.since_origin(&self.clock)))
    }

    /// Returns whether the budget's window contains any retries.
    pub(crate) fn has_retries(&self, now: &mut CachedNow) -> bool {
        let mut shared = lock_with_backoff(&self.shared);
        let budget = shared.budget.as_mut();
        budget.is_some_and(|budget| budget.has_retries(now.since_origin(&self.clock)))
    }

    /// Withdraws one hedged attempt from the budget. Returns `false` if the budget is exhausted.
    pub(crate) fn try_withdraw(&self, now: &mut CachedNow) -> bool {
        let mut shared = lock_with_backoff(&self.shared);
        let budget = shared.budget.as_mut();
        budget.is_none_or(|budget| budget.try_withdraw(now.since_origin(&self.clock)))
    }

    /// Refunds the withdrawal of a call that was dropped before its retry started.
    #[inline(never)]
    pub(crate) fn refund(&self, withdrawn_at: Duration) {
        if let Some(budget) = &mut lock_with_backoff(&self.shared).budget {
            budget.refund(withdrawn_at);
        }
    }
}
