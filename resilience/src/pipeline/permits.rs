//! [`Permits`]: what a call keeps of the policies that it is inside of.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Instant;

#[cfg(feature = "chaos")]
use super::error::RejectReason;
use super::rejection::PolicyRejection;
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

/// What a call keeps of the policies that it is inside of, each of which has put it here on the way
/// in and takes it out on the way out.
///
/// A pipeline has at most one policy of a kind, so each kind has its place. Nothing is moved but
/// what a policy itself looks at. Each place is a write for each call, so kinds that are rare share
/// one.
#[derive(Debug, Default)]
pub(super) struct Permits {
    pub(super) deadlines: Option<Deadlines>,
    pub(super) retry: Option<RetryState>,
    /// To be recorded, or cancelled.
    pub(super) breaker: Option<CallPermit>,
    /// To be given back by a call that does not start.
    pub(super) rate_limit: Option<rate_limit::Reservation>,
    /// To be left.
    pub(super) bulkhead: Option<bulkhead::RawPermit>,
    pub(super) cold: Option<ColdPermits>,
}

/// When its time is up.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Deadlines {
    /// That of the whole call.
    pub(super) call: Option<Instant>,
    /// That of the attempt.
    pub(super) attempt: Option<Instant>,
}

/// What few calls keep.
#[derive(Debug, Default)]
pub(super) struct ColdPermits {
    /// When it came, or began to try again, where a policy asks how long it waited since.
    pub(super) queued_at: Option<Instant>,
    /// A place in the queue of the bulkhead, which is given up when dropped.
    bulkhead_waiter: Option<Waiter>,
    /// To be recorded, or cancelled.
    pub(super) throttle: Option<throttle::Permit>,
    /// To be recorded, or cancelled.
    pub(super) adaptive: Option<adaptive::Permit>,
    pub(super) hedge: Option<HedgeSchedule>,
    /// What is done to it.
    #[cfg(feature = "chaos")]
    pub(super) chaos: Option<InjectedFault>,
}

/// How often a call was tried, and since when.
#[derive(Debug)]
pub(super) struct RetryState {
    pub(super) attempt_number: u32,
    started_at: Instant,
    previous_delay: Option<Duration>,
    /// When the repeat that it waits for was withdrawn from the budget.
    withdrawn_at: Option<Duration>,
}

impl Permits {
    /// The places of what few calls keep.
    #[inline(never)]
    pub(super) fn cold_mut(&mut self) -> &mut ColdPermits {
        self.cold.get_or_insert_default()
    }

    #[inline]
    pub(super) fn deadlines_mut(&mut self) -> &mut Deadlines {
        self.deadlines.get_or_insert_default()
    }

