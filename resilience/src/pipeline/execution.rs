//! [`Execution`]: drives a call through admission, its attempts and the release of its permits.
//!
//! # Design
//!
//! A call that is ready immediately is admitted, polled and released in a single `Execution::poll`,
//! without a timer. Calls that wait, fail or are retried take a slow path in separate functions.
//! Policy steps longer than a few instructions are not inlined either, because they would use up
//! the fast path's registers. The rest of the fast path is inlined into each call site. That costs
//! a few KB of code, but saving and restoring registers for intermediate calls took a fifth of
//! its time.
//!
//! Permits are written to fixed fields and never moved, because writing a few bytes and reading
//! them back as a wider value stalls the processor for about a dozen cycles.

use std::fmt;
use std::future::Future;
use std::mem::ManuallyDrop;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use pin_project::pin_project;
use tokio::time::{Instant, Sleep, sleep_until};

use super::attempt::MakeAttempt;
use super::call_options::{CallOptions, Closure};
use super::call_state::{AttemptPoll, AttemptSummary, CallState, NextStep, Stage, TimerAction};
use super::classifier::Classify;
use super::error::{CallError, RejectReason};
use super::hedged_attempts::{FinishedAttempt, HedgedAttempts};
use super::inner_result::InnerResult;
use super::nesting;
use super::pipeline::Shared;
use super::policy_rejection::PolicyRejection;
use super::timer_deferral::TimerStage;
use crate::call_effect::Outcome;
use crate::classification::Classification;

/// The state machine of one call. The policies are not stored here, but passed to each method.
#[pin_project(project = ExecutionProjection)]
pub(super) struct Execution<K, M, Fut, E> {
    classifier: K,
    attempt_factory: M,
    state: CallState,
    /// The error that caused the pending retry. It is kept until the next attempt starts.
    /// A finished call has none and `cancel` drops it, so the fast path needs no destructor call.
    last_error: ManuallyDrop<Option<CallError<E>>>,
    #[pin]
    attempts: HedgedAttempts<Fut>,
    timer_stage: TimerStage,
    #[pin]
    timer: Option<Sleep>,
}

/// Whether a poll arranges for the call to be woken when a wait ends or a timeout expires.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitMode {
    /// The poll starts timers and polls the bulkhead queue.
    Wait,
    /// The poll does neither, so after `Pending` only a running attempt wakes the task.
    NoWait,
}

/// The classified result of an attempt.
struct AttemptResult<T, E> {
    result: Result<T, E>,
    verdict: Verdict,
}

/// What the policies make of the result of an attempt.
#[derive(Clone, Copy)]
struct Verdict {
    classification: Classification,
    /// The retry delay that the service requested.
    retry_after: Option<Duration>,
    /// Whether the attempt reached the service. If not, it had no effect.
    reached_service: bool,
    may_answer_repeat: bool,
    source: Source,
}

/// Where a [`Verdict`] comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Classifier,
    /// The last attempt of a call inside this one, which gives this one the outcome.
    InnerAttempt(Outcome),
    /// Likewise, the rejection of such a call.
    InnerRejection(Outcome),
    /// The classifier, for a refusal that may only answer this call's own repeat.
    Repeat,
}

impl Verdict {
    const fn is_transient(&self) -> bool {
        self.classification.is_transient() || matches!(self.source, Source::InnerRejection(_))
    }

    const fn inner_outcome(&self) -> Option<Outcome> {
        match self.source {
            Source::InnerAttempt(outcome) | Source::InnerRejection(outcome) => Some(outcome),
            Source::Classifier | Source::Repeat => None,
        }
    }

    /// Takes over what it can from the inner call with which the attempt has ended.
    #[cold]
    fn adopt_report(&mut self, closure: Closure, own: Option<Classification>) {
        let Some(inner) = nesting::take_report() else {
            return;
        };

        // Whoever classifies the result, these can only hold a repeat back or report it.
        self.retry_after = self.retry_after.max(inner.retry_after);
        self.may_answer_repeat |= inner.may_answer_repeat;

        let Some(inner) = inner.adopt(closure, own) else {
            return;
        };
        self.classification = inner.classification;
        self.reached_service = inner.reached_service;
        self.source = if inner.attempted {
            Source::InnerAttempt(inner.outcome)
        } else {
            Source::InnerRejection(inner.outcome)
        };
    }
}

