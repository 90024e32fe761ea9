//! [`PipelineSnapshot`]: the current state of a pipeline's policies.

use std::sync::Arc;
use std::time::Duration;

use super::pipeline::Pipeline;
use super::policy_state::Policy;
use super::reloadable::PolicyGuard;
use crate::adaptive::AdaptiveLimiter;
use crate::breaker::{BreakerStatus, CircuitBreaker};
use crate::bulkhead::{Bulkhead, Occupancy};
use crate::clock::CachedNow;
use crate::shed::Criticality;

/// A point-in-time view of a pipeline's policies, for dashboards and gauges. Created by
/// [`Pipeline::snapshot`].
///
/// A field is `None` if the pipeline does not have the corresponding policy.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct PipelineSnapshot {
    /// The name of the pipeline that the snapshot describes.
    pub pipeline: Arc<str>,
    /// The state and sliding window statistics of the circuit breaker.
    pub breaker: Option<BreakerStatus>,
    /// The permit usage and queue length of the bulkhead.
    pub bulkhead: Option<Occupancy>,
    /// The number of available rate limit permits. Zero while calls are waiting for permits.
    pub rate_limit_permits_available: Option<u32>,
    /// The number of retries that the retry budget currently allows, or `None` if there is no
    /// budget.
    pub retry_budget_available: Option<u64>,
    /// The number of concurrent calls that the adaptive limiter currently allows.
    pub adaptive_limit: Option<usize>,
    /// The number of calls in flight in the adaptive limiter. It can temporarily exceed
    /// `adaptive_limit` after the limit decreases.
    pub adaptive_in_flight: Option<usize>,
    /// The utilization measured by the load shedder; see
    /// [`LoadShedder::utilization`](crate::shed::LoadShedder::utilization).
    pub utilization: Option<f64>,
    /// The throttle's rejection probability, from 0 to 1, for the most throttled criticality.
    pub throttle_rejection_ratio: Option<f64>,
    /// The delay before a hedged attempt starts. For a quantile-based delay, `None` until enough
    /// latencies have been recorded.
    pub hedge_delay: Option<Duration>,
}

impl Pipeline {
    /// Returns the current state of the policies.
    ///
    /// The policies are locked briefly, one at a time. Each field is therefore consistent in
    /// itself, but the snapshot as a whole is not atomic.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::breaker::BreakerState;
    /// use greenroom_resilience::{CircuitBreakerConfig, BulkheadConfig, Pipeline};
    ///
    /// let shop = Pipeline::builder("shop")
    ///     .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
    ///     .bulkhead(BulkheadConfig::max_concurrent_calls(8))
    ///     .build()?;
    /// let snapshot = shop.snapshot();
    /// assert_eq!(snapshot.breaker.map(|breaker| breaker.state), Some(BreakerState::Closed));
    /// assert_eq!(snapshot.bulkhead.map(|bulkhead| bulkhead.in_use), Some(0));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn snapshot(&self) -> PipelineSnapshot {
        let mut guard = PolicyGuard::default();
        let shared = guard.load(self);
        let mut snapshot = PipelineSnapshot {
            pipeline: Arc::clone(shared.event_bus.pipeline_name()),
            breaker: None,
            bulkhead: None,
            rate_limit_permits_available: None,
            retry_budget_available: None,
            adaptive_limit: None,
            adaptive_in_flight: None,
            utilization: None,
            throttle_rejection_ratio: None,
            hedge_delay: None,
        };

        let mut now = CachedNow::default();
        for policy in &shared.policies {
            snapshot.record_policy(policy, &mut now);
        }

        snapshot
    }

    /// Returns the circuit breaker, if any, for example to [control it
    /// manually](CircuitBreaker::set_control).
    ///
    /// The handle stays valid across registry updates for as long as the pipeline has a breaker.
    #[must_use]
    pub fn breaker(&self) -> Option<Arc<CircuitBreaker>> {
        self.find_policy(|policy| match policy {
            Policy::Breaker(breaker) => Some(Arc::clone(breaker)),
            _ => None,
        })
    }

    /// Returns the bulkhead, if any, for example to [resize](Bulkhead::resize) it. A registry
    /// update that changes the bulkhead's settings overrides the new size.
    #[must_use]
    pub fn bulkhead(&self) -> Option<Bulkhead> {
        self.find_policy(|policy| match policy {
            Policy::Bulkhead(bulkhead) => Some(bulkhead.clone()),
            _ => None,
        })
    }

    /// Returns the adaptive limiter, if any, for example to
    /// [report](AdaptiveLimiter::observe_queue_utilization) the utilization of a downstream queue.
    #[must_use]
    pub fn adaptive_limiter(&self) -> Option<Arc<AdaptiveLimiter>> {
        self.find_policy(|policy| match policy {
            Policy::Adaptive(limiter) => Some(Arc::clone(limiter)),
            _ => None,
        })
    }

    fn find_policy<R>(&self, select: impl FnMut(&Policy) -> Option<R>) -> Option<R> {
        PolicyGuard::default()
            .load(self)
            .policies
            .iter()
            .find_map(select)
    }
}

impl PipelineSnapshot {
    fn record_policy(&mut self, policy: &Policy, now: &mut CachedNow) {
        match policy {
            Policy::Breaker(breaker) => self.breaker = Some(breaker.status()),
            Policy::Bulkhead(bulkhead) => self.bulkhead = Some(bulkhead.occupancy()),
            Policy::LeasedRateLimit(limiter) => {
                self.rate_limit_permits_available = Some(limiter.available());
            }
            Policy::RateLimit(limiter) => {
                self.rate_limit_permits_available = Some(limiter.available_at(now));
            }
            Policy::Retry(retrier) => self.retry_budget_available = retrier.budget_available(now),
            Policy::Adaptive(limiter) => {
                self.adaptive_limit = Some(limiter.limit());
                self.adaptive_in_flight = Some(limiter.in_flight());
            }
            Policy::LoadShed(shedder) => self.utilization = Some(shedder.utilization()),
            Policy::Throttle(throttler) => {
                let probabilities = Criticality::ALL
                    .map(|criticality| throttler.rejection_probability(criticality));
                self.throttle_rejection_ratio = Some(probabilities.into_iter().fold(0.0, f64::max));
            }
            Policy::Hedge(hedger) => self.hedge_delay = hedger.delay(),
            Policy::Timeout(_)
            | Policy::AttemptTimeout(_)
            | Policy::IdleTimeout(_)
            | Policy::TooManyKeys { .. } => {}
            #[cfg(feature = "chaos")]
            Policy::Chaos(_) => {}
        }
    }
}
