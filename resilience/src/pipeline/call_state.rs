//! [`CallState`]: how far a call has come through the policies.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Instant;

use super::error::{RejectReason, Rejected};
use super::events::EventKind;
use super::options::CallOptions;
use super::permits::{Deadlines, Permits};
use super::pipeline::Shared;
use super::policy::{Completion, Policy};
use super::rejection::PolicyRejection;
use crate::classification::Classification;
use crate::clock::CachedNow;
use crate::deadline::{Deadline, ScopeGuard};
use crate::outcome::Outcome;
use crate::retry::{Decision, FailedAttempt, Retrier};

/// What a call keeps on its way.
#[derive(Debug)]
pub(super) struct CallState {
    permits: Permits,
    /// How many policies it is inside of.
    depth: usize,
    options: CallOptions,
    /// How often the service was called.
    pub(super) attempts: u32,
    /// Whether an attempt ended without anybody knowing its effect.
    any_outcome_unknown: bool,
    pub(super) stage: Stage,
}

/// What a call does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// It is on its way in.
    Admitting,
    /// It waits on its way in, so long: for its turn, or until it is tried again.
    Waiting(Instant),
    /// The attempt runs.
    Running,
    Finished,
}

/// What is left of an attempt that has ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct AttemptSummary {
    /// Whether it came as far as the service; otherwise it had no effect.
    pub(super) reached_service: bool,
    /// Whether there is what another one needs.
    pub(super) can_retry: bool,
}

/// What is to be done when an attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    /// To try again, after a pause.
    Retry,
    /// To tell the caller.
    Finish,
}

