//! [`CallState`]: tracks the progress of one call through the policies.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Instant;

use super::builder::Idempotency;
use super::call_options::{CallOptions, Closure};
use super::error::{RejectReason, Rejected};
use super::events::EventKind;
use super::inner_result::InnerResult;
use super::loan::Borrower;
use super::nesting::{self, AttemptScope, Enclosing};
use super::permits::{Deadlines, Permits};
use super::pipeline::Shared;
use super::policy_rejection::PolicyRejection;
use super::policy_state::{Completion, Policy};
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::clock::CachedNow;
use crate::deadline::{Deadline, ScopeGuard};
use crate::retry::{Decision, FailedAttempt, GiveUpReason, Retrier};

/// A call's progress through a pipeline: its permits, options, attempt count and stage. It does not
/// depend on the call's generic types.
#[derive(Debug)]
pub(super) struct CallState {
    pub(super) permits: Permits,
    /// The number of policies that the call is inside, counted from the outermost. A call is inside
    /// a policy while it waits for its permit or holds it.
    depth: usize,
    options: CallOptions,
    /// The number of attempts started so far.
    pub(super) attempts: u32,
    /// Whether any attempt finished with an unknown outcome.
    any_outcome_unknown: bool,
    /// Whether any finished attempt may have reached the service.
    any_reached_service: bool,
    /// Whether the timeout of an enclosing attempt counts as a failure of this call.
    pub(super) shares_outer_timeout: bool,
    /// How the latest attempt was classified, or `None` if the call was rejected instead.
    last_classification: Option<Classification>,
    /// Why the retry policy ended the call, once it has.
    pub(super) give_up_reason: Option<GiveUpReason>,
    pub(super) stage: Stage,
}

/// The current stage of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The call is acquiring permits from the policies.
    Admitting,
    /// The call is waiting, until the given instant at the latest, for a permit or a retry.
    Waiting(Instant),
    /// An attempt is in flight.
    Running,
    Finished,
}

/// A summary of a finished attempt for the retry decision: whether it reached the service, and
/// whether another attempt can be created.
#[derive(Debug, Clone, Copy)]
pub(super) struct AttemptSummary {
    /// Whether the attempt reached the service. If not, it had no effect.
    pub(super) reached_service: bool,
    /// Whether the attempt was canceled, and had no effect although it reached the service.
    pub(super) is_rolled_back: bool,
    /// Whether the attempt factory can create another attempt.
    pub(super) can_retry: bool,
    /// Whether a pipeline inside the attempt rejected it, or was still holding it back.
    pub(super) is_stopped_inside: bool,
}

impl AttemptSummary {
    pub(super) const fn new(reached_service: bool, can_retry: bool) -> Self {
        Self {
            reached_service,
            is_rolled_back: false,
            can_retry,
            is_stopped_inside: false,
        }
    }
}

/// Whether an attempt has awaited anything yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AttemptPoll {
    First,
    Later,
}

/// The action to take after an attempt finishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Retry after a backoff delay.
    Retry,
    /// Return the result to the caller.
    Finish,
}

/// The action to take when the timer fires while attempts are in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimerAction {
    /// Cancel the attempts, because a timeout expired.
    TimeOut,
    /// Start a hedged attempt.
    StartHedge,
    /// Keep polling the attempts in flight.
    KeepWaiting,
}

impl CallState {
    #[inline]
    pub(super) fn new(options: CallOptions) -> Self {
        Self {
            permits: Permits::default(),
            depth: 0,
            options,
            attempts: 0,
            any_outcome_unknown: false,
            any_reached_service: false,
            shares_outer_timeout: false,
            last_classification: None,
            give_up_reason: None,
            stage: Stage::Admitting,
        }
    }

    pub(super) const fn replace_priority(&mut self, priority: u8) -> u8 {
        std::mem::replace(&mut self.options.priority, priority)
    }

