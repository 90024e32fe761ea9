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
use super::call_options::CallOptions;
use super::call_state::{AttemptSummary, CallState, NextStep, Stage, TimerAction};
use super::classifier::Classify;
use super::error::CallError;
use super::hedged_attempts::{FinishedAttempt, HedgedAttempts};
use super::pipeline::Shared;
use super::policy_rejection::PolicyRejection;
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
    classification: Classification,
    /// The retry delay that the service requested.
    retry_after: Option<Duration>,
    /// Whether the attempt reached the service. If not, it had no effect.
    reached_service: bool,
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
        let _release = ReleaseOnDrop {
            state: this.state,
            shared,
        };
        drop(this.last_error.take());
        this.attempts.cancel_all(|_| true);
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
                let summary = AttemptSummary {
                    reached_service: false,
                    is_rolled_back: false,
                    can_retry: this.attempt_factory.can_retry(),
                };

                // Unlike `handle_rejection`, this builds the error where the caller reads it.
                // Moving it there would take a quarter of the time of a rejection.
                let next = this.state.on_rejection(shared, rejection, summary);
                if next == NextStep::Finish {
                    let rejected = this.state.build_rejected(shared, rejection);
                    return Poll::Ready(Err(CallError::Rejected(rejected, None)));
                }

                **this.last_error = Some(this.state.build_rejected(shared, rejection).into());
            } else if self.state.stage == Stage::Running {
                let mut this = self.as_mut().project();
                match this.start_attempt(shared, cx) {
                    Poll::Ready(AttemptResult {
                        result: Ok(value),
                        classification: Classification::Success,
                        retry_after,
                        ..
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
        let attempt = self.make_attempt(shared);
        self.attempts.as_mut().start(attempt);
        let polled = self.poll_attempts(cx);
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
                if !attempt.classification.is_transient() {
                    return Poll::Ready(self.handle_result(shared, attempt));
                }

                let can_hedge = self.attempt_factory.can_hedge();
                let retry_after = &mut attempt.retry_after;
                let starts_hedge = self
                    .state
                    .hedge_after_failure(shared, retry_after, can_hedge);
                if !starts_hedge && !self.attempts.is_running() {
                    return Poll::Ready(self.handle_result(shared, attempt));
                }

                self.state
                    .on_hedged_attempt_failed(attempt.classification, attempt.reached_service);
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
        let attempt = self.make_attempt(shared);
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
        let polled = self.poll_attempts(cx);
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
        &self,
        shared: &Shared,
        polled: Poll<FinishedAttempt<Result<T, E>>>,
    ) -> Poll<AttemptResult<T, E>> {
        let FinishedAttempt {
            output: result,
            reached_service,
        } = ready!(polled);
        Poll::Ready(AttemptResult {
            classification: shared.classify(&*self.classifier, &result),
            retry_after: self.classifier.retry_after(&result),
            result,
            reached_service,
        })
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
        attempt_result: AttemptResult<T, E>,
    ) -> Option<Result<T, CallError<E>>> {
        let others_reached_service = self.cancel_attempts();
        let reached_service = attempt_result.reached_service || others_reached_service;
        let classification = attempt_result.classification.for_attempt(reached_service);

        let summary = AttemptSummary {
            reached_service,
            is_rolled_back: false,
            can_retry: self.consults_retry_policy(shared),
        };
        let retry_after = attempt_result.retry_after;
        let next = if attempt_result.result.is_ok() && self.state.permits.is_streamed() {
            self.state
                .on_streamed_response(shared, classification, retry_after, summary)
        } else {
            self.state
                .on_attempt_result(shared, classification, retry_after, summary)
        };

        let result = match attempt_result.result {
            Ok(value) => Ok(value),
            Err(error) => {
                let outcome = self.state.combined_outcome(classification.outcome());
                Err(CallError::Inner(error, outcome, self.state.give_up_reason))
            }
        };

        match next {
            NextStep::Finish => Some(result),
            NextStep::Retry => {
                **self.last_error = result.err();
                None
            }
        }
    }

    /// Cancels any attempts in flight, and reports a rejection or timeout to the policies. Returns
    /// the call's error, or `None` if a retry was scheduled.
    #[inline(never)]
    fn handle_rejection(
        &mut self,
        shared: &Shared,
        rejection: &PolicyRejection,
    ) -> Option<CallError<E>> {
        let reached_service = self.cancel_attempts();
        let summary = AttemptSummary {
            reached_service,
            is_rolled_back: reached_service && self.attempt_factory.is_rolled_back(),
            can_retry: self.consults_retry_policy(shared),
        };

        let next = self.state.on_rejection(shared, rejection, summary);
        let rejected = self.state.build_rejected(shared, rejection);

        let error = match self.last_error.take() {
            Some(previous) => CallError::rejected_retry(rejected, previous),
            None => CallError::Rejected(rejected, None),
        };

        match next {
            NextStep::Finish => Some(error),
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