/// What is to be done with attempts that run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimerAction {
    /// To stop them.
    TimeOut,
    /// To begin another.
    StartHedge,
    /// To wait on.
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
            stage: Stage::Admitting,
        }
    }

    pub(super) const fn replace_priority(&mut self, priority: u8) -> u8 {
        std::mem::replace(&mut self.options.priority, priority)
    }

    /// Goes in, policy by policy, as far as the attempt or to where it has to wait.
    #[inline(always)]
    pub(super) fn admit(&mut self, shared: &Shared) -> Result<(), PolicyRejection> {
        self.admit_from(shared, 0)
    }

    /// As [`enter`](Self::enter), for a call that has waited.
    #[inline(never)]
    pub(super) fn resume_admission(&mut self, shared: &Shared) -> Result<(), PolicyRejection> {
        self.admit_from(shared, self.depth)
    }

    // A part of each call, with `succeeded`: to save the registers and to restore them takes twice
    // as long as what a policy does.
    #[inline(always)]
    fn admit_from(&mut self, shared: &Shared, depth: usize) -> Result<(), PolicyRejection> {
        let mut now = CachedNow::default();
        if let Some(deadline) = Deadline::current()
            && deadline.instant() <= now.instant()
        {
            return Err(RejectReason::DeadlineExceeded.into());
        }
        // Also where the pipeline has a time-out, in place of which it comes.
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
            let wait = policy.acquire(shared, &mut self.permits, &self.options, &mut now)?;
            self.depth += 1;
            if let Some(wake_at) = wait {
                self.stage = Stage::Waiting(wake_at);
                return Ok(());
            }
        }
        if let Some(retry_state) = &mut self.permits.retry {
            if let (0, Some(retrier)) = (self.attempts, &shared.retrier) {
                // The first attempt is no repeat, also after a policy refused to let it in.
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

    /// Whether a policy that it is inside of may try it again, should it fail.
    pub(super) fn may_retry(&self, shared: &Shared) -> bool {
        let mut entered = shared.policies[..self.depth].iter();
        entered.any(|policy| policy.may_retry(&self.permits))
    }

    /// When something happens to an attempt that runs: the first time-out, or another attempt that
    /// is begun beside it.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let next_hedge = self.permits.next_hedge();
        self.permits.deadline().into_iter().chain(next_hedge).min()
    }

    /// The time of the alarm has come; `more` says whether another attempt can be made.
    pub(super) fn on_timer(
        &mut self,
        shared: &Shared,
        fired_at: Instant,
        can_retry: bool,
    ) -> TimerAction {
        if self
            .permits
            .deadline()
            .is_some_and(|until| until <= fired_at)
        {
            return TimerAction::TimeOut;
        }
        if let Some(schedule) = &mut self.permits.cold_mut().hedge {
            schedule.advance();
        }
        if !can_retry {
            return TimerAction::KeepWaiting;
        }
        if !shared.try_withdraw_hedge() {
            shared
                .event_bus
                .emit_and_log("hedge", EventKind::HedgeDenied);
            return TimerAction::KeepWaiting;
        }
        self.attempts += 1;
        let attempts = self.attempts;
        shared
            .event_bus
            .emit("hedge", || EventKind::Hedged { attempts });
        TimerAction::StartHedge
    }

    /// One of several attempts has failed; the others go on.
    pub(super) fn on_hedged_attempt_failed(
        &mut self,
        classification: Classification,
        reached_service: bool,
    ) {
        self.any_outcome_unknown |=
            classification.for_attempt(reached_service) == Classification::Unknown;
        if reached_service {
            self.permits.consume_reservation();
        }
    }

    /// Makes the time-outs around the attempt the deadline of what it calls, for as long as this is
    /// held.
    #[inline]
    pub(super) fn enter_deadline(&self) -> Option<ScopeGuard> {
        self.permits
            .deadline()
            .map(|deadline| Deadline::at(deadline).enter_enforced())
    }

    /// The attempt was a success: goes out through all policies, and tells each. Nothing tries it
    /// again.
    #[inline(always)]
    pub(super) fn on_success(&mut self, shared: &Shared, retry_after: Option<Duration>) {
        let completion = Completion {
            classification: Some(Classification::Success),
            retry_after,
            attempted: true,
            reached_service: true,
        };
        for policy in shared.policies.iter().rev() {
            policy.release(&mut self.permits, &completion);
        }
        self.stage = Stage::Finished;
        #[cfg(feature = "metrics")]
        shared.event_bus.record_call(&completion, self.attempts);
    }

    /// The attempt has ended by itself: goes out again, and tells each policy how.
    #[inline]
    pub(super) fn on_attempt_result(
        &mut self,
        shared: &Shared,
        classification: Classification,
        retry_after: Option<Duration>,
        summary: AttemptSummary,
    ) -> NextStep {
        self.any_outcome_unknown |= classification == Classification::Unknown;
        let completion = Completion {
            classification: Some(classification),
            retry_after,
            attempted: true,
            reached_service: summary.reached_service,
        };
        self.finish_attempt(shared, &completion, summary.can_retry)
    }

    /// A policy has stopped it: goes out again, and tells the others.
    pub(super) fn on_rejection(
        &mut self,
        shared: &Shared,
        rejection: &PolicyRejection,
        summary: AttemptSummary,
    ) -> NextStep {
        let attempted = self.was_attempted();
        let is_injected_fault = attempted && self.stage != Stage::Running;
        self.attempts += u32::from(is_injected_fault);
        let PolicyRejection {
            reason,
            retry_after,
        } = *rejection;
        let event = || EventKind::from_rejection(reason, retry_after);
        shared.event_bus.emit(reason.policy(), event);
        let classification = match attempted {
            true => rejection.classification(),
            // What a pipeline ends by itself says nothing about the service.
            false => Classification::Ignored,
        };
        let reached_service = attempted && (summary.reached_service || is_injected_fault);
        let classification = classification.for_attempt(reached_service);
        self.any_outcome_unknown |= attempted && classification == Classification::Unknown;
        let completion = Completion {
            classification: Some(classification),
            retry_after,
            attempted,
            reached_service,
        };
        self.finish_attempt(shared, &completion, summary.can_retry)
    }

    /// Goes out with what the caller is told, unless it is tried again.
    #[inline]
    fn finish_attempt(
        &mut self,
        shared: &Shared,
        completion: &Completion,
        can_retry: bool,
    ) -> NextStep {
        let next = self.release_or_retry(shared, completion, can_retry);
        #[cfg(feature = "metrics")]
        if next == NextStep::Finish {
            shared.event_bus.record_call(completion, self.attempts);
        }
        next
    }

    /// Tells each policy, up to one that tries again.
    fn release_or_retry(
        &mut self,
        shared: &Shared,
        completion: &Completion,
        can_retry: bool,
    ) -> NextStep {
        let failure = completion.failure_outcome().filter(|_| can_retry);
        while let Some(depth) = self.depth.checked_sub(1) {
            let policy = &shared.policies[depth];
            if let (Policy::Retry(retrier), Some(outcome)) = (policy, failure)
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
        self.stage = Stage::Finished;
        NextStep::Finish
    }

    /// After which time it is tried again, if it is.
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
        let failed_attempt = FailedAttempt {
            idempotent: self.options.is_idempotent(shared),
            rejected_by_pipeline: !completion.attempted,
            retry_after: completion.retry_after,
            remaining: earliest_deadline.map(|at| at.saturating_duration_since(now.instant())),
            ..FailedAttempt::new(1, outcome)
        };
        let retry_state = self.permits.retry.as_mut()?;
        let attempts = self.attempts;
        match retry_state.decide_retry(retrier, failed_attempt, &mut now) {
            Decision::Retry { delay: after } => {
                shared.event_bus.emit("retry", || EventKind::Retried {
                    attempts,
                    delay: after,
                });
                Some(after)
            }
            Decision::GiveUp(reason) => {
                shared.event_bus.emit_gave_up(reason);
                None
            }
        }
    }

    /// Gives back everything that a dropped call still has.
    pub(super) fn cancel(&mut self, shared: &Shared) {
        let attempted = self.was_attempted();
        let completion = Completion {
            // A call that never began says nothing about the service.
            classification: (!attempted).then_some(Classification::Ignored),
            retry_after: None,
            attempted,
            reached_service: attempted,
        };
        self.release_or_retry(shared, &completion, false);
    }

    /// Whether the service was called, or what stands for it.
    fn was_attempted(&self) -> bool {
        self.stage == Stage::Running || self.permits.has_injected_fault()
    }

    /// What the caller is told when it is stopped. A part of who asks: it is written where the
    /// caller's error is.
    #[inline(always)]
    pub(super) fn build_rejected(&self, shared: &Shared, rejection: &PolicyRejection) -> Rejected {
        Rejected {
            pipeline: Arc::clone(shared.event_bus.pipeline_name()),
            reason: rejection.reason,
            retry_after: rejection.retry_after,
            attempts: self.attempts,
            remaining: Deadline::current().map(Deadline::remaining),
            outcome: self.combined_outcome(Outcome::Refused),
        }
    }

    /// What is known of all attempts together.
    pub(super) fn combined_outcome(&self, last: Outcome) -> Outcome {
        match last {
            Outcome::Refused if self.any_outcome_unknown => Outcome::Unknown,
            last => last,
        }
    }
}

