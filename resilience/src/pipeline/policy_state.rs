//! [`Policy`]: the runtime state of one policy in a pipeline.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::builder::PolicySpec;
use super::call_options::CallOptions;
use super::error::RejectReason;
use super::events::EventBus;
use super::loan::Borrower;
use super::permits::{Permits, RetryState};
use super::pipeline::Shared;
use super::policy_rejection::PolicyRejection;
use crate::adaptive::AdaptiveLimiter;
use crate::breaker::{BreakerState, CircuitBreaker};
use crate::bulkhead::Bulkhead;
use crate::call_effect::Outcome;
#[cfg(feature = "chaos")]
use crate::chaos::FaultInjector;
use crate::classification::Classification;
use crate::clock::CachedNow;
use crate::config_error::ConfigError;
use crate::hedge::{HedgeSchedule, Hedger};
use crate::rate_limit::{LeasedRateLimiter, RateLimiter};
use crate::retry::Retrier;
use crate::shed::LoadShedder;
use crate::throttle::Throttle;

/// How long a call inside the same pipeline waits for its turn or its rate limit, where no queue
/// sets a limit. The call that has the turn may be waiting for this one.
const MAX_WAIT_FOR_TURN: Duration = Duration::from_secs(10);

/// A policy instance. Clones share its state.
#[derive(Debug, Clone)]
pub(super) enum Policy {
    Timeout(Duration),
    AttemptTimeout(Duration),
    IdleTimeout(Duration),
    Retry(Arc<Retrier>),
    Breaker(Arc<CircuitBreaker>),
    RateLimit(Arc<RateLimiter>),
    LeasedRateLimit(LeasedRateLimiter),
    Bulkhead(Bulkhead),
    LoadShed(Arc<LoadShedder>),
    Throttle(Arc<Throttle>),
    Adaptive(Arc<AdaptiveLimiter>),
    Hedge(Arc<Hedger>),
    #[cfg(feature = "chaos")]
    Chaos(Arc<FaultInjector>),
    /// The only policy of the pipeline that a full keyed pipeline returns for a new key. It rejects
    /// every call.
    TooManyKeys {
        capacity: usize,
    },
}

/// The result of an attempt or call, as reported to each policy on release.
#[derive(Debug, Clone, Copy)]
pub(super) struct Completion {
    /// Whether the policies count the result as a success or a failure. `None` if the call was
    /// dropped while an attempt was running.
    pub(super) classification: Option<Classification>,
    /// The retry delay requested by the service, or by the policy that rejected the call.
    pub(super) retry_after: Option<Duration>,
    /// Whether the attempt started. If not, the call was rejected or dropped before it could start.
    pub(super) attempted: bool,
    /// Whether the attempt may have reached the service. An attempt can start and still end before
    /// its request is sent.
    pub(super) reached_service: bool,
}

impl Completion {
    /// Returns the outcome of a failed or rejected attempt, or `None` if there is no failure to
    /// retry.
    #[inline]
    pub(super) fn failure_outcome(&self) -> Option<Outcome> {
        match self.classification {
            _ if !self.attempted => Some(Outcome::Refused),
            Some(classification) if classification.is_transient() => Some(classification.outcome()),
            _ => None,
        }
    }
}

/// How much policy state a keyed pipeline loses by evicting a key, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum EvictionCost {
    /// Evicting the key loses nothing: new policies would behave identically.
    #[default]
    Free,
    /// Evicting the key loses statistics, such as failure counts.
    Statistics,
    /// Evicting the key would break a limit, so it must be kept: its breaker is open or manually
    /// controlled, it has used rate limit permits, or calls may be in flight.
    ActiveState,
}