    /// Acquires permits from the outermost policy inward, until the attempt can start or a policy
    /// makes the call wait.
    #[inline(always)]
    pub(super) fn admit(&mut self, shared: &Shared) -> Result<(), PolicyRejection> {
        if nesting::is_inside_attempt() {
            return self.resume_admission(shared);
        }

        self.admit_from::<false>(shared, 0)
    }

    /// Continues [`admit`](Self::admit), from the first policy that the call has not passed yet.
    #[inline(never)]
    pub(super) fn resume_admission(&mut self, shared: &Shared) -> Result<(), PolicyRejection> {
        if let Some(enclosing) = nesting::enclosing().filter(|_| self.depth == 0) {
            self.shares_outer_timeout = enclosing.shares_timeout;
            if enclosing.is_non_idempotent {
                self.options.idempotent = Some(false);
            }

            if let Some(loan) = nesting::enclosing_loan(shared.id()) {
                self.permits.cold_mut().borrower = Some(Box::new(Borrower::new(loan)));
            }
        }

        // A wait can end just as the time is up, which leaves none for an attempt.
        let deadline = self.permits.deadline().filter(|_| self.depth > 0);
        if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Err(self.timeout_rejection(shared));
        }

        self.admit_from::<true>(shared, self.depth)
    }

    // Inlined into every call, like `on_success`: saving and restoring registers would take twice
    // as long as the work of a policy.
    #[inline(always)]
    fn admit_from<const MAY_BORROW: bool>(
        &mut self,
        shared: &Shared,
        depth: usize,
    ) -> Result<(), PolicyRejection> {
        let mut now = CachedNow::default();
        if let Some(deadline) = Deadline::current()
            && deadline.instant() <= now.instant()
        {
            return Err(RejectReason::DeadlineExceeded.into());
        }

        // The per-call timeout overrides the pipeline's timeout, if there is one.
        if let Some(timeout) = self.options.timeout
            && depth == 0
        {
            self.permits.deadlines_mut().call = Some(now.deadline_after(timeout));
        }

        if shared.needs_queue_delay {
            let queued_at = &mut self.permits.cold_mut().queued_at;
            queued_at.get_or_insert_with(|| now.instant());
        }

        for policy in &shared.policies[depth..] {
            let wait = if MAY_BORROW {
                policy.acquire_or_borrow(shared, &mut self.permits, &self.options, &mut now)?
            } else {
                policy.acquire(shared, &mut self.permits, &self.options, &mut now)?
            };
            self.depth += 1;

            if let Some(wake_at) = wait {
                self.stage = Stage::Waiting(wake_at);
                return Ok(());
            }
        }

        if let Some(retry_state) = &mut self.permits.retry {
            if self.attempts == 0
                && let Some(retrier) = &shared.retrier
            {
                // The first attempt is not a retry, even if a policy rejected it earlier.
                retry_state.refund(retrier);
                retrier.record_call(&mut now);
            }
            retry_state.commit_withdrawal();
        }

        self.permits.check_injected_fault()?;
        self.attempts += 1;
        self.stage = Stage::Running;
        Ok(())
    }

    /// Returns whether any policy that has admitted the call may start a retry or a hedged attempt.
    pub(super) fn may_retry(&self, shared: &Shared) -> bool {
        shared.policies[..self.depth]
            .iter()
            .any(|policy| policy.may_retry(&self.permits))
    }

    /// Returns the instant of the earliest timeout or the next hedged attempt, whichever is first.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let next_hedge = self.permits.next_hedge();
        self.permits.deadline().into_iter().chain(next_hedge).min()
    }

    /// Handles the timer that was set for `fired_at`. `can_hedge` is whether the attempt factory
    /// can create a hedged attempt.
    pub(super) fn on_timer(
        &mut self,
        shared: &Shared,
        fired_at: Instant,
        can_hedge: bool,
    ) -> TimerAction {
        if let Some(deadline) = self.permits.deadline()
            && deadline <= fired_at
        {
            return TimerAction::TimeOut;
        }

        if let Some(schedule) = self.permits.hedge_mut() {
            schedule.advance(fired_at);
        }

        if can_hedge && self.try_start_hedge(shared, Instant::now()) {
            TimerAction::StartHedge
        } else {
            TimerAction::KeepWaiting
        }
    }

    /// Handles the retryable failure of an attempt, and returns whether the next hedged attempt
    /// starts now. `retry_after` is the delay that the service requested with the failure. It is
    /// extended to the end of any delay that an earlier attempt received, for a retry to wait for.
    pub(super) fn hedge_after_failure(
        &mut self,
        shared: &Shared,
        retry_after: &mut Option<Duration>,
        can_hedge: bool,
    ) -> bool {
        let Some(schedule) = self.permits.hedge_mut() else {
            return false;
        };

        let mut now = CachedNow::default();
        *retry_after = (*retry_after).max(schedule.pushback_remaining(now.instant()));
        if let Some(delay) = *retry_after {
            schedule.push_back(now.deadline_after(delay));
        }

        let now = now.instant();
        let may_start = can_hedge
            && schedule.has_attempts_left()
            && self
                .permits
                .deadline()
                .is_none_or(|deadline| now < deadline);
        if !may_start || !self.try_start_hedge(shared, now) {
            return false;
        }

        if let Some(schedule) = self.permits.hedge_mut() {
            schedule.advance(now);
        }
        true
    }

    /// Counts a hedged attempt and returns `true`, unless the service's pushback, the caller's
    /// deadline or the budget forbids it.
    fn try_start_hedge(&mut self, shared: &Shared, now: Instant) -> bool {
        let schedule = self.permits.hedge();
        let pushback = schedule.and_then(|schedule| schedule.pushback_remaining(now));
        let is_late = Deadline::current().is_some_and(Deadline::is_expired);
        if pushback.is_some() || is_late || self.forbids_repeat(shared) {
            return false;
        }

        if !shared.try_withdraw_hedge() {
            shared
                .event_bus
                .emit_and_log("hedge", EventKind::HedgeDenied);
            return false;
        }

        self.attempts += 1;
        let attempts = self.attempts;
        shared
            .event_bus
            .emit("hedge", || EventKind::Hedged { attempts });
        true
    }

    /// Records the failure of one hedged attempt while others are in flight or about to start.
    pub(super) fn on_hedged_attempt_failed(
        &mut self,
        classification: Classification,
        reached_service: bool,
    ) {
        if classification.for_attempt(reached_service) == Classification::Unknown {
            self.any_outcome_unknown = true;
        }
        if reached_service {
            self.any_reached_service = true;
            self.permits.consume_reservation();
        }
    }

    /// Makes the call's earliest timeout the deadline of the running code. The guard is not a part
    /// of `AttemptScope`, because moving it there would stall the processor.
    #[inline]
    pub(super) fn enter_deadline(&self) -> Option<ScopeGuard> {
        let deadline = self.permits.final_deadline()?;
        Some(Deadline::at(deadline).enter_enforced())
    }

    /// Makes the running code a part of the attempt until [`leave_attempt`](Self::leave_attempt),
    /// so that nested calls know of it.
    #[inline]
    pub(super) fn enter_attempt(&mut self, shared: &Shared, poll: AttemptPoll) -> AttemptScope {
        let only_delegates = self.options.closure == Closure::OnlyInnerCall;
        let attempt = Enclosing {
            pipeline: shared.id(),
            shares_timeout: only_delegates || poll == AttemptPoll::First,
            is_non_idempotent: only_delegates
                && self.options.idempotency(shared) == Idempotency::NonIdempotent,
        };

        let loan = self.permits.cold.as_mut().and_then(|cold| cold.loan.take());
        AttemptScope::enter(attempt, loan)
    }

    #[inline]
    pub(super) fn leave_attempt(&mut self, entered: AttemptScope) {
        let (loan, forbids_repeat) = entered.leave();
        if loan.is_some() {
            self.permits.cold_mut().loan = loan;
        }
        if forbids_repeat {
            self.forbid_repeat();
        }
    }

    /// Reports a successful attempt to every policy, innermost first, and finishes the call.
    #[inline(always)]
    pub(super) fn on_success(&mut self, shared: &Shared, retry_after: Option<Duration>) {
        let completion = Completion {
            classification: Some(Classification::Success),
            retry_after,
            attempted: true,
            reached_service: true,
        };

        if self.permits.cold.is_some() {
            self.end_loan(shared);
            self.end_borrowing();
        }

        for policy in shared.policies.iter().rev() {
            policy.release(&mut self.permits, &completion);
        }

        self.stage = Stage::Finished;
        #[cfg(feature = "metrics")]
        shared.event_bus.record_call(&completion, self.attempts);
    }

    /// Reports the result of a completed attempt to the policies, and decides whether to retry.
    #[inline]
    pub(super) fn on_attempt_result(
        &mut self,
        shared: &Shared,
        classification: Classification,
        retry_after: Option<Duration>,
        summary: AttemptSummary,
    ) -> NextStep {
        if classification == Classification::Unknown {
            self.any_outcome_unknown = true;
        }

        let completion = Completion {
            classification: Some(classification),
            retry_after,
            attempted: !summary.is_stopped_inside,
            reached_service: summary.reached_service,
        };
        self.finish_attempt(shared, &completion, summary.can_retry)
    }

    /// Like `on_attempt_result`, for a response that a stream follows. After a success, the call
    /// stays in the stage `Running` and keeps its permits, for an `OpenCall` to take over.
    #[inline(never)]
    pub(super) fn on_streamed_response(
        &mut self,
        shared: &Shared,
        classification: Classification,
        retry_after: Option<Duration>,
        summary: AttemptSummary,
    ) -> NextStep {
        if classification == Classification::Success {
            self.permits.cold_mut().response_deadline = None;
            self.any_reached_service = true;
            self.last_classification = Some(classification);
            return NextStep::Finish;
        }

        let deadlines = self.permits.deadlines;
        let next = self.on_attempt_result(shared, classification, retry_after, summary);
        if next == NextStep::Finish {
            // The caller may still read the body of a failed response, which must not hang.
            self.permits.deadlines = deadlines;
        }
        next
    }

    /// Emits the event for a rejection or timeout, reports it to the policies that have admitted
    /// the call, and decides whether to retry.
    // Inlined so that the rejection stays in registers.
    #[inline(always)]
    pub(super) fn on_rejection(
        &mut self,
        shared: &Shared,
        rejection: &PolicyRejection,
        summary: AttemptSummary,
    ) -> NextStep {
        let reason = &rejection.reason;
        let retry_after = rejection.retry_after;
        let event = || EventKind::from_rejection(*reason, retry_after);
        shared.event_bus.emit(reason.policy(), event);

        // The service may have asked one hedged attempt for a delay, before the others timed out.
        let hedge = self.permits.hedge();
        let retry_after = retry_after.or_else(|| hedge?.pushback_remaining(Instant::now()));
        self.on_cut_short(shared, reason.classification(), retry_after, summary)
    }

    /// Reports to the policies that the call was rejected, or that its attempt was ended from
    /// outside and counts as `classification`. Decides whether to retry.
    #[inline(always)]
    fn on_cut_short(
        &mut self,
        shared: &Shared,
        classification: Classification,
        retry_after: Option<Duration>,
        summary: AttemptSummary,
    ) -> NextStep {
        let was_attempted = self.was_attempted();
        let is_injected_fault = was_attempted && self.stage != Stage::Running;
        if is_injected_fault {
            // Admission ended before it counted this attempt.
            self.attempts += 1;
        }

        let reached_service = was_attempted && (summary.reached_service || is_injected_fault);
        let may_have_effect = reached_service && !summary.is_rolled_back;
        let classification = classification.for_attempt(may_have_effect);
        if classification == Classification::Unknown {
            self.any_outcome_unknown = true;
        }

        // A local rejection carries no information about the health of the service.
        let attempted = was_attempted && !summary.is_stopped_inside;
        let completion = Completion {
            classification: Some(if attempted {
                classification
            } else {
                Classification::Ignored
            }),
            retry_after,
            attempted,
            reached_service,
        };
        self.finish_attempt(shared, &completion, summary.can_retry)
    }

    /// Runs `release_or_retry`, and counts the call in the metrics unless a retry was scheduled.
    #[inline]
    fn finish_attempt(
        &mut self,
        shared: &Shared,
        completion: &Completion,
        can_retry: bool,
    ) -> NextStep {
        self.any_reached_service |= completion.reached_service;
        self.last_classification = completion.classification.filter(|_| completion.attempted);

        let next = self.release_or_retry(shared, completion, can_retry);
        #[cfg(feature = "metrics")]
        if next == NextStep::Finish {
            shared.event_bus.record_call(completion, self.attempts);
        }
        next
    }

    /// Reports `completion` to the policies and releases their permits, innermost first. If the
    /// retry policy schedules a retry, stops there, so the outer policies keep their permits.
    fn release_or_retry(
        &mut self,
        shared: &Shared,
        completion: &Completion,
        can_retry: bool,
    ) -> NextStep {
        if self.permits.cold.is_some() {
            self.end_loan(shared);
        }

        let failure = completion.failure_outcome().filter(|_| can_retry);
        let failure = failure.map(|outcome| self.combined_outcome(outcome));
        while let Some(depth) = self.depth.checked_sub(1) {
            let policy = &shared.policies[depth];
            if let Policy::Retry(retrier) = policy
                && let Some(outcome) = failure
                && let Some(delay) = self.retry_delay(shared, retrier, completion, outcome)
            {
                self.stage = Stage::Waiting(CachedNow::default().deadline_after(delay));
                if completion.reached_service {
                    self.permits.consume_reservation();
                }

                self.permits.reset_queue_delay();
                return NextStep::Retry;
            }

            policy.release(&mut self.permits, completion);
            self.depth = depth;
        }

        self.end_borrowing();
        self.stage = Stage::Finished;
        NextStep::Finish
    }

    /// Returns the backoff delay before the next attempt, or `None` if the retry policy gives up.
    #[inline(never)]
    fn retry_delay(
        &mut self,
        shared: &Shared,
        retrier: &Retrier,
        completion: &Completion,
        outcome: Outcome,
    ) -> Option<Duration> {
        let mut now = CachedNow::default();
        let deadline = Deadline::current().map(Deadline::instant);
        let earliest_deadline = deadline.into_iter().chain(self.permits.deadline()).min();

        // `decide_retry` fills in the attempt number, the elapsed time and the previous delay.
        let failed_attempt = FailedAttempt {
            idempotent: self.options.is_idempotent(shared),
            rejected_by_pipeline: !completion.attempted,
            retry_after: completion.retry_after,
            retry_after_replaces_backoff: self.options.retry_after_replaces_backoff,
            remaining: earliest_deadline.map(|at| at.saturating_duration_since(now.instant())),
            ..FailedAttempt::new(1, outcome)
        };

        let retry_state = self.permits.retry.as_mut()?;
        let attempts = self.attempts;
        match retry_state.decide_retry(retrier, failed_attempt, &mut now) {
            Decision::Retry { delay } => {
                shared
                    .event_bus
                    .emit("retry", || EventKind::Retried { attempts, delay });
                Some(delay)
            }
            Decision::GiveUp(reason) => {
                shared.event_bus.emit_gave_up(reason);
                self.give_up_reason = Some(reason);
                None
            }
        }
    }

    /// Releases all permits that a dropped call still holds.
    pub(super) fn cancel(&mut self, shared: &Shared) {
        let attempted = self.was_attempted();
        let completion = Completion {
            // A call that never started carries no information about the health of the service.
            classification: (!attempted).then_some(Classification::Ignored),
            retry_after: None,
            attempted,
            reached_service: attempted,
        };

        let can_retry = false;
        self.release_or_retry(shared, &completion, can_retry);
    }

    /// Returns whether an attempt is running, or an injected fault is simulating one.
    fn was_attempted(&self) -> bool {
        self.stage == Stage::Running || self.permits.has_injected_fault()
    }

    /// Builds the error for the caller. Inlined so that it is constructed in place in the caller's
    /// result.
    #[inline(always)]
    pub(super) fn build_rejected(&self, shared: &Shared, rejection: &PolicyRejection) -> Rejected {
        Rejected {
            pipeline: shared.name.clone(),
            reason: rejection.reason,
            retry_after: rejection.retry_after,
            attempts: self.attempts,
            remaining: Deadline::current().map(Deadline::remaining),
            give_up_reason: self.give_up_reason,
            outcome: self.combined_outcome(Outcome::Refused),
            source: None,
        }
    }

    /// Returns the outcome of a whole call that has failed: `last`, the outcome of its last
    /// attempt, unless any attempt had an unknown outcome. An error says nothing about that one.
    pub(super) fn combined_outcome(&self, last: Outcome) -> Outcome {
        if self.any_outcome_unknown {
            Outcome::Unknown
        } else {
            last
        }
    }
}