impl CallState {
    /// Asks whether it is its turn before its wait is over.
    pub(super) fn poll_queue(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), PolicyRejection>> {
        let acquired = ready!(self.permits.poll_queue(cx));
        self.stage = Stage::Admitting;
        Poll::Ready(acquired)
    }

    /// When a wait ends that would last so long: then, or with a time-out, or with the deadline of
    /// the task.
    pub(super) fn wait_deadline(&self, wake_at: Instant) -> Instant {
        let deadline = Deadline::current_unenforced().map(Deadline::instant);
        let deadlines = self.permits.deadline().into_iter().chain(deadline);
        deadlines.fold(wake_at, Instant::min)
    }

    /// Goes on after a wait, unless a time-out or the deadline was first.
    pub(super) fn finish_wait(
        &mut self,
        shared: &Shared,
        wake_at: Instant,
    ) -> Result<(), PolicyRejection> {
        let is_before_wake = |at: &Instant| *at < wake_at;
        let timeout_at = self.permits.deadline().filter(is_before_wake);
        let deadline = Deadline::current_unenforced().map(Deadline::instant);
        let deadline = deadline.filter(is_before_wake);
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

    /// What to say for the time-out whose time was up first; of two, for the outer one.
    pub(super) fn timeout_rejection(&self, shared: &Shared) -> PolicyRejection {
        let Deadlines { call, attempt } = self.permits.deadlines.unwrap_or_default();
        let is_attempt_timeout =
            call.is_none_or(|call| attempt.is_some_and(|attempt| attempt < call));
        let configured = shared.policies.iter().find_map(|policy| match policy {
            Policy::AttemptTimeout(timeout) if is_attempt_timeout => {
                Some(RejectReason::AttemptTimeout(*timeout))
            }
            Policy::Timeout(timeout) if !is_attempt_timeout => {
                Some(RejectReason::Timeout(*timeout))
            }
            _ => None,
        });
        let reason = match self.options.timeout {
            Some(timeout) if !is_attempt_timeout => RejectReason::Timeout(timeout),
            _ => configured.expect("without a time-out nothing times out"),
        };
        reason.into()
    }
}