impl Policy {
    pub(super) fn new(
        spec: &PolicySpec,
        seed: u64,
        event_bus: &Arc<EventBus>,
    ) -> Result<Self, ConfigError> {
        Ok(match spec {
            PolicySpec::Timeout(timeout) => Self::Timeout(*timeout),
            PolicySpec::AttemptTimeout(timeout) => Self::AttemptTimeout(*timeout),
            PolicySpec::IdleTimeout(timeout) => Self::IdleTimeout(*timeout),
            PolicySpec::Retry(config) => Self::Retry(Arc::new(Retrier::new(config.clone(), seed))),
            PolicySpec::RateLimit(config) => Self::RateLimit(Arc::new(RateLimiter::new(config)?)),
            PolicySpec::LeasedRateLimit(limiter) => Self::LeasedRateLimit(limiter.clone()),
            PolicySpec::Bulkhead(config) => Self::Bulkhead(Bulkhead::new(config)?),
            PolicySpec::LoadShed(config) => {
                Self::LoadShed(Arc::new(LoadShedder::with_seed(config, seed)?))
            }
            PolicySpec::Throttle(config) => {
                Self::Throttle(Arc::new(Throttle::with_seed(*config, seed)?))
            }
            PolicySpec::Adaptive(config) => {
                Self::Adaptive(Arc::new(AdaptiveLimiter::new(*config)?))
            }
            PolicySpec::Hedge(config) => Self::Hedge(Arc::new(Hedger::new(*config)?)),
            #[cfg(feature = "chaos")]
            PolicySpec::Chaos(config) => {
                Self::Chaos(Arc::new(FaultInjector::new(config.clone(), seed)?))
            }
            PolicySpec::Breaker(config) => {
                let name = spec.name();
                let event_bus = Arc::clone(event_bus);
                let breaker = CircuitBreaker::with_seed(config.clone(), seed)?
                    .in_pipeline(event_bus.pipeline_name())
                    .on_transition(move |transition| {
                        event_bus.emit_and_log(name, transition.into());
                    });
                Self::Breaker(Arc::new(breaker))
            }
        })
    }

    /// Returns this policy with the configuration in `spec`. The state is preserved, so calls in
    /// flight release their permits to it. Returns a new policy instead if `spec` is of another
    /// kind, is a timeout or chaos, or changes a throttle's window or per-criticality counting.
    pub(super) fn reconfigured(
        &self,
        spec: &PolicySpec,
        seed: u64,
        event_bus: &Arc<EventBus>,
    ) -> Result<Self, ConfigError> {
        Ok(match (self, spec) {
            (Self::Retry(retrier), PolicySpec::Retry(config)) => {
                retrier.reconfigure(config)?;
                Self::Retry(Arc::clone(retrier))
            }
            (Self::Breaker(breaker), PolicySpec::Breaker(config)) => {
                breaker.reconfigure(config.clone())?;
                Self::Breaker(Arc::clone(breaker))
            }
            (Self::RateLimit(limiter), PolicySpec::RateLimit(config)) => {
                limiter.reconfigure(config)?;
                Self::RateLimit(Arc::clone(limiter))
            }
            (Self::Bulkhead(bulkhead), PolicySpec::Bulkhead(config)) => {
                bulkhead.reconfigure(config)?;
                Self::Bulkhead(bulkhead.clone())
            }
            (Self::LoadShed(shedder), PolicySpec::LoadShed(config)) => {
                Self::LoadShed(Arc::new(shedder.reconfigured(config, seed)?))
            }
            (Self::Throttle(throttler), PolicySpec::Throttle(config)) => {
                let keeps_state = throttler.reconfigure(*config)?;
                if keeps_state {
                    Self::Throttle(Arc::clone(throttler))
                } else {
                    Self::new(spec, seed, event_bus)?
                }
            }
            (Self::Adaptive(limiter), PolicySpec::Adaptive(config)) => {
                limiter.reconfigure(*config)?;
                Self::Adaptive(Arc::clone(limiter))
            }
            (Self::Hedge(hedger), PolicySpec::Hedge(config)) => {
                Self::Hedge(Arc::new(hedger.reconfigured(*config)?))
            }
            (_, spec) => Self::new(spec, seed, event_bus)?,
        })
    }

    /// Admits a call. Returns `Some(instant)` if the call must first wait, until that instant at
    /// the latest.
    #[inline(always)]
    pub(super) fn acquire(
        &self,
        shared: &Shared,
        permits: &mut Permits,
        options: &CallOptions,
        now: &mut CachedNow,
    ) -> Result<Option<Instant>, PolicyRejection> {
        match self {
            // A per-call timeout takes precedence.
            Self::Timeout(timeout) => {
                permits
                    .deadlines_mut()
                    .call
                    .get_or_insert_with(|| now.deadline_after(*timeout));
            }
            Self::AttemptTimeout(timeout) => {
                permits.deadlines_mut().attempt = Some(now.deadline_after(*timeout));
            }
            Self::Retry(_) => {
                let started_at = shared.needs_start_time.then(|| now.instant());
                permits.retry = Some(RetryState::new(started_at));
            }
            Self::Breaker(breaker) => {
                permits.breaker = breaker.try_acquire_fast(now);
                if permits.breaker.is_none() {
                    breaker.check_not_open(now)?;
                    permits.acquire_breaker_slow(breaker, now)?;
                }
            }
            Self::RateLimit(limiter) => {
                let delay = limiter.reserve_into(options.cost, now, &mut permits.rate_limit)?;
                if !delay.is_zero() {
                    return permits.reservation_ready_at(limiter, delay, now).map(Some);
                }
            }
            Self::Bulkhead(bulkhead) => {
                permits.bulkhead = bulkhead.try_acquire_raw();
                if permits.bulkhead.is_none() {
                    return permits.acquire_bulkhead_slow(bulkhead, options.priority, now);
                }
            }
            _ => return self.acquire_cold(shared, permits, options, now),
        }

        Ok(None)
    }