/// Calls inside calls.
impl CallState {
    /// Ends an attempt's loan, and any wait for the turn on another's.
    #[inline(never)]
    fn end_loan(&mut self, shared: &Shared) {
        self.permits.borrower().map(Borrower::stop_waiting);
        if let Some(loan) = self.permits.cold_mut().loan.take() {
            loan.end(shared.bulkhead());
        }
    }

    #[inline]
    fn end_borrowing(&mut self) {
        if let Some(cold) = &mut self.permits.cold {
            cold.borrower = None;
        }
    }

    pub(super) const fn has_unknown_outcome(&self) -> bool {
        self.any_outcome_unknown
    }

    /// Returns whether the call may have had an effect, and was declared not to be idempotent.
    pub(super) fn forbids_repeat(&self, shared: &Shared) -> bool {
        self.any_outcome_unknown && self.options.idempotency(shared) == Idempotency::NonIdempotent
    }

    pub(super) const fn closure(&self) -> Closure {
        self.options.closure
    }

    /// Repeating an attempt would repeat a call inside it that must not be.
    #[cold]
    const fn forbid_repeat(&mut self) {
        self.options.idempotent = Some(false);
        self.any_outcome_unknown = true;
    }

    pub(super) fn record_outcome(&mut self, outcome: Outcome) {
        self.any_outcome_unknown |= outcome == Outcome::Unknown;
    }

