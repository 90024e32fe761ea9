//! [`Admission`]: limits the sagas that one node submits at a time, and refuses the excess.
//!
//! # Design
//!
//! A saga that has started must finish, so load can be refused only before that. Without a limit,
//! the excess collects at the slowest receiver, where steps time out and retry from the back of its
//! queue. With one, it waits here in arrival order, and all callers share the delay.
//!
//! The limit applies on the caller's node, so a refusal costs no message and certainly has no
//! effect. A fixed limit would not suit both fast and slow steps. Gradient2 alone would settle too
//! low, because with group commit, throughput keeps rising after latency has begun to. The lower
//! bound prevents that, and it is higher while sagas are too fast to be queued at any receiver.

use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{Either, select};
use greenroom_protocols_core::ConfigError;
use greenroom_resilience::adaptive::{AdaptiveLimiter, AdaptivePermit};
use greenroom_resilience::bulkhead::{Bulkhead, BulkheadPermit};
use greenroom_resilience::deadline::Deadline;
use greenroom_resilience::{AdaptiveLimiterConfig, BulkheadConfig, Classification};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::error::SagaError;

/// The most calls that wait. It bounds a burst that arrives before any duration has been measured.
const MAX_QUEUED: usize = 4_096;

/// The time after which a saga no longer counts toward the limit, so that stuck sagas cannot
/// exclude all others. It is far above the latency that the limit allows under overload.
const MAX_HOLD: Duration = Duration::from_secs(10);

/// The shortest retry hint, so that a caller that follows it does not spin.
const MIN_RETRY_AFTER: Duration = Duration::from_millis(10);

/// Calls are fast if they take less than `target_wait` divided by this.
const FAST_DIVISOR: u32 = 10;

/// The factor by which the lower bound rises while calls are fast.
const FAST_FACTOR: usize = 4;

/// The number of calls over which the mean duration is averaged.
const MEAN_SAMPLES: u32 = 32;

/// The settings of the admission control of [`Sagas`](super::Sagas) on one node.
///
/// Each node admits a limited number of concurrent calls to `run` and `start`, and queues the
/// others in arrival order. A call fails with [`SagaError::Overloaded`] at once if its expected
/// wait exceeds [`target_wait`](Self::target_wait) or its deadline, and otherwise after waiting for
/// [`max_wait`](Self::max_wait). It has then sent nothing.
///
/// `run` counts toward the limit until its saga finishes or only waits, even if the call is
/// cancelled or its deadline passes, but for at most 10 s. `start` counts only until the saga is
/// durable.
///
/// The limit rises by up to 8 per second while latency stays level. If steps are slow, raise the
/// lower bound of [`concurrency`](Self::concurrency) to the rate of sagas times their duration.
///
/// See `docs/protocols/saga.md#overload`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct AdmissionConfig {
    pub(crate) concurrency: RangeInclusive<usize>,
    pub(crate) target_wait: Duration,
    pub(crate) max_wait: Duration,
}

impl Default for AdmissionConfig {
    fn default() -> Self {
        Self {
            concurrency: 16..=1_000,
            target_wait: Duration::from_millis(500),
            max_wait: Duration::from_secs(5),
        }
    }
}

impl AdmissionConfig {
    /// Sets the bounds of the number of concurrent calls. The limit starts at the lower bound, and
    /// rises as long as latency does not. While calls take less than a tenth of `target_wait`, it
    /// is at least four times the lower bound. Default: 16 to 1,000; fewer calls would share too
    /// few writes.
    pub const fn concurrency(mut self, concurrency: RangeInclusive<usize>) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Sets the expected wait above which a call is refused instead of queued. Under sustained
    /// overload, this is about what the queue adds to the latency. Default: 500 ms.
    pub const fn target_wait(mut self, duration: Duration) -> Self {
        self.target_wait = duration;
        self
    }

    /// Sets the time after which a queued call is refused. Default: 5 s, which outlasts a failover.
    pub const fn max_wait(mut self, duration: Duration) -> Self {
        self.max_wait = duration;
        self
    }

    fn validate(&self) -> Result<(), ConfigError> {
        let refuse = |key, reason: &str| Err(ConfigError::new("admission", key, reason));

        if self.limiter().validate().is_err() {
            let reason = format!("{:?} must start above 0 and not be empty", self.concurrency);
            return refuse("concurrency", &reason);
        }
        if self.queue().validate().is_err() {
            return refuse("max_wait", "must be greater than zero");
        }
        Ok(())
    }

    fn limiter(&self) -> AdaptiveLimiterConfig {
        let limiter = AdaptiveLimiterConfig::gradient2().limit_range(self.concurrency.clone());
        limiter.initial_limit(*self.concurrency.start())
    }

    fn queue(&self) -> BulkheadConfig {
        let queue = BulkheadConfig::max_concurrent_calls(*self.concurrency.start());
        queue.max_queued(MAX_QUEUED).max_wait(self.max_wait)
    }
}

/// The state of the admission control of sagas on one node.
///
/// See `docs/protocols/saga.md#overload`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AdmissionInfo {
    /// The current limit of concurrent calls.
    pub limit: usize,
    /// The number of calls that wait to be admitted.
    pub queued: usize,
    /// The number of calls that have been refused since the sagas were opened.
    pub refused: u64,
}

/// A FIFO queue in front of an adaptive concurrency limit.
pub(super) struct Admission {
    /// Computes the limit, which `queue` enforces.
    limiter: AdaptiveLimiter,
    queue: Bulkhead,
    config: Mutex<AdmissionConfig>,
    /// The moving average of the time for which a slot is held.
    mean_hold: Mutex<Option<Duration>>,
    refused: AtomicU64,
}