    /// The end of its first time-out.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        let Deadlines { call, attempt } = self.deadlines?;
        call.into_iter().chain(attempt).min()
    }

    /// Asks a breaker that does not admit every call.
    #[inline(never)]
    pub(super) fn acquire_breaker_slow(
        &mut self,
        breaker: &CircuitBreaker,
        now: &mut CachedNow,
    ) -> Result<(), PolicyRejection> {
        self.breaker = Some(breaker.try_acquire_slow(now)?);
        Ok(())
    }

    /// Until when the call waits for its turn with a rate limit, which it gives back where its time
    /// is up before: others can use it.
    #[inline(never)]
    pub(super) fn reservation_ready_at(
        &mut self,
        limiter: &RateLimiter,
        delay: Duration,
        now: &mut CachedNow,
    ) -> Result<Instant, PolicyRejection> {
        let ready_at = now.deadline_after(delay);
        let deadline = Deadline::current().map(|deadline| deadline.instant());
        if self
            .deadline()
            .into_iter()
            .chain(deadline)
            .all(|at| ready_at < at)
        {
            return Ok(ready_at);
        }
        if let Some(reservation) = self.rate_limit.take() {
            limiter.refund(reservation);
        }
        Err(RateLimited::Exhausted { retry_after: delay }.into())
    }

    /// Takes a place in the bulkhead, or in its queue; says until when it waits there.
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

    /// Asks whether it is the call's turn before the wait is over: in the queue of a bulkhead.
    pub(super) fn poll_queue(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), PolicyRejection>> {
        let Some(waiter) = self
            .cold
            .as_mut()
            .and_then(|cold| cold.bulkhead_waiter.as_mut())
        else {
            return Poll::Pending;
        };
        let acquired = ready!(waiter.poll_acquire(cx));
        self.take_bulkhead_waiter();
        self.bulkhead = Some(acquired?);
        Poll::Ready(Ok(()))
    }

    /// The wait is over.
    pub(super) fn finish_wait(&mut self) -> Result<(), PolicyRejection> {
        if let Some(mut waiter) = self.take_bulkhead_waiter() {
            self.bulkhead = Some(waiter.expire()?);
        }
        Ok(())
    }

    /// Takes its place in the queue of the bulkhead, where it has one.
    pub(super) fn take_bulkhead_waiter(&mut self) -> Option<Waiter> {
        self.cold.as_mut()?.bulkhead_waiter.take()
    }

    /// The service was called: what the call took for that is not given back.
    pub(super) const fn consume_reservation(&mut self) {
        self.rate_limit = None;
    }

    /// It is tried again: it begins again to wait.
    pub(super) fn reset_queue_delay(&mut self) {
        if let Some(cold) = &mut self.cold {
            cold.queued_at = None;
        }
    }

    /// The attempt begins, unless chaos makes it fail.
    #[inline]
    pub(super) fn check_injected_fault(&mut self) -> Result<(), PolicyRejection> {
        #[cfg(feature = "chaos")]
        if let Some(fault) = self.injected_fault().and_then(|injected| injected.failure) {
            return Err(RejectReason::Chaos(fault).into());
        }
        Ok(())
    }

    /// When another attempt is begun beside those that run.
    pub(super) fn next_hedge(&self) -> Option<Instant> {
        self.cold.as_ref()?.hedge.as_ref()?.next_attempt_at()
    }

    /// Whether what becomes of a call that waits or is stopped here is to look like a doing of the
    /// service.
    pub(super) fn has_injected_fault(&self) -> bool {
        #[cfg(feature = "chaos")]
        if self.injected_fault().is_some() {
            return true;
        }
        false
    }

    #[cfg(feature = "chaos")]
    fn injected_fault(&self) -> Option<InjectedFault> {
        self.cold.as_ref()?.chaos
    }
}

impl RetryState {
    pub(super) const fn new(started_at: Instant) -> Self {
        Self {
            attempt_number: 1,
            started_at,
            previous_delay: None,
            withdrawn_at: None,
        }
    }

    /// The attempt is made for which a repeat was withdrawn.
    pub(super) const fn commit_withdrawal(&mut self) {
        self.withdrawn_at = None;
    }

    /// Decides whether a call that failed so is tried again, and notes it.
    pub(super) fn decide_retry(
        &mut self,
        retrier: &Retrier,
        failed_attempt: FailedAttempt,
        now: &mut CachedNow,
    ) -> Decision {
        // A repeat that a policy of this pipeline refused was not used.
        self.refund(retrier);
        let failed_attempt = FailedAttempt {
            number: self.attempt_number,
            elapsed: now.instant().saturating_duration_since(self.started_at),
            previous_delay: self.previous_delay,
            ..failed_attempt
        };
        let (decision, withdrawn_at) = retrier.decide(failed_attempt, now);
        if let Decision::Retry { delay: after } = decision {
            self.attempt_number += 1;
            self.previous_delay = Some(after);
            self.withdrawn_at = Some(withdrawn_at);
        }
        decision
    }

    /// Gives back what was withdrawn for a repeat that did not begin.
    pub(super) fn refund(&mut self, retrier: &Retrier) {
        if let Some(withdrawn_at) = self.withdrawn_at.take() {
            retrier.refund(withdrawn_at);
        }
    }
}