    /// Amends the `summary` of attempts that have timed out with how far the calls inside had got.
    pub(super) fn amend(&mut self, summary: &mut AttemptSummary, inner: InnerResult) {
        if inner.forbids_repeat {
            self.forbid_repeat();
        }

        summary.is_stopped_inside = !inner.attempted;
        if self.options.closure == Closure::OnlyInnerCall {
            summary.reached_service = inner.reached_service;
            summary.is_rolled_back = inner.outcome == Outcome::Refused;
        }
    }

    /// Ends a call that an enclosing one has timed out, as a timeout of its own would.
    pub(super) fn on_outer_timeout(&mut self, shared: &Shared, inner: Option<InnerResult>) {
        let mut summary = AttemptSummary::new(true, false);
        if let Some(inner) = inner {
            self.amend(&mut summary, inner);
        }

        // A call that has only had the rest of the time says nothing about its service.
        let classification = if self.shares_outer_timeout {
            Classification::Unknown
        } else {
            self.any_outcome_unknown |= self.was_attempted();
            Classification::Ignored
        };
        self.on_cut_short(shared, classification, None, summary);

        let result = self.result(shared, Outcome::Refused, None);
        let sibling = nesting::take_report();
        nesting::report(sibling.map_or(result, |sibling| sibling.merge(result)));
    }