/// The result of a call that did not complete on the fast path, padded to keep that path fast.
struct SlowPathResult<T, E> {
    result: Result<T, CallError<E>>,
    /// Makes this struct larger than `result`, so that the compiler cannot use the caller's return
    /// slot for it. Otherwise the fast path would also write its result to that memory and reload
    /// it, which costs a fifth of the call's time.
    _padding: u64,
}

impl<T, E> SlowPathResult<T, E> {
    const fn new(result: Result<T, CallError<E>>) -> Self {
        Self {
            result,
            _padding: 0,
        }
    }
}

impl<K, M, Fut, E> Execution<K, M, Fut, E> {
    #[inline]
    pub(super) fn new(options: CallOptions, classifier: K, attempt_factory: M) -> Self {
        Self {
            classifier,
            attempt_factory,
            state: CallState::new(options),
            last_error: ManuallyDrop::new(None),
            attempts: HedgedAttempts::new(),
            timer_stage: TimerStage::NotNeeded,
            timer: None,
        }
    }

    pub(super) fn attempt_factory(self: Pin<&mut Self>) -> &mut M {
        self.project().attempt_factory
    }

    pub(super) fn replace_priority(self: Pin<&mut Self>, priority: u8) -> u8 {
        self.project().state.replace_priority(priority)
    }

    /// Returns whether the call has finished and released all its permits.
    #[inline]
    pub(super) fn is_finished(&self) -> bool {
        self.state.stage == Stage::Finished
    }

    /// Drops the attempts of a canceled call and releases its permits.
    #[cold]
    pub(super) fn cancel(self: Pin<&mut Self>, shared: &Shared) {
        /// A guard that releases the permits even if dropping an attempt panics.
        struct ReleaseOnDrop<'a> {
            state: &'a mut CallState,
            shared: &'a Shared,
        }