    /// Like [`acquire`](Self::acquire), for a call that may be inside an attempt through the same
    /// pipeline.
    pub(super) fn acquire_or_borrow(
        &self,
        shared: &Shared,
        permits: &mut Permits,
        options: &CallOptions,
        now: &mut CachedNow,
    ) -> Result<Option<Instant>, PolicyRejection> {
        // If it were rejected, new outer calls would take all permits, and none would complete.
        if let Self::RateLimit(limiter) = self
            && permits.borrower().is_some()
        {
            let reservation = limiter.reserve_within(options.cost, MAX_WAIT_FOR_TURN, now)?;
            let delay = permits.rate_limit.insert(reservation).delay();
            let ready_at =
                (!delay.is_zero()).then(|| permits.reservation_ready_at(limiter, delay, now));
            return ready_at.transpose();
        }

        let limits_load = matches!(
            self,
            Self::Bulkhead(_) | Self::Adaptive(_) | Self::LoadShed(_) | Self::Throttle(_)
        );
        let has_turn = limits_load && permits.borrower().is_some_and(Borrower::try_take_turn);

        let wake_at = if has_turn {
            None
        } else {
            let acquired = self.acquire(shared, permits, options, now);
            let Some(borrower) = permits.borrower() else {
                return acquired;
            };

            let (wake_at, rejection) = match acquired {
                // The call is a part of the trial that the attempt around it makes.
                Err(PolicyRejection {
                    reason: RejectReason::Breaker(BreakerState::HalfOpen),
                    ..
                }) => return Ok(None),
                Ok(Some(wake_at)) if limits_load => (wake_at, None),
                Err(rejection) if limits_load => {
                    (now.deadline_after(MAX_WAIT_FOR_TURN), Some(rejection))
                }
                acquired => return acquired,
            };
            borrower.await_turn(rejection);
            Some(wake_at)
        };

        permits.cold_mut().has_skipped_shedder |= matches!(self, Self::LoadShed(_));
        Ok(wake_at)
    }

    /// Admits a call to a rarely used policy. Not inlined, to reduce register pressure in
    /// `acquire`.
    #[inline(never)]
    fn acquire_cold(
        &self,
        shared: &Shared,
        permits: &mut Permits,
        options: &CallOptions,
        now: &mut CachedNow,
    ) -> Result<Option<Instant>, PolicyRejection> {
        match self {
            Self::IdleTimeout(timeout) => permits.limit_response(now.deadline_after(*timeout)),
            Self::LeasedRateLimit(limiter) => {
                limiter.reserve_into(options.cost, now, &mut permits.rate_limit)?;
            }
            Self::LoadShed(shedder) => {
                let queue_delay = match permits.cold_mut().queued_at {
                    Some(queued_at) => now.instant().saturating_duration_since(queued_at),
                    None => Duration::ZERO,
                };
                shedder.try_acquire_at(options.criticality, queue_delay, now)?;
            }
            Self::Throttle(throttler) => {
                let permit = throttler.try_acquire_at(options.criticality, now)?;
                permits.cold_mut().throttle = Some(permit);
            }
            Self::Adaptive(limiter) => {
                permits.cold_mut().adaptive = Some(limiter.try_acquire_at(now)?);
            }
            Self::Hedge(hedger) => {
                let schedule = hedger.start_call(options.is_idempotent(shared), now);
                permits.cold_mut().hedge = Some(schedule);
            }
            #[cfg(feature = "chaos")]
            Self::Chaos(injector) => {
                let fault = injector.sample();
                permits.cold_mut().chaos = Some(fault);
                if !fault.latency.is_zero() {
                    return Ok(Some(now.deadline_after(fault.latency)));
                }
            }
            &Self::TooManyKeys { capacity } => {
                return Err(RejectReason::TooManyKeys { capacity }.into());
            }
            Self::Timeout(_)
            | Self::AttemptTimeout(_)
            | Self::Retry(_)
            | Self::Breaker(_)
            | Self::RateLimit(_)
            | Self::Bulkhead(_) => {}
        }

        Ok(None)
    }

