//! [`Retrier`]: a thread-safe retry policy with a budget that all its calls share.
//!
//! # Design
//!
//! Every call makes a deposit into the budget, which needs the lock and the clock and would be most
//! of the cost of a call that succeeds. At high call rates, deposits are therefore counted in an
//! atomic and added in batches. A batch is dated at its start, so its calls can only leave the
//! window early, and the budget never allows more retries than with exact times.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::budget::RetryBudget;
use super::config::RetryConfig;
use super::decision::{Decision, FailedAttempt};
use crate::clock::{CachedNow, Clock};
use crate::config_error::ConfigError;
use crate::lock_backoff::lock_with_backoff;

/// The number of calls in the retry budget's current 100 ms bucket from which further calls are
/// counted in an atomic, without locking, and added to the budget later as a batch.
const BATCHING_THRESHOLD: u32 = 1_024;

/// The maximum number of calls that are counted without locking, and then added to the retry budget
/// as a batch. They are all recorded at the batch's start time, so they may expire early.
const BATCH_SIZE: u32 = 128;

/// The configuration, budget and random number generator shared by the calls through one retry
/// policy.
#[derive(Debug)]
pub(crate) struct Retrier {
    clock: Clock,
    /// The number of further calls that can be counted in the current batch, without locking the
    /// budget. Zero or negative if there is no batch or it is full.
    batch_remaining: AtomicI64,
    shared: Mutex<Shared>,
}

#[derive(Debug)]
struct Shared {
    config: RetryConfig,
    budget: Option<RetryBudget>,
    rng: ChaCha8Rng,
    is_batch_open: bool,
}

impl Retrier {
    /// Creates the shared state of a retry policy. `seed` seeds the jitter of the backoff delays.
    pub(crate) fn new(config: RetryConfig, seed: u64) -> Self {
        let shared = Shared {
            budget: config.new_budget(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            config,
            is_batch_open: false,
        };

        Self {
            clock: Clock::new(),
            batch_remaining: AtomicI64::new(0),
            shared: Mutex::new(shared),
        }
    }

    /// Replaces the configuration. If the budget remains enabled, it keeps its recorded calls and
    /// retries.
    pub(crate) fn reconfigure(&self, config: &RetryConfig) -> Result<(), ConfigError> {
        config.validate()?;

        let mut shared = self.lock();
        shared.budget = match (shared.budget.take(), config.budget) {
            (Some(mut budget), Some(budget_config)) => {
                budget.reconfigure(budget_config);
                Some(budget.with_reserve_for(config.total_attempts()))
            }
            _ => config.new_budget(),
        };
        shared.config = config.clone();
        Ok(())
    }

    /// Deposits a new call into the retry budget.
    #[inline]
    pub(crate) fn record_call(&self, now: &mut CachedNow) {
        let remaining = self.batch_remaining.fetch_sub(1, Ordering::Relaxed);
        if remaining <= 0 {
            self.record_call_slow(now);
        }
    }

    #[inline(never)]
    fn record_call_slow(&self, now: &mut CachedNow) {
        let mut shared = self.lock();
        if let Some(budget) = &mut shared.budget {
            budget.deposit(now.since_origin(&self.clock));
            if budget.calls_in_current_bucket() < BATCHING_THRESHOLD {
                return;
            }
        }

        shared.is_batch_open = true;
        self.batch_remaining
            .store(BATCH_SIZE.into(), Ordering::Relaxed);
    }

    /// Takes the lock and adds the calls counted in `batch_remaining` to the budget, so that it
    /// includes every call so far. This ends the current batch.
    fn lock(&self) -> MutexGuard<'_, Shared> {
        let mut shared = lock_with_backoff(&self.shared);
        if shared.is_batch_open {
            shared.is_batch_open = false;

            // The count is negative if more calls have arrived than the batch holds. Those calls
            // record themselves in `record_call_slow`.
            let remaining = self.batch_remaining.swap(0, Ordering::Relaxed);
            let calls = BATCH_SIZE - u32::try_from(remaining).unwrap_or(0);
            if let Some(budget) = &mut shared.budget {
                budget.deposit_in_current_bucket(calls);
            }
        }

        shared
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

        let mut shared = self.lock();
        let Shared {
            config,
            budget,
            rng,
            ..
        } = &mut *shared;

        let decision = config.decide(&failed, budget.as_mut(), rng);
        (decision, failed.now)
    }

    /// Returns the number of retries available in the budget, or `None` if there is no budget.
    pub(crate) fn budget_available(&self, now: &mut CachedNow) -> Option<u64> {
        let mut shared = self.lock();
        let budget = shared.budget.as_mut()?;
        Some(budget.available(now.since_origin(&self.clock)))
    }

    /// Returns whether the budget's window contains any retries.
    pub(crate) fn has_retries(&self, now: &mut CachedNow) -> bool {
        match &mut self.lock().budget {
            Some(budget) => budget.has_retries(now.since_origin(&self.clock)),
            None => false,
        }
    }

    /// Charges one hedged attempt to the retry budget, if there is one. Returns `false` if the
    /// budget is exhausted.
    pub(crate) fn try_withdraw(&self, now: &mut CachedNow) -> bool {
        match &mut self.lock().budget {
            Some(budget) => budget.try_withdraw(now.since_origin(&self.clock)),
            None => true,
        }
    }

    /// Refunds the withdrawal of a call that was dropped before its retry started.
    #[inline(never)]
    pub(crate) fn refund(&self, withdrawn_at: Duration) {
        if let Some(budget) = &mut self.lock().budget {
            budget.refund(withdrawn_at);
        }
    }
}

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests {
    use super::*;
    use crate::retry::RetryBudgetConfig;
    use crate::test_support::ms;

    /// Returns a retrier whose available retries equal the calls in its window.
    fn retrier() -> Retrier {
        let budget = RetryBudgetConfig::ratio(1.0).min_per_second(0);
        Retrier::new(RetryConfig::constant(ms(1)).budget(budget), 7)
    }

    fn record_calls(retrier: &Retrier, calls: u64) {
        (0..calls).for_each(|_| retrier.record_call(&mut CachedNow::default()));
    }

    fn available(retrier: &Retrier) -> Option<u64> {
        retrier.budget_available(&mut CachedNow::default())
    }

    #[test]
    fn concurrent_deposits_are_counted_exactly() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();

        let _clock = runtime.enter();
        let retrier = retrier();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let _clock = runtime.enter();
                    record_calls(&retrier, 20_011);
                });
            }
        });
        assert_eq!(available(&retrier), Some(80_044));
    }

    #[tokio::test(start_paused = true)]
    async fn batched_deposits_do_not_fund_retries_after_the_window() {
        let retrier = retrier();
        record_calls(&retrier, u64::from(BATCHING_THRESHOLD) + 50);
        tokio::time::advance(ms(10_100)).await;
        assert_eq!(available(&retrier), Some(0));
    }

    #[tokio::test(start_paused = true)]
    async fn deposits_at_a_low_rate_are_dated_exactly() {
        let retrier = retrier();
        record_calls(&retrier, 10);
        tokio::time::advance(ms(9_000)).await;
        record_calls(&retrier, 5);
        tokio::time::advance(ms(2_000)).await;
        assert_eq!(available(&retrier), Some(5));
    }
}
