//! Creates the attempts of a guarded call and classifies their results for the pipeline.
//!
//! # Design
//!
//! A refused message stays in its ask together with its reply slot, so a retry needs no clone or
//! allocation. A message that was enqueued is rebuilt only from arguments that are declared
//! idempotent or from a reusable closure. Messages therefore need no `Clone` bound, and no pipeline
//! configuration can cause a non-idempotent message to be handled twice.
//!
//! The pipeline's timeouts cancel an attempt from outside. The ask's own timer covers only its own
//! timeout and the task's deadline, so two timers never race to determine the error.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use greenroom_resilience::pipeline::{Classify, MakeAttempt, Unclassified};
use greenroom_resilience::{Classification, Criticality, Outcome};

use super::guarded_ref::GuardedRef;
use super::make_message::MakeMessage;
use crate::refs::ask::{Ask, OuterDeadline};
use crate::refs::error::{AskError, SendError};
use crate::refs::reply::Reply;
use crate::refs::tell::Tell;
use crate::time::DEFERRED_WAKEUP_DELAY;

/// The attempt factory of a guarded ask.
///
/// A message that was refused before it was enqueued is sent again unchanged. A message that a
/// mailbox or handler consumed is rebuilt, if `make_message` can build another.
pub(super) struct MakeAsk<'a, M: 'static, R: Send + 'static, F> {
    guarded: &'a GuardedRef<M>,
    make_message: F,
    pub(super) timeout: Option<Duration>,
    pub(super) criticality: Criticality,
    pub(super) outer_deadline: OuterDeadline,
    /// The previous attempt's ask, kept so that a retry can resend it if its message was never
    /// enqueued.
    unsent: Option<Ask<'a, M, R>>,
    is_first_attempt: bool,
    /// Whether the only target has stopped, so that a retry cannot succeed.
    target_stopped: bool,
}

impl<'a, M: Send + 'static, R: Send + 'static, F: MakeMessage<M, R>> MakeAsk<'a, M, R, F> {
    pub(super) fn new(guarded: &'a GuardedRef<M>, make_message: F) -> Self {
        Self {
            guarded,
            make_message,
            timeout: None,
            criticality: Criticality::default(),
            outer_deadline: OuterDeadline(None),
            unsent: None,
            is_first_attempt: true,
            target_stopped: false,
        }
    }

    /// Returns the message if it was never enqueued.
    pub(super) fn take_message(&mut self) -> Option<M> {
        if self.is_first_attempt {
            return self.make_message.make(Reply::ignored());
        }
        self.unsent.take()?.take_message()
    }
}

/// One attempt of an ask that is sent through a resilience pipeline.
pub(super) struct AskAttempt<'a, M: 'static, R: Send + 'static> {
    /// The ask, until the attempt is reclaimed.
    ask: Option<Ask<'a, M, R>>,
    /// Whether the ask has failed with `AskError::Stopped`.
    target_stopped: bool,
}

impl<'a, M: Send + 'static, R: Send + 'static, F> MakeAttempt<R, AskError> for MakeAsk<'a, M, R, F>
where
    F: MakeMessage<M, R>,
{
    type Future = AskAttempt<'a, M, R>;

    fn make_attempt(&mut self, _attempt: u32, _may_retry: impl FnOnce() -> bool) -> Self::Future {
        self.is_first_attempt = false;
        self.guarded.report_utilization();

        let route = self.guarded.route();
        let ask = match self.unsent.take() {
            Some(unsent) => unsent.reset_for_retry(route),
            None => Ask::new(route, |reply| {
                let message = self.make_message.make(reply);
                message.expect("`can_retry` guarantees another message")
            }),
        };

        let mut ask = ask
            .criticality(self.criticality)
            .with_outer_deadline(self.outer_deadline);
        if let Some(timeout) = self.timeout {
            ask = ask.timeout(timeout);
        }

        AskAttempt {
            ask: Some(ask),
            target_stopped: false,
        }
    }

    fn reclaim(&mut self, attempt: Pin<&mut Self::Future>) -> bool {
        let attempt = attempt.get_mut();
        let Some(mut ask) = attempt.ask.take() else {
            return true;
        };

        self.target_stopped = attempt.target_stopped && !self.guarded.is_pool();

        let outcome = ask.cancel();
        if ask.is_unsent() {
            self.unsent = Some(ask);
        }

        outcome != Outcome::Refused
    }

    fn wakes_within(&self, attempt: &Self::Future) -> Option<Duration> {
        let ask = attempt.ask.as_ref()?;
        ask.has_deferred_timer().then_some(DEFERRED_WAKEUP_DELAY)
    }

    fn can_retry(&self) -> bool {
        !self.target_stopped && (self.unsent.is_some() || self.make_message.has_more())
    }
}

impl<M: Send + 'static, R: Send + 'static> Future for AskAttempt<'_, M, R> {
    type Output = Result<R, AskError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let ask = self
            .ask
            .as_mut()
            .expect("attempt polled after it was reclaimed");
        let result = ready!(Pin::new(ask).poll(cx));
        self.target_stopped = matches!(result, Err(AskError::Stopped));
        Poll::Ready(result)
    }
}

