//! [`Permits`]: the permits and per-policy state that one call holds.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Instant;

#[cfg(feature = "chaos")]
use super::error::RejectReason;
use super::loan::{Borrower, Loan};
use super::policy_rejection::PolicyRejection;
use crate::adaptive;
use crate::breaker::{CallPermit, CircuitBreaker};
use crate::bulkhead::{self, Admission, Bulkhead, Waiter};
#[cfg(feature = "chaos")]
use crate::chaos::InjectedFault;
use crate::clock::CachedNow;
use crate::deadline::Deadline;
use crate::hedge::HedgeSchedule;
use crate::rate_limit::{self, RateLimited, RateLimiter};
use crate::retry::{Decision, FailedAttempt, Retrier};
use crate::throttle;

/// The permits and per-policy state of one call. Each policy fills its field when it admits the
/// call, and reads it back on release.
///
/// A pipeline has at most one policy of each kind, so each kind has a fixed field and a policy
/// touches only its own. Initializing a field costs one store per call, so rarely used policies
/// share `cold`.
#[derive(Debug, Default)]
pub(super) struct Permits {
    pub(super) deadlines: Option<Deadlines>,
    pub(super) retry: Option<RetryState>,
    /// The circuit breaker's permit. It must be passed to `complete` on release.
    pub(super) breaker: Option<CallPermit>,
    /// The rate limit reservation. It is refunded if the call never reaches the service.
    pub(super) rate_limit: Option<rate_limit::Reservation>,
    /// The bulkhead's permit. It must be returned to the bulkhead on release.
    pub(super) bulkhead: Option<bulkhead::RawPermit>,
    pub(super) cold: Option<ColdPermits>,
}

/// The instants at which a call's timeouts expire.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Deadlines {
    /// The expiry of the call timeout.
    pub(super) call: Option<Instant>,
    /// The expiry of the attempt timeout.
    pub(super) attempt: Option<Instant>,
}

/// The permits and per-call state of rarely used policies, initialized only if a call needs them.
#[derive(Debug, Default)]
pub(super) struct ColdPermits {
    /// The start of admission for the current attempt. Set only if a policy needs the queue delay.
    pub(super) queued_at: Option<Instant>,
    /// The call's entry in the bulkhead queue. Dropping it leaves the queue.
    bulkhead_waiter: Option<Waiter>,
    /// The throttle's permit. It must be passed to `record` or `cancel` on release.
    pub(super) throttle: Option<throttle::ThrottlePermit>,
    /// The adaptive limiter's permit. It must be passed to `record` or `cancel` on release.
    pub(super) adaptive: Option<adaptive::AdaptivePermit>,
    pub(super) hedge: Option<HedgeSchedule>,
    /// Whether the call stays open after its response, until a stream ends.
    pub(super) is_streamed: bool,
    /// The expiry of the wait for a streamed response, if an idle timeout then takes over.
    pub(super) response_deadline: Option<Instant>,
    /// The attempt's place, once a call inside it has entered the same pipeline.
    pub(super) loan: Option<Arc<Loan>>,
    /// Set if this is such a call.
    pub(super) borrower: Option<Box<Borrower>>,
    /// Whether it has passed the load shedder without being counted there.
    pub(super) has_skipped_shedder: bool,
    /// The fault injected into the current attempt.
    #[cfg(feature = "chaos")]
    pub(super) chaos: Option<InjectedFault>,
}

/// The retry progress of one call.
#[derive(Debug)]
pub(super) struct RetryState {
    pub(super) attempt_number: u32,
    /// The start of the call, if the retry policy has a `max_elapsed`.
    started_at: Option<Instant>,
    previous_delay: Option<Duration>,
    /// The time at which the pending retry was withdrawn from the budget, needed for a refund.
    withdrawn_at: Option<Duration>,
}

impl Permits {
    /// Returns the call's state for rarely used policies, initializing it on first use.
    #[inline(never)]
    pub(super) fn cold_mut(&mut self) -> &mut ColdPermits {
        self.cold.get_or_insert_default()
    }

    #[inline]
    pub(super) fn deadlines_mut(&mut self) -> &mut Deadlines {
        self.deadlines.get_or_insert_default()
    }