        impl Drop for ReleaseOnDrop<'_> {
            fn drop(&mut self) {
                self.state.cancel(self.shared);
            }
        }

        let this = self.project();
        // The attempts must be dropped before their permits are released.
        let release = ReleaseOnDrop {
            state: this.state,
            shared,
        };
        drop(this.last_error.take());

        let has_begun = release.state.stage != Stage::Admitting;
        if has_begun && nesting::is_timing_out() {
            let (_, inner) = nesting::time_out(|| this.attempts.cancel_all(|_| true));
            release.state.on_outer_timeout(shared, inner);
        } else {
            this.attempts.cancel_all(|_| true);
        }
    }

    /// Makes the call set its timer as soon as it waits.
    pub(super) fn skip_timer_deferral(self: Pin<&mut Self>) {
        *self.project().timer_stage = TimerStage::Due;
    }

    pub(super) fn forbids_repeat(&self, shared: &Shared) -> bool {
        self.state.forbids_repeat(shared)
    }

    /// Runs `step`, which ends the call's wait or returns a rejection, and then drives the call.
    /// Returns `Pending`, without registering a waker, if the call has to wait again.
    pub(super) fn resume<T>(
        self: Pin<&mut Self>,
        shared: &Shared,
        step: impl FnOnce(&mut CallState) -> Result<(), PolicyRejection>,
    ) -> Poll<Result<T, CallError<E>>>
    where
        M: MakeAttempt<T, E, Future = Fut>,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
    {
        let mut this = self.project();
        if let Err(rejection) = step(this.state)
            && let Some(error) = this.handle_rejection(shared, &rejection)
        {
            return Poll::Ready(Err(error));
        }

        let cx = &mut Context::from_waker(Waker::noop());
        let finished = ready!(this.poll_slow(shared, cx, WaitMode::NoWait, None));
        Poll::Ready(finished.result)
    }

    /// Drives a call whose response is followed by a stream. Returns the response with the state of
    /// the call, whose permits the caller must release.
    pub(super) fn poll_open<T>(
        self: Pin<&mut Self>,
        shared: &Shared,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(T, CallState), CallError<E>>>
    where
        M: MakeAttempt<T, E, Future = Fut>,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
    {
        let mut this = self.project();
        this.state.permits.cold_mut().is_streamed = true;

        // The fast path would release the permits, and is faster for not knowing about streams.
        let response = ready!(this.poll_slow(shared, cx, WaitMode::Wait, None)).result?;

        let state = std::mem::replace(this.state, CallState::new(CallOptions::new()));
        this.state.stage = Stage::Finished;
        Poll::Ready(Ok((response, state)))
    }

    /// Drives the call until it finishes or has to wait.
    #[inline]
    pub(super) fn poll<T>(
        mut self: Pin<&mut Self>,
        shared: &Shared,
        cx: &mut Context<'_>,
        mode: WaitMode,
    ) -> Poll<Result<T, CallError<E>>>
    where
        M: MakeAttempt<T, E, Future = Fut>,
        Fut: Future<Output = Result<T, E>>,
        K: Classify<T, E>,
    {
        let mut polled = None;
        if self.state.stage == Stage::Admitting {
            // Project again at each use, so that the projection is spilled to memory only where a
            // non-inlined function needs it.
            let admitted = self.as_mut().project().state.admit(shared);
            // Borrow the rejection to avoid moving it.
            if let Err(rejection) = &admitted {
                let this = self.as_mut().project();
                let summary = AttemptSummary::new(false, this.attempt_factory.can_retry());

                // Unlike `handle_rejection`, this builds the error where the caller reads it.
                // Moving it there would take a quarter of the time of a rejection.
                let next = this.state.on_rejection(shared, rejection, summary);
                if next == NextStep::Finish {
                    this.state.report_rejection(shared, rejection.retry_after);
                    let rejected = this.state.build_rejected(shared, rejection);
                    return Poll::Ready(Err(CallError::Rejected(rejected, None)));
                }

                **this.last_error = Some(this.state.build_rejected(shared, rejection).into());
            } else if self.state.stage == Stage::Running {
                let mut this = self.as_mut().project();
                match this.start_attempt(shared, cx) {
                    Poll::Ready(AttemptResult {
                        result: Ok(value),
                        verdict:
                            Verdict {
                                classification: Classification::Success,
                                retry_after,
                                may_answer_repeat: false,
                                ..
                            },
                    }) => {
                        this.state.on_success(shared, retry_after);
                        return Poll::Ready(Ok(value));
                    }
                    other => polled = Some(other),
                }
            }
        }

        let finished = ready!(self.project().poll_slow(shared, cx, mode, polled));
        Poll::Ready(finished.result)
    }
}

