//! [`OpenCall`]: a call that has its response, and lasts until the stream that follows it ends.
//!
//! # Design
//!
//! Every entry point that streams uses this type. It takes over the permits and timeouts of a call
//! after the retries and hedged attempts are over, so no item is ever delivered twice.
//!
//! The service is polled before any timer, and is blamed for a timeout only while the reader waits
//! for it. A slow reader therefore causes no idle timeout.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until, timeout_at};

use super::call_state::{AttemptPoll, AttemptSummary, CallState, Stage};
use super::classifier::Classify;
use super::error::{RejectReason, Rejected};
use super::events::EventKind;
use super::inner_result::InnerResult;
use super::nesting;
use super::pipeline::Shared;
use super::policy_state::{Completion, Policy};
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::deadline::{Deadline, FAR_FUTURE};

const SUCCESS: Completion = Completion {
    classification: Some(Classification::Success),
    retry_after: None,
    attempted: true,
    reached_service: true,
};

/// The permits and timeouts of a call whose response is being read. Dropping it releases them.
///
/// If the response was not a success, the policies already have its result, and only the timeouts
/// remain.
#[derive(Debug)]
pub(crate) struct OpenCall {
    shared: Arc<Shared>,
    state: CallState,
    /// The timeout that covers the whole stream.
    expiry: Option<Expiry>,
    idle_timeout: Option<Duration>,
    /// When the reader began to wait for the service, or `None` if it is not waiting.
    waiting_since: Option<Instant>,
    /// Whether a wait that has ended was still in progress when the stream's time ran out.
    has_waited_past_expiry: bool,
    has_delivered: bool,
    /// The end of the call's latency: its response, plus the reader's wait for the first item. The
    /// rest depends on the length of the stream and on its reader.
    latency_ends_at: Instant,
    timer: Option<Pin<Box<Sleep>>>,
}

#[derive(Debug, Clone, Copy)]
struct Expiry {
    at: Instant,
    reason: RejectReason,
}

impl OpenCall {
    pub(super) fn new(shared: Arc<Shared>, mut state: CallState) -> Self {
        let expiry = state.permits.final_deadline().map(|at| Expiry {
            at,
            reason: state.timeout_rejection(&shared).reason,
        });

        let mut idle_timeout = None;
        for policy in &shared.policies {
            match policy {
                Policy::IdleTimeout(timeout) => idle_timeout = Some(*timeout),
                // Hedging ends with the response, so its delay must not depend on the stream.
                Policy::Hedge(_) => policy.release(&mut state.permits, &SUCCESS),
                _ => {}
            }
        }

        Self {
            shared,
            state,
            expiry,
            idle_timeout,
            waiting_since: None,
            has_waited_past_expiry: false,
            has_delivered: false,
            latency_ends_at: Instant::now(),
            timer: None,
        }
    }