    /// Returns the expiry of the earliest timeout.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let final_deadline = self.final_deadline();
        final_deadline
            .into_iter()
            .chain(self.response_deadline())
            .min()
    }

    /// Returns the expiry of the earliest timeout that also covers a streamed response. Nested code
    /// inherits only this one, because it would cut its stream at an earlier deadline.
    #[inline]
    pub(super) fn final_deadline(&self) -> Option<Instant> {
        let Deadlines { call, attempt } = self.deadlines?;
        call.into_iter().chain(attempt).min()
    }

    pub(super) fn response_deadline(&self) -> Option<Instant> {
        self.cold.as_ref()?.response_deadline
    }

    pub(super) fn is_streamed(&self) -> bool {
        self.cold.as_ref().is_some_and(|cold| cold.is_streamed)
    }

    /// Limits the wait for the response to the attempt timeout, or to `idle_at` if there is none.
    /// The limit does not extend to a stream that follows the response.
    pub(super) fn limit_response(&mut self, idle_at: Instant) {
        let expires_at = self.deadlines_mut().attempt.take().unwrap_or(idle_at);
        if self.is_streamed() {
            self.cold_mut().response_deadline = Some(expires_at);
        } else {
            self.deadlines_mut().attempt = Some(expires_at);
        }
    }

    #[inline(never)]
    pub(super) fn clear_response_limit(&mut self) {
        self.deadlines_mut().attempt = None;
        self.cold_mut().response_deadline = None;
    }

    /// Acquires a breaker permit after the fast path has failed, for example if the breaker is not
    /// closed.
    #[inline(never)]
    pub(super) fn acquire_breaker_slow(
        &mut self,
        breaker: &CircuitBreaker,
        now: &mut CachedNow,
    ) -> Result<(), PolicyRejection> {
        self.breaker = Some(breaker.try_acquire_locked(now)?);
        Ok(())
    }

    /// Returns the instant at which the call's rate limit `delay` ends. If a timeout or the task's
    /// deadline would expire by then, refunds the reservation and rejects the call instead.
    #[inline(never)]
    pub(super) fn reservation_ready_at(
        &mut self,
        limiter: &RateLimiter,
        delay: Duration,
        now: &mut CachedNow,
    ) -> Result<Instant, PolicyRejection> {
        let ready_at = now.deadline_after(delay);
        let task_deadline = Deadline::current().map(Deadline::instant);
        let earliest_deadline = self.deadline().into_iter().chain(task_deadline).min();
        if earliest_deadline.is_none_or(|deadline| ready_at < deadline) {
            return Ok(ready_at);
        }

        if let Some(reservation) = self.rate_limit.take() {
            limiter.refund(reservation);
        }

        Err(RateLimited::Exhausted { retry_after: delay }.into())
    }

    /// Acquires a bulkhead permit or joins the queue. If queued, returns the instant at which the
    /// wait expires.
    #[inline(never)]
    pub(super) fn acquire_bulkhead_slow(
        &mut self,
        bulkhead: &Bulkhead,
        priority: u8,
        now: &mut CachedNow,
    ) -> Result<Option<Instant>, PolicyRejection> {
        match bulkhead.acquire_or_enqueue(priority)? {
            Admission::Acquired(permit) => {
                self.bulkhead = Some(permit);
                Ok(None)
            }
            Admission::Queued(waiter) => {
                let wait_deadline = now.deadline_after(waiter.max_wait());
                self.cold_mut().bulkhead_waiter = Some(waiter);
                Ok(Some(wait_deadline))
            }
        }
    }

    pub(super) fn borrower(&mut self) -> Option<&mut Borrower> {
        self.cold.as_mut()?.borrower.as_deref_mut()
    }

    /// Polls for a bulkhead permit or a borrower's turn. If the call waits for neither, returns
    /// `Pending` without registering the waker.
    pub(super) fn poll_queue(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), PolicyRejection>> {
        if self
            .borrower()
            .is_some_and(|borrower| borrower.poll_turn(cx).is_ready())
        {
            self.take_bulkhead_waiter();
            return Poll::Ready(Ok(()));
        }

        let Some(ColdPermits {
            bulkhead_waiter: Some(waiter),
            ..
        }) = &mut self.cold
        else {
            return Poll::Pending;
        };

        let acquired = ready!(waiter.poll_acquire(cx));
        self.take_bulkhead_waiter();
        self.borrower().map(Borrower::stop_waiting);
        self.bulkhead = Some(acquired?);
        Poll::Ready(Ok(()))
    }

    /// Removes the call from the bulkhead queue when its wait expires, and rejects it unless it has
    /// just been granted a permit. Does nothing if the call is not in that queue.
    pub(super) fn finish_wait(&mut self) -> Result<(), PolicyRejection> {
        if let Some(rejection) = self.borrower().and_then(Borrower::stop_waiting) {
            return Err(rejection);
        }

        if let Some(mut waiter) = self.take_bulkhead_waiter() {
            self.bulkhead = Some(waiter.expire()?);
        }
        Ok(())
    }

    pub(super) fn take_bulkhead_waiter(&mut self) -> Option<Waiter> {
        self.cold.as_mut()?.bulkhead_waiter.take()
    }

    /// Makes the rate limit reservation non-refundable, because an attempt reached the service.
    pub(super) const fn consume_reservation(&mut self) {
        self.rate_limit = None;
    }

    /// Restarts the queue delay measurement for a retry.
    pub(super) fn reset_queue_delay(&mut self) {
        if let Some(cold) = &mut self.cold {
            cold.queued_at = None;
        }
    }

    /// Returns a rejection if fault injection chose to fail this attempt.
    #[inline]
    pub(super) fn check_injected_fault(&mut self) -> Result<(), PolicyRejection> {
        #[cfg(feature = "chaos")]
        if let Some(fault) = self.injected_fault().and_then(|injected| injected.failure) {
            return Err(RejectReason::Chaos(fault).into());
        }
        Ok(())
    }

    /// Returns the instant at which the next hedged attempt is due.
    pub(super) fn next_hedge(&self) -> Option<Instant> {
        self.hedge()?.next_attempt_at()
    }

    /// Returns the schedule of the hedged attempts, if the pipeline has a hedge.
    pub(super) fn hedge(&self) -> Option<&HedgeSchedule> {
        self.cold.as_ref()?.hedge.as_ref()
    }

    pub(super) fn hedge_mut(&mut self) -> Option<&mut HedgeSchedule> {
        self.cold.as_mut()?.hedge.as_mut()
    }

    /// Returns whether the chaos policy has chosen the latency and failure, if any, to inject into
    /// the current attempt. The attempt then counts as started, even during the injected delay.
    pub(super) fn has_injected_fault(&self) -> bool {
        cfg_select! {
            feature = "chaos" => self.injected_fault().is_some(),
            _ => false,
        }
    }

    #[cfg(feature = "chaos")]
    fn injected_fault(&self) -> Option<InjectedFault> {
        self.cold.as_ref()?.chaos
    }
}