impl<K, M, Fut, T, E> ExecutionProjection<'_, K, M, Fut, E>
where
    M: MakeAttempt<T, E, Future = Fut>,
    Fut: Future<Output = Result<T, E>>,
    K: Classify<T, E>,
{
    /// Continues the call from its current stage. `polled` is the result of polling the attempt, if
    /// the fast path has just done so.
    #[inline(never)]
    fn poll_slow(
        &mut self,
        shared: &Shared,
        cx: &mut Context<'_>,
        mode: WaitMode,
        mut polled: Option<Poll<AttemptResult<T, E>>>,
    ) -> Poll<SlowPathResult<T, E>> {
        loop {
            let polled = match (polled.take(), self.state.stage) {
                (Some(polled), _) => polled,
                (None, Stage::Running) => self.poll_and_classify(shared, cx),
                (None, _) => match ready!(self.poll_admission(shared, cx, mode)) {
                    Ok(()) => {
                        if let Some(error) = self.last_error.take() {
                            self.attempt_factory.on_retry(error);
                        }
                        self.start_attempt(shared, cx)
                    }
                    Err(rejection) => match self.handle_rejection(shared, &rejection) {
                        Some(error) => return Poll::Ready(SlowPathResult::new(Err(error))),
                        None => continue,
                    },
                },
            };

            if let Some(result) = ready!(self.poll_completion(shared, polled, cx, mode)) {
                return Poll::Ready(SlowPathResult::new(result));
            }
        }
    }

    /// Drives admission, including any waits, until the attempt can start.
    fn poll_admission(
        &mut self,
        shared: &Shared,
        cx: &mut Context<'_>,
        mode: WaitMode,
    ) -> Poll<Result<(), PolicyRejection>> {
        loop {
            match self.state.stage {
                Stage::Admitting => self.state.resume_admission(shared)?,
                Stage::Waiting(_) if mode == WaitMode::NoWait => return Poll::Pending,
                Stage::Waiting(wake_at) => ready!(self.poll_wait(shared, wake_at, cx))?,
                Stage::Running => return Poll::Ready(Ok(())),
                Stage::Finished => panic!("`CallFuture` polled after completion"),
            }
        }
    }

    /// Creates the next attempt and polls it once.
    #[inline]
    fn start_attempt(
        &mut self,
        shared: &Shared,
        cx: &mut Context<'_>,
    ) -> Poll<AttemptResult<T, E>> {
        let deadline = self.state.enter_deadline();
        let entered = self.state.enter_attempt(shared, AttemptPoll::First);
        let attempt = self.make_attempt(shared);
        self.attempts.as_mut().start(attempt);
        let polled = self.poll_attempts(cx);
        self.state.leave_attempt(entered);
        drop(deadline);

        self.classify_result(shared, polled)
    }

    #[inline]
    fn make_attempt(&mut self, shared: &Shared) -> Fut {
        let state = &*self.state;
        let may_retry = || state.may_retry(shared);
        self.attempt_factory.make_attempt(state.attempts, may_retry)
    }

    /// Polls until an attempt finishes without failing, all attempts have failed, or a timeout
    /// expires. Returns `None` if a retry was scheduled.
    fn poll_completion(
        &mut self,
        shared: &Shared,
        mut polled: Poll<AttemptResult<T, E>>,
        cx: &mut Context<'_>,
        mode: WaitMode,
    ) -> Poll<Option<Result<T, CallError<E>>>> {
        loop {
            if let Poll::Ready(mut attempt) = polled {
                let verdict = &mut attempt.verdict;
                let has_rival = self.attempts.is_running() || self.state.has_unknown_outcome();
                if verdict.may_answer_repeat && has_rival {
                    verdict.classification = Classification::Conflict;
                    verdict.source = Source::Repeat;
                }
                if let Some(outcome) = verdict.inner_outcome() {
                    self.state.record_outcome(outcome);
                }

                if !verdict.is_transient() {
                    return Poll::Ready(self.handle_result(shared, attempt));
                }

                let can_hedge = self.attempt_factory.can_hedge();
                let retry_after = &mut verdict.retry_after;
                let starts_hedge = self
                    .state
                    .hedge_after_failure(shared, retry_after, can_hedge);
                if !starts_hedge && !self.attempts.is_running() {
                    return Poll::Ready(self.handle_result(shared, attempt));
                }

                self.state
                    .on_hedged_attempt_failed(verdict.classification, verdict.reached_service);
                // The result may hold a resource that the next attempt needs.
                drop(attempt);
                if starts_hedge {
                    self.start_hedge(shared);
                }
            } else {
                if mode == WaitMode::NoWait {
                    return Poll::Pending;
                }

                let Some(fires_at) = self.state.next_timer() else {
                    return Poll::Pending;
                };
                let primary = self.attempts.primary();
                let wakes_within = primary.and_then(|it| self.attempt_factory.wakes_within(it));
                if self.timer_stage.defer(fires_at, wakes_within, cx.waker()) {
                    return Poll::Pending;
                }
                ready!(poll_timer(self.timer.as_mut(), fires_at, cx));

                let can_hedge = self.attempt_factory.can_hedge();
                match self.state.on_timer(shared, fires_at, can_hedge) {
                    TimerAction::TimeOut => {
                        let rejection = self.state.timeout_rejection(shared);
                        return Poll::Ready(self.handle_rejection(shared, &rejection).map(Err));
                    }
                    TimerAction::StartHedge => self.start_hedge(shared),
                    TimerAction::KeepWaiting => {}
                }
            }

            polled = self.poll_and_classify(shared, cx);
        }
    }

    fn start_hedge(&mut self, shared: &Shared) {
        let deadline = self.state.enter_deadline();
        let entered = self.state.enter_attempt(shared, AttemptPoll::Later);
        let attempt = self.make_attempt(shared);
        self.state.leave_attempt(entered);
        drop(deadline);
        self.attempts.as_mut().push_hedge(attempt);
    }

    /// Polls all attempts in flight, and classifies the first result that is ready.
    fn poll_and_classify(
        &mut self,
        shared: &Shared,
        cx: &mut Context<'_>,
    ) -> Poll<AttemptResult<T, E>> {
        let deadline = self.state.enter_deadline();
        let entered = self.state.enter_attempt(shared, AttemptPoll::Later);
        let polled = self.poll_attempts(cx);
        self.state.leave_attempt(entered);
        drop(deadline);
        self.classify_result(shared, polled)
    }

    #[inline]
    fn poll_attempts(&mut self, cx: &mut Context<'_>) -> Poll<FinishedAttempt<Result<T, E>>> {
        let attempt_factory = &mut *self.attempt_factory;
        let reclaim = |attempt: Pin<&mut Fut>| attempt_factory.reclaim(attempt);
        self.attempts.as_mut().poll(cx, reclaim)
    }

    #[inline]
    fn classify_result(
        &mut self,
        shared: &Shared,
        polled: Poll<FinishedAttempt<Result<T, E>>>,
    ) -> Poll<AttemptResult<T, E>> {
        let FinishedAttempt {
            output: result,
            reached_service,
        } = ready!(polled);

        let classifier = &*self.classifier;
        let verdict = |classification| Verdict {
            classification,
            retry_after: classifier.retry_after(&result),
            reached_service,
            may_answer_repeat: classifier.may_answer_repeat(&result),
            source: Source::Classifier,
        };

        let verdict = if nesting::has_report() {
            let own = shared.classify_by_rule(classifier, &result);
            let mut verdict = verdict(own.unwrap_or(Classification::Unknown));
            verdict.adopt_report(self.state.closure(), own);
            verdict
        } else {
            verdict(shared.classify(classifier, &result))
        };
        Poll::Ready(AttemptResult { result, verdict })
    }

    /// Waits for a bulkhead permit, `wake_at`, a timeout or the caller's deadline, whichever comes
    /// first.
    fn poll_wait(
        &mut self,
        shared: &Shared,
        wake_at: Instant,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), PolicyRejection>> {
        if let Poll::Ready(acquired) = self.state.poll_queue(cx) {
            return Poll::Ready(acquired);
        }

        let deadline = self.state.wait_deadline(wake_at);
        ready!(poll_timer(self.timer.as_mut(), deadline, cx));
        Poll::Ready(self.state.finish_wait(shared, wake_at))
    }

    /// Cancels any other attempts in flight, and reports this attempt's result to the policies.
    /// Returns the call's result, or `None` if a retry was scheduled.
    fn handle_result(
        &mut self,
        shared: &Shared,
        AttemptResult { result, verdict }: AttemptResult<T, E>,
    ) -> Option<Result<T, CallError<E>>> {
        let others_reached_service = self.cancel_attempts();
        let reached_service = verdict.reached_service || others_reached_service;
        let classification = verdict.classification.for_attempt(reached_service);
        let retry_after = verdict.retry_after;
        let is_streamed = result.is_ok() && self.state.permits.is_streamed();

        let is_success = result.is_ok() && classification == Classification::Success;
        if is_success && !is_streamed && !verdict.may_answer_repeat {
            self.state.on_success(shared, retry_after);
            return result.ok().map(Ok);
        }

        let summary = AttemptSummary {
            is_stopped_inside: matches!(verdict.source, Source::InnerRejection(_)),
            ..AttemptSummary::new(reached_service, self.consults_retry_policy(shared))
        };
        let next = if is_streamed {
            // The stream can still end in a refusal that only answers a canceled hedged attempt.
            if others_reached_service {
                self.state.record_outcome(Outcome::Unknown);
            }
            self.state
                .on_streamed_response(shared, classification, retry_after, summary)
        } else {
            self.state
                .on_attempt_result(shared, classification, retry_after, summary)
        };

        let outcome = verdict
            .inner_outcome()
            .unwrap_or_else(|| classification.outcome());
        let result = match result {
            result if verdict.source == Source::Repeat && next == NextStep::Finish => {
                let rejection = RejectReason::RepeatRefused.into();
                let rejected = self.state.build_rejected(shared, &rejection);
                Err(CallError::Rejected(rejected, result.err().map(Box::new)))
            }
            Ok(value) => Ok(value),
            Err(error) => {
                let outcome = self.state.combined_outcome(outcome);
                Err(CallError::Inner(error, outcome, self.state.give_up_reason))
            }
        };

        if next == NextStep::Retry {
            **self.last_error = result.err();
            return None;
        }

        if !is_success || verdict.may_answer_repeat {
            nesting::report(InnerResult {
                may_answer_repeat: verdict.may_answer_repeat && verdict.source != Source::Repeat,
                ..self.state.result(shared, outcome, retry_after)
            });
        }
        Some(result)
    }

    /// Cancels any attempts in flight, and reports a rejection or timeout to the policies. Returns
    /// the call's error, or `None` if a retry was scheduled.
    #[inline(never)]
    fn handle_rejection(
        &mut self,
        shared: &Shared,
        rejection: &PolicyRejection,
    ) -> Option<CallError<E>> {
        let (reached_service, inner) = if rejection.reason.is_timeout() {
            nesting::time_out(|| self.cancel_attempts())
        } else {
            (self.cancel_attempts(), None)
        };

        let mut summary = AttemptSummary {
            is_rolled_back: reached_service && self.attempt_factory.is_rolled_back(),
            ..AttemptSummary::new(reached_service, self.consults_retry_policy(shared))
        };
        if let Some(inner) = inner {
            self.state.amend(&mut summary, inner);
        }

        let next = self.state.on_rejection(shared, rejection, summary);
        let rejected = self.state.build_rejected(shared, rejection);

        let error = match self.last_error.take() {
            Some(previous) => CallError::rejected_retry(rejected, previous),
            None => CallError::Rejected(rejected, None),
        };

        match next {
            NextStep::Finish => {
                self.state.report_rejection(shared, rejection.retry_after);
                Some(error)
            }
            NextStep::Retry => {
                **self.last_error = Some(error);
                None
            }
        }
    }

    /// Returns whether a failed attempt is passed to the retry policy. A factory need not copy the
    /// request of the last attempt, after which the policy only says why it gives up.
    fn consults_retry_policy(&self, shared: &Shared) -> bool {
        self.attempt_factory.can_retry() || !self.state.may_retry(shared)
    }

    /// Cancels the attempts in flight, and returns whether any of them reached the service.
    #[inline]
    fn cancel_attempts(&mut self) -> bool {
        if !self.attempts.is_running() {
            return false;
        }

        let attempt_factory = &mut *self.attempt_factory;
        let reclaim = |attempt: Pin<&mut Fut>| attempt_factory.reclaim(attempt);
        self.attempts.as_mut().cancel_all(reclaim)
    }
}

/// Waits until `wake_at`. The timer is created on first use, so a call that completes immediately
/// never creates one.
fn poll_timer(
    mut timer: Pin<&mut Option<Sleep>>,
    wake_at: Instant,
    cx: &mut Context<'_>,
) -> Poll<()> {
    match timer.as_mut().as_pin_mut() {
        None => timer.set(Some(sleep_until(wake_at))),
        Some(timer) if timer.deadline() != wake_at => timer.reset(wake_at),
        Some(_) => {}
    }

    let timer = timer.as_pin_mut().expect("the timer was initialized above");
    timer.poll(cx)
}

impl<K, M, Fut, E> fmt::Debug for Execution<K, M, Fut, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(f)
    }
}