    /// Returns the result of this finished call, whose last attempt had the outcome `last`.
    pub(super) fn result(
        &self,
        shared: &Shared,
        last: Outcome,
        retry_after: Option<Duration>,
    ) -> InnerResult {
        InnerResult {
            classification: self.last_classification.unwrap_or(Classification::Ignored),
            retry_after,
            attempted: self.last_classification.is_some(),
            reached_service: self.any_reached_service,
            outcome: self.combined_outcome(last),
            forbids_repeat: self.forbids_repeat(shared),
            may_answer_repeat: false,
        }
    }

    /// Tells any enclosing attempt that a rejection or a timeout has ended this call.
    #[inline]
    pub(super) fn report_rejection(&self, shared: &Shared, retry_after: Option<Duration>) {
        if nesting::is_inside_attempt() {
            nesting::report(self.result(shared, Outcome::Refused, retry_after));
        }
    }
}

impl CallState {
    /// Polls the bulkhead queue, which may grant a permit before the wait expires.
    pub(super) fn poll_queue(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), PolicyRejection>> {
        let acquired = ready!(self.permits.poll_queue(cx));
        self.stage = Stage::Admitting;
        Poll::Ready(acquired)
    }

    /// Returns when to stop waiting: the earliest of `wake_at`, the call's timeouts and the
    /// caller's deadline. That deadline is ignored if an enclosing pipeline enforces it.
    pub(super) fn wait_deadline(&self, wake_at: Instant) -> Instant {
        let deadline = Deadline::current_unenforced().map(Deadline::instant);
        self.permits
            .deadline()
            .into_iter()
            .chain(deadline)
            .fold(wake_at, Instant::min)
    }