    /// Returns when the stream times out even if it is progressing.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.expiry.map(|expiry| expiry.at)
    }

    /// Polls a stream, and finishes the call when it ends or times out. After an error of the
    /// stream, the caller must call [`fail`](Self::fail).
    pub(crate) fn poll_next<T, E>(
        &mut self,
        cx: &mut Context<'_>,
        poll_stream: impl FnOnce(&mut Context<'_>) -> Poll<Option<Result<T, E>>>,
    ) -> Poll<Result<Option<Result<T, E>>, Rejected>> {
        let next = ready!(self.poll_service(cx, poll_stream))?;
        match &next {
            Some(Ok(_)) => self.on_item()?,
            Some(Err(_)) => {}
            None => self.finish(Classification::Success, None),
        }

        Poll::Ready(Ok(next))
    }

    /// Waits for the next output of the service. If a timeout expires first, finishes the call and
    /// returns the timeout. Pass an output to [`on_item`](Self::on_item) or
    /// [`finish`](Self::finish).
    pub(crate) fn poll_service<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll_output: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<Result<T, Rejected>> {
        let scope = self.deadline().map(|at| Deadline::at(at).enter_enforced());
        // A finished call has no place to lend.
        let entered = (!self.is_finished())
            .then(|| self.state.enter_attempt(&self.shared, AttemptPoll::Later));
        let polled = poll_output(cx);
        if let Some(entered) = entered {
            self.state.leave_attempt(entered);
        }
        drop(scope);

        if let Poll::Ready(output) = polled {
            self.end_wait();
            return Poll::Ready(Ok(output));
        }

        let waiting_since = *self.waiting_since.get_or_insert_with(Instant::now);
        let idle = self.idle_timeout.map(|timeout| Expiry {
            at: waiting_since + timeout.min(FAR_FUTURE),
            reason: RejectReason::IdleTimeout(timeout),
        });
        let Some(first) = self
            .expiry
            .into_iter()
            .chain(idle)
            .min_by_key(|expiry| expiry.at)
        else {
            return Poll::Pending;
        };

        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(sleep_until(first.at)));
        if timer.deadline() != first.at {
            timer.as_mut().reset(first.at);
        }

        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(self.time_out(first)))
    }

    /// Records that the service has sent an item. If the item is too late to be delivered, finishes
    /// the call and returns the timeout.
    pub(crate) fn on_item(&mut self) -> Result<(), Rejected> {
        if !self.has_delivered {
            self.has_delivered = true;
            self.report_progress();
        }

        // A stream that is always ready never reaches the timer.
        self.check_deadline()
    }

    /// Finishes the call and returns its timeout, if its [`deadline`](Self::deadline) has passed.
    pub(crate) fn check_deadline(&mut self) -> Result<(), Rejected> {
        match self.expiry {
            Some(expiry) if expiry.at <= Instant::now() => Err(self.time_out(expiry)),
            _ => Ok(()),
        }
    }

    /// Awaits `delivery`, which passes an item on to the reader. If the
    /// [`deadline`](Self::deadline) passes first, finishes the call and returns the timeout.
    pub(crate) async fn wait_for_reader<F: Future>(
        &mut self,
        delivery: F,
    ) -> Result<F::Output, Rejected> {
        let Some(expiry) = self.expiry else {
            return Ok(delivery.await);
        };

        let delivered = timeout_at(expiry.at, delivery).await;
        delivered.map_err(|_| self.time_out(expiry))
    }

    /// Finishes the call with an error of its stream, and returns its classification, as for the
    /// `result` of an attempt. Returns a rejection instead if it may only answer the call's repeat.
    pub(crate) fn fail<T, E>(
        &mut self,
        classifier: &impl Classify<T, E>,
        result: &Result<T, E>,
    ) -> Result<Classification, Rejected> {
        let inner = nesting::take_report();
        let own = self.shared.classify_by_rule(classifier, result);
        let classification = match inner.and_then(|inner| inner.adopt(self.state.closure(), own)) {
            Some(inner) => inner.classification,
            None => own.unwrap_or_else(|| self.shared.classify(classifier, result)),
        };

        // A service that has sent items has accepted the request.
        let may_answer_repeat = !self.has_delivered
            && (classifier.may_answer_repeat(result)
                || inner.is_some_and(|inner| inner.may_answer_repeat));
        let retry_after = classifier.retry_after(result);

        if may_answer_repeat && self.state.has_unknown_outcome() {
            self.finish(Classification::Conflict, retry_after);
            let rejection = RejectReason::RepeatRefused.into();
            return Err(self.state.build_rejected(&self.shared, &rejection));
        }

        // Even if the error is no failure, which an outer call could not tell by itself.
        self.finish(classification, retry_after);
        let outcome = classification.outcome();
        nesting::report(InnerResult {
            may_answer_repeat,
            ..self.state.result(&self.shared, outcome, retry_after)
        });
        Ok(classification)
    }

    /// Reports how the stream ended to the policies, and releases the permits. Does nothing if the
    /// call has already finished.
    pub(crate) fn finish(&mut self, classification: Classification, retry_after: Option<Duration>) {
        if self.is_finished() {
            return;
        }

        self.end_wait();
        self.exclude_stream_from_latency();
        if classification.is_failure() {
            self.renew_breaker_permit();
        }

        let summary = AttemptSummary::new(true, false);
        self.state
            .on_attempt_result(&self.shared, classification, retry_after, summary);

        if classification != Classification::Success {
            let outcome = classification.outcome();
            nesting::report(self.state.result(&self.shared, outcome, retry_after));
        }
    }

    /// Returns whether the call has released its permits.
    pub(crate) fn is_finished(&self) -> bool {
        self.state.stage == Stage::Finished
    }

    fn time_out(&mut self, expiry: Expiry) -> Rejected {
        let reason = expiry.reason;
        if !self.is_finished() {
            let event = || EventKind::from_rejection(reason, None);
            self.shared.event_bus.emit(reason.policy(), event);
        }

        // A stream that was waiting for its reader when the time ran out has not failed.
        let classification = match self.waiting_since {
            Some(since) if since < expiry.at || !self.has_delivered => Classification::Unknown,
            _ if self.has_waited_past_expiry => Classification::Unknown,
            _ => Classification::Success,
        };
        self.finish(classification, None);

        let mut rejected = self.state.build_rejected(&self.shared, &reason.into());
        rejected.outcome = Outcome::Unknown;
        rejected
    }

    fn end_wait(&mut self) {
        let Some(waiting_since) = self.waiting_since.take() else {
            return;
        };

        let now = Instant::now();
        if !self.has_delivered {
            self.latency_ends_at += now.saturating_duration_since(waiting_since);
        }

        // The service is polled before the timer, so a late output ends the wait first.
        if let Some(expiry) = self.deadline() {
            self.has_waited_past_expiry |= waiting_since < expiry && expiry <= now;
        }
    }

    /// Reports a success to the policies that cannot wait for the end of a long stream. A throttle
    /// would count it as a call that hangs, and a half-open breaker would reopen.
    fn report_progress(&mut self) {
        if self.is_finished() {
            return;
        }

        self.exclude_stream_from_latency();

        let permits = &mut self.state.permits;
        for policy in &self.shared.policies {
            match policy {
                Policy::Throttle(_) => policy.release(permits, &SUCCESS),
                Policy::Breaker(breaker) if !breaker.permits_every_call() => {
                    policy.release(permits, &SUCCESS);
                    permits.breaker = None;
                }
                _ => {}
            }
        }
    }

    /// Lets the breaker record the failure of a trial call that it has counted as a success.
    fn renew_breaker_permit(&mut self) {
        let permit = &mut self.state.permits.breaker;
        for policy in &self.shared.policies {
            if let Policy::Breaker(breaker) = policy
                && permit.is_none()
            {
                *permit = breaker.try_acquire().ok();
            }
        }
    }

    fn exclude_stream_from_latency(&mut self) {
        let now = Instant::now();
        let excluded = now.saturating_duration_since(self.latency_ends_at);
        self.latency_ends_at = now;

        let permits = &mut self.state.permits;
        if let Some(permit) = &mut permits.breaker {
            permit.exclude_from_latency(excluded);
        }
        if let Some(permit) = &mut permits.cold_mut().adaptive {
            permit.exclude_from_latency(excluded);
        }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        if self.is_finished() {
            return;
        }

        // Many callers read only the status, or stop at the item that they need. If their calls
        // were not counted, the breaker would see nothing but failures.
        let is_still_unanswered = self.waiting_since.is_some() && !self.has_delivered;
        let has_timed_out = self.state.shares_outer_timeout && nesting::is_timing_out();
        if has_timed_out && self.waiting_since.is_some() {
            self.finish(Classification::Unknown, None);
        } else if is_still_unanswered || std::thread::panicking() {
            self.state.cancel(&self.shared);
        } else {
            self.finish(Classification::Success, None);
        }
    }
}