/// The attempt factory of a guarded tell. It reclaims the message from each attempt that did not
/// enqueue it.
pub(super) struct MakeTell<'a, M: 'static> {
    guarded: &'a GuardedRef<M>,
    message: Option<M>,
    pub(super) timeout: Option<Duration>,
    pub(super) deadline: Option<Duration>,
    pub(super) criticality: Criticality,
    /// Whether an attempt waits if the mailbox is full.
    wait_for_capacity: bool,
    /// The error of the most recent attempt.
    pub(super) last_error: Option<SendError<()>>,
}

impl<'a, M: Send + 'static> MakeTell<'a, M> {
    pub(super) fn new(guarded: &'a GuardedRef<M>, message: M) -> Self {
        Self {
            guarded,
            message: Some(message),
            timeout: None,
            deadline: None,
            criticality: Criticality::default(),
            wait_for_capacity: true,
            last_error: None,
        }
    }

    /// Makes attempts fail immediately if the mailbox is full.
    pub(super) fn without_waiting(mut self) -> Self {
        self.wait_for_capacity = false;
        self
    }

    pub(super) fn take_message(&mut self) -> Option<M> {
        self.message.take()
    }
}

/// One attempt of a guarded tell. After a failure, it holds the returned message.
pub(super) struct TellAttempt<'a, M> {
    tell: Tell<'a, M>,
    wait_for_capacity: bool,
    error: Option<SendError<()>>,
    message: Option<M>,
}

impl<'a, M: Send + 'static> MakeAttempt<(), SendError<()>> for MakeTell<'a, M> {
    type Future = TellAttempt<'a, M>;

    fn make_attempt(&mut self, _attempt: u32, _may_retry: impl FnOnce() -> bool) -> Self::Future {
        let message = self.message.take().expect("checked by `can_retry`");
        self.guarded.report_utilization();

        let mut tell = Tell::new(self.guarded.route(), message);
        if let Some(timeout) = self.timeout {
            tell = tell.timeout(timeout);
        }

        if self.criticality != Criticality::default() {
            tell = tell.criticality(self.criticality);
        }

        if let Some(deadline) = self.deadline {
            tell = tell.deadline(deadline);
        }

        TellAttempt {
            tell,
            wait_for_capacity: self.wait_for_capacity,
            error: None,
            message: None,
        }
    }

    fn reclaim(&mut self, attempt: Pin<&mut Self::Future>) -> bool {
        let attempt = attempt.get_mut();
        self.last_error = attempt.error.take();
        self.message = attempt
            .message
            .take()
            .or_else(|| attempt.tell.take_message());

        self.message.is_none()
    }

    fn can_retry(&self) -> bool {
        let stopped = matches!(self.last_error, Some(SendError::Stopped(())));
        self.message.is_some() && (!stopped || self.guarded.is_pool())
    }
}

// The message is never pinned.
impl<M> Unpin for TellAttempt<'_, M> {}

impl<M: Send + 'static> Future for TellAttempt<'_, M> {
    type Output = Result<(), SendError<()>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let result = if this.wait_for_capacity {
            ready!(Pin::new(&mut this.tell).poll(cx))
        } else {
            this.tell.push_now().map_err(SendError::from)
        };
        let Err(error) = result else {
            return Poll::Ready(Ok(()));
        };

        let (error, message) = error.into_parts();
        this.message = message;
        this.error = Some(error.clone());
        Poll::Ready(Err(error))
    }
}

/// Classifies the replies of a guarded ask for the pipeline's policies.
///
/// Implemented for closures and for the default classifier, which treats every reply as a success.
/// Errors are not passed to it: an [`AskError`] is classified by its own outcome.
pub trait ClassifyReply<R> {
    /// Returns the classification of `reply`.
    fn classify(&self, reply: &R) -> Classification;
}

impl<R> ClassifyReply<R> for Unclassified {
    fn classify(&self, _reply: &R) -> Classification {
        Classification::Success
    }
}

impl<R, F: Fn(&R) -> Classification> ClassifyReply<R> for F {
    fn classify(&self, reply: &R) -> Classification {
        self(reply)
    }
}

/// Classifies attempts by outcome: a refused attempt may be retried, and an unknown one only if the
/// call is idempotent. Caller errors are ignored, because they do not reflect the actor's health.
#[derive(Debug)]
pub(super) struct OutcomeClassifier<C>(pub(super) C);

impl<R, C: ClassifyReply<R>> Classify<R, AskError> for OutcomeClassifier<C> {
    fn classify(&self, result: &Result<R, AskError>) -> Classification {
        match result {
            Ok(reply) => self.0.classify(reply),
            Err(
                AskError::SelfFull
                | AskError::Cycle(_)
                | AskError::Unprocessable
                | AskError::ZeroTimeout,
            ) => Classification::Ignored,
            Err(error) => classify_outcome(error.outcome()),
        }
    }
}

impl Classify<(), SendError<()>> for OutcomeClassifier<Unclassified> {
    fn classify(&self, result: &Result<(), SendError<()>>) -> Classification {
        match result {
            Ok(()) => Classification::Success,
            Err(
                SendError::SelfFull(())
                | SendError::Unprocessable(())
                | SendError::ZeroTimeout(())
                | SendError::Lost,
            ) => Classification::Ignored,
            Err(error) => classify_outcome(error.outcome()),
        }
    }
}

fn classify_outcome(outcome: Outcome) -> Classification {
    match outcome {
        Outcome::Done => Classification::Success,
        Outcome::Refused => Classification::Refused,
        Outcome::Unknown => Classification::Unknown,
    }
}