    /// Ends a wait that was due to last until `wake_at`, so that admission can continue.
    ///
    /// Rejects the call if a timeout or the caller's deadline expired before `wake_at`, or if the
    /// call is still in the bulkhead queue without a permit.
    pub(super) fn finish_wait(
        &mut self,
        shared: &Shared,
        wake_at: Instant,
    ) -> Result<(), PolicyRejection> {
        let is_before_wake = |at: &Instant| *at < wake_at;
        let timeout_at = self.permits.deadline().filter(is_before_wake);
        let deadline = Deadline::current_unenforced()
            .map(Deadline::instant)
            .filter(is_before_wake);

        match (timeout_at, deadline) {
            (Some(timeout_at), deadline) if deadline.is_none_or(|at| timeout_at <= at) => {
                Err(self.timeout_rejection(shared))
            }
            (_, Some(_)) => Err(RejectReason::DeadlineExceeded.into()),
            (_, None) => {
                self.stage = Stage::Admitting;
                self.permits.finish_wait()
            }
        }
    }

    /// Returns the rejection for the timeout that expires first. On a tie, the call timeout wins.
    pub(super) fn timeout_rejection(&self, shared: &Shared) -> PolicyRejection {
        let Deadlines { call, attempt } = self.permits.deadlines.unwrap_or_default();
        let attempt = attempt.or_else(|| self.permits.response_deadline());
        let is_attempt_timeout =
            call.is_none_or(|call| attempt.is_some_and(|attempt| attempt < call));
        let configured = shared.policies.iter().find_map(|policy| match policy {
            Policy::AttemptTimeout(timeout) if is_attempt_timeout => {
                Some(RejectReason::AttemptTimeout(*timeout))
            }
            Policy::IdleTimeout(timeout) if is_attempt_timeout => {
                Some(RejectReason::IdleTimeout(*timeout))
            }
            Policy::Timeout(timeout) if !is_attempt_timeout => {
                Some(RejectReason::Timeout(*timeout))
            }
            _ => None,
        });

        let reason = match self.options.timeout {
            Some(timeout) if !is_attempt_timeout => RejectReason::Timeout(timeout),
            _ => configured.expect("a call can time out only if a timeout is configured"),
        };
        reason.into()
    }
}