    /// Records the result of an admitted call and releases the call's permit.
    // Inlined so that most branches are optimized away when the call is known to have succeeded.
    #[inline(always)]
    pub(super) fn release(&self, permits: &mut Permits, completion: &Completion) {
        match self {
            // The timeout is outermost, so the call is finished and nothing needs resetting.
            Self::Timeout(_) | Self::TooManyKeys { .. } => {}
            Self::AttemptTimeout(_) => permits.deadlines_mut().attempt = None,
            Self::IdleTimeout(_) => permits.clear_response_limit(),
            Self::Retry(retrier) => {
                if let Some(retry_state) = &mut permits.retry {
                    retry_state.refund(retrier);
                }
            }
            Self::Breaker(breaker) => {
                // The permit is borrowed because taking it costs more than recording a success that
                // changes nothing. A retry overwrites it with a new permit.
                if let Some(call_permit) = &permits.breaker {
                    breaker.complete(
                        call_permit,
                        completion.classification,
                        completion.retry_after,
                    );
                }
            }
            Self::RateLimit(limiter) => {
                if !completion.reached_service
                    && let Some(reservation) = permits.rate_limit.take()
                {
                    limiter.refund(reservation);
                }
            }
            Self::LeasedRateLimit(limiter) => {
                if !completion.reached_service
                    && let Some(reservation) = permits.rate_limit.take()
                {
                    limiter.refund(reservation.cost());
                }
            }
            Self::Bulkhead(bulkhead) => match permits.bulkhead.take() {
                Some(permit) => bulkhead.release(permit),
                None => drop(permits.take_bulkhead_waiter()),
            },
            Self::LoadShed(shedder) => {
                let cold = permits.cold.as_mut();
                if !cold.is_some_and(|cold| mem::take(&mut cold.has_skipped_shedder)) {
                    shedder.release();
                }
            }
            Self::Throttle(throttler) => {
                if let Some(permit) = permits.cold_mut().throttle.take() {
                    match completion.classification {
                        Some(classification) => throttler.record(permit, classification),
                        None => throttler.cancel(permit),
                    }
                }
            }
            Self::Adaptive(limiter) => {
                if let Some(permit) = permits.cold_mut().adaptive.take() {
                    match completion.classification {
                        Some(classification) => limiter.record(permit, classification),
                        None => limiter.cancel(permit),
                    }
                }
            }
            Self::Hedge(hedger) => {
                if let Some(schedule) = permits.cold_mut().hedge.take() {
                    hedger.finish_call(&schedule, completion.classification);
                }
            }
            #[cfg(feature = "chaos")]
            Self::Chaos(_) => permits.cold_mut().chaos = None,
        }
    }

    pub(super) const fn as_retrier(&self) -> Option<&Arc<Retrier>> {
        match self {
            Self::Retry(retrier) => Some(retrier),
            _ => None,
        }
    }

    /// Returns how much state evicting this policy would lose, ignoring calls in flight.
    pub(super) fn eviction_cost(&self, now: &mut CachedNow) -> EvictionCost {
        let has_statistics = match self {
            Self::Timeout(_)
            | Self::AttemptTimeout(_)
            | Self::IdleTimeout(_)
            | Self::Bulkhead(_)
            | Self::LoadShed(_)
            | Self::TooManyKeys { .. } => false,
            #[cfg(feature = "chaos")]
            Self::Chaos(_) => false,
            Self::Breaker(breaker) => match breaker.state() {
                BreakerState::Closed => breaker.has_failures(now),
                // Only calls end these states, so keeping them would let keys that are no longer
                // used fill the map forever.
                BreakerState::HalfOpen => true,
                BreakerState::Open if breaker.status().open_remaining == Some(Duration::ZERO) => {
                    true
                }
                _ => return EvictionCost::ActiveState,
            },
            Self::Retry(retrier) => retrier.has_retries(now),
            Self::Hedge(hedger) => hedger.has_history(now),
            Self::RateLimit(limiter) if !limiter.is_idle(now) => return EvictionCost::ActiveState,
            // The permits of a leased limiter outlive the pipeline.
            Self::RateLimit(_) | Self::LeasedRateLimit(_) => false,
            Self::Throttle(throttler) => throttler.has_failures(now),
            Self::Adaptive(limiter) => limiter.has_limit_changed(),
        };

        if has_statistics {
            EvictionCost::Statistics
        } else {
            EvictionCost::Free
        }
    }

    /// Returns whether this policy may start another attempt after the current one.
    pub(super) fn may_retry(&self, permits: &Permits) -> bool {
        match self {
            Self::Retry(retrier) => permits
                .retry
                .as_ref()
                .is_some_and(|state| retrier.has_attempts_left(state.attempt_number)),
            Self::Hedge(_) => permits
                .hedge()
                .is_some_and(HedgeSchedule::has_attempts_left),
            _ => false,
        }
    }
}