impl Admission {
    pub(super) fn new() -> Arc<Self> {
        let config = AdmissionConfig::default();
        Arc::new(Self {
            limiter: AdaptiveLimiter::new(config.limiter()).expect("the defaults are valid"),
            queue: Bulkhead::new(&config.queue()).expect("the defaults are valid"),
            config: Mutex::new(config),
            mean_hold: Mutex::new(None),
            refused: AtomicU64::new(0),
        })
    }

    pub(super) fn configure(&self, config: &AdmissionConfig) -> Result<(), ConfigError> {
        config.validate()?;

        let validated = "`validate` covers the settings of the limiter and the queue";
        self.limiter.reconfigure(config.limiter()).expect(validated);
        self.queue.reconfigure(&config.queue()).expect(validated);

        self.config.lock().clone_from(config);
        self.apply_limit();
        Ok(())
    }

    pub(super) fn info(&self) -> AdmissionInfo {
        let occupancy = self.queue.occupancy();
        AdmissionInfo {
            limit: occupancy.max_concurrent,
            queued: occupancy.queued,
            refused: self.refused.load(Ordering::Relaxed),
        }
    }

    /// Waits for a slot, or returns [`SagaError::Overloaded`].
    pub(super) async fn admit(self: &Arc<Self>) -> Result<Slot, SagaError> {
        let expected_wait = self.expected_wait();
        let target_wait = self.config.lock().target_wait;

        let permit = match Deadline::current() {
            _ if expected_wait > target_wait => None,
            Some(deadline) if expected_wait > deadline.remaining() => None,
            Some(deadline) => {
                let acquire = timeout_at(deadline.instant(), self.queue.acquire(0));
                acquire.await.ok().and_then(Result::ok)
            }
            None => self.queue.acquire(0).await.ok(),
        };
        let Some(permit) = permit else {
            self.refused.fetch_add(1, Ordering::Relaxed);
            let retry_after = expected_wait.max(target_wait);
            let retry_after = retry_after.clamp(MIN_RETRY_AFTER, MAX_HOLD);
            return Err(SagaError::Overloaded { retry_after });
        };

        Ok(Slot {
            admission: Arc::clone(self),
            admitted_at: Instant::now(),
            sample: self.limiter.try_acquire().ok(),
            _permit: permit,
        })
    }

    /// Returns the time until the queued calls have been admitted, by Little's law.
    fn expected_wait(&self) -> Duration {
        let AdmissionInfo { limit, queued, .. } = self.info();
        let mean_hold = self.mean_hold.lock().unwrap_or_default();
        mean_hold.mul_f64(queued as f64 / limit as f64)
    }

    fn apply_limit(&self) {
        let config = self.config.lock().clone();
        let mut limit = self.limiter.limit();

        let mean_hold = *self.mean_hold.lock();
        let are_calls_fast = mean_hold.is_some_and(|mean| mean < config.target_wait / FAST_DIVISOR);
        if are_calls_fast {
            let (lower, upper) = config.concurrency.into_inner();
            limit = limit.max(lower.saturating_mul(FAST_FACTOR).min(upper));
        }

        if limit != self.queue.occupancy().max_concurrent {
            self.queue.resize(limit).expect("the limit is not zero");
        }
    }
}

/// The right to submit one saga. Dropping it admits the next call.
pub(super) struct Slot {
    admission: Arc<Admission>,
    admitted_at: Instant,
    /// `None` if the queue has granted more permits than the limiter would.
    sample: Option<AdaptivePermit>,
    _permit: BulkheadPermit,
}

impl Slot {
    /// Runs `call`, and releases `slot` when it returns or after [`MAX_HOLD`]. If this future is
    /// dropped or the caller's deadline passes before that, the slot stays with the caller.
    pub(super) async fn hold<T>(
        slot: &mut Option<Self>,
        call: impl Future<Output = Result<T, SagaError>>,
    ) -> Result<T, SagaError> {
        let mut call = pin!(call);
        if let Some(expires_at) = slot.as_ref().map(Self::expires_at) {
            let result = match select(&mut call, pin!(sleep_until(expires_at))).await {
                Either::Left((result, _)) => Some(result),
                Either::Right(_) => None,
            };

            match &result {
                // Only the caller's deadline makes a call give up this early. Its saga may be
                // running.
                Some(Err(SagaError::Unavailable(_))) => {}
                // The duration of a failed call says nothing about the load.
                Some(Err(_)) => *slot = None,
                Some(Ok(_)) | None => {
                    if let Some(slot) = slot.take() {
                        slot.record();
                    }
                }
            }

            if let Some(result) = result {
                return result;
            }
        }

        call.await
    }

    pub(super) fn expires_at(&self) -> Instant {
        self.admitted_at + MAX_HOLD
    }

    /// Releases the slot, and adjusts the limit to the time for which it was held.
    pub(super) fn record(mut self) {
        let admission = &self.admission;
        let held = self.admitted_at.elapsed().min(MAX_HOLD);

        {
            let mut mean = admission.mean_hold.lock();
            *mean = Some((mean.unwrap_or(held) * (MEAN_SAMPLES - 1) + held) / MEAN_SAMPLES);
        }

        if let Some(sample) = self.sample.take() {
            admission.limiter.record(sample, Classification::Success);
        }
        admission.apply_limit();
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(sample) = self.sample.take() {
            self.admission.limiter.cancel(sample);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lower_bound_is_higher_while_calls_are_fast() {
        let admission = Admission::new();
        for (millis, limit) in [(10, 64), (200, 16), (10, 64)] {
            for _ in 0..100 {
                let slot = admission.admit().await.unwrap();
                tokio::time::sleep(Duration::from_millis(millis)).await;
                slot.record();
            }
            assert_eq!(admission.info().limit, limit, "{millis} ms");
        }
    }
}
