//! [`Snapshot`]: what the policies of a pipeline are at one moment.

use std::sync::Arc;
use std::time::Duration;

use super::pipeline::Pipeline;
use super::policy::Policy;
use super::reloadable::PolicyGuard;
use crate::adaptive::AdaptiveLimiter;
use crate::breaker::{BreakerStatus, CircuitBreaker};
use crate::bulkhead::{Bulkhead, Occupancy};
use crate::clock::CachedNow;
use crate::shed::Criticality;

/// What the policies of a pipeline are at one moment, for a live view or for gauges: made by
/// [`Pipeline::snapshot`]. A policy that the pipeline has not is `None`.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Snapshot {
    /// The name of the pipeline.
    pub pipeline: Arc<str>,
    /// What the circuit breaker does with calls, and what it has counted.
    pub breaker: Option<BreakerStatus>,
    /// How full the bulkhead is.
    pub bulkhead: Option<Occupancy>,
    /// How many permits the rate limit has now. Zero while calls wait for their turns.
    pub rate_limit_permits_available: Option<u32>,
    /// How many repeats the budget of the retry has room for now.
    pub retry_budget_available: Option<u64>,
    /// The limit that the adaptive one has found, and how many calls run.
    pub adaptive: Option<Concurrency>,
    /// How loaded the load shedder takes the service for: see
    /// [`LoadShedder::utilization`](crate::shed::LoadShedder::utilization).
    pub utilization: Option<f64>,
    /// The share of calls that the throttle does not make, from 0 to 1: that of the class that
    /// fares worst.
    pub throttle_rejection_ratio: Option<f64>,
    /// After which time the hedge begins another attempt. A quantile is not known from the start.
    pub hedge_delay: Option<Duration>,
}

/// How many calls may run at once, and how many do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Concurrency {
    /// How many may.
    pub limit: usize,
    /// How many do. More than may for a while after the limit has fallen.
    pub in_flight: usize,
}

impl Pipeline {
    /// What its policies are now. Takes their locks one after the other, each for a moment; so each
    /// is right by itself, and the next call may change them all.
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
    /// let now = shop.snapshot();
    /// assert_eq!(now.breaker.map(|breaker| breaker.state), Some(BreakerState::Closed));
    /// assert_eq!(now.bulkhead.map(|bulkhead| bulkhead.in_use), Some(0));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let mut guard = PolicyGuard::default();
        let shared = guard.load(self);
        let mut snapshot = Snapshot {
            pipeline: Arc::clone(shared.event_bus.pipeline_name()),
            breaker: None,
            bulkhead: None,
            rate_limit_permits_available: None,
            retry_budget_available: None,
            adaptive: None,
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

    /// Its circuit breaker, to [open or close](CircuitBreaker::set_control) it by hand. It is the
    /// pipeline's as long as that has one, also after a registry has changed its settings.
    #[must_use]
    pub fn breaker(&self) -> Option<Arc<CircuitBreaker>> {
        self.find_policy(|policy| match policy {
            Policy::Breaker(breaker) => Some(Arc::clone(breaker)),
            _ => None,
        })
    }

    /// Its bulkhead, to [change](Gate::resize) the number of places; other settings of a registry
    /// change it again.
    #[must_use]
    pub fn bulkhead(&self) -> Option<Bulkhead> {
        self.find_policy(|policy| match policy {
            Policy::Bulkhead(bulkhead) => Some(bulkhead.clone()),
            _ => None,
        })
    }

    /// Its adaptive limit, to [tell it](AdaptiveLimiter::observe) how full a queue further on is.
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

impl Snapshot {
    fn record_policy(&mut self, policy: &Policy, now: &mut CachedNow) {
        match policy {
            Policy::Breaker(breaker) => self.breaker = Some(breaker.status()),
            Policy::Bulkhead(bulkhead) => self.bulkhead = Some(bulkhead.occupancy()),
            Policy::RateLimit(limiter) => {
                self.rate_limit_permits_available = Some(limiter.available_at(now))
            }
            Policy::Retry(retrier) => self.retry_budget_available = retrier.budget_available(now),
            Policy::Adaptive(limiter) => {
                self.adaptive = Some(Concurrency {
                    limit: limiter.limit(),
                    in_flight: limiter.in_flight(),
                });
            }
            Policy::LoadShed(shedder) => self.utilization = Some(shedder.utilization()),
            Policy::Throttle(throttler) => {
                let probabilities = Criticality::ALL
                    .map(|criticality| throttler.rejection_probability(criticality));
                self.throttle_rejection_ratio = Some(probabilities.into_iter().fold(0.0, f64::max));
            }
            Policy::Hedge(hedger) => self.hedge_delay = hedger.delay(),
            Policy::Timeout(_) | Policy::AttemptTimeout(_) => {}
            #[cfg(feature = "chaos")]
            Policy::Chaos(_) => {}
        }
    }
}