impl RetryState {
    pub(super) const fn new(started_at: Option<Instant>) -> Self {
        Self {
            attempt_number: 1,
            started_at,
            previous_delay: None,
            withdrawn_at: None,
        }
    }

    /// Makes the withdrawal from the retry budget non-refundable, because the retry is starting.
    pub(super) const fn commit_withdrawal(&mut self) {
        self.withdrawn_at = None;
    }

    /// Decides whether to retry after `failed_attempt`, and records the retry if so.
    pub(super) fn decide_retry(
        &mut self,
        retrier: &Retrier,
        failed_attempt: FailedAttempt,
        now: &mut CachedNow,
    ) -> Decision {
        // If a policy rejected the previous retry, its withdrawal was not used.
        self.refund(retrier);

        let failed_attempt = FailedAttempt {
            number: self.attempt_number,
            elapsed: self.started_at.map_or(Duration::ZERO, |started_at| {
                now.instant().saturating_duration_since(started_at)
            }),
            previous_delay: self.previous_delay,
            ..failed_attempt
        };

        let (decision, withdrawn_at) = retrier.decide(failed_attempt, now);
        if let Decision::Retry { delay } = decision {
            self.attempt_number += 1;
            self.previous_delay = Some(delay);
            self.withdrawn_at = Some(withdrawn_at);
        }

        decision
    }

    /// Refunds the budget withdrawal of a retry that never started.
    pub(super) fn refund(&mut self, retrier: &Retrier) {
        if let Some(withdrawn_at) = self.withdrawn_at.take() {
            retrier.refund(withdrawn_at);
        }
    }
}
