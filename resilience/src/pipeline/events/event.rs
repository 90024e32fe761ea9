//! [`PipelineEvent`]: a state change or decision of a policy.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::breaker::{BreakerState, StateTransition};
use crate::pipeline::error::RejectReason;
use crate::retry::GiveUpReason;

/// A state change or decision of one policy in a pipeline.
///
/// # Examples
///
/// An event displays as a single line:
///
/// ```
/// use greenroom_resilience::Pipeline;
/// use greenroom_resilience::breaker::{CircuitBreakerConfig, ManualControl};
///
/// let breaker = CircuitBreakerConfig::failure_rate(0.5);
/// let shop = Pipeline::builder("shop").circuit_breaker(breaker).build()?;
/// let mut events = shop.subscribe();
/// shop.breaker().expect("the pipeline has a breaker").set_control(ManualControl::ForceOpen);
/// let event = events.try_recv().expect("a state transition emits an event");
/// assert_eq!(event.to_string(), "shop: circuit_breaker is forced open");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PipelineEvent {
    /// The name of the pipeline that emitted the event.
    pub pipeline: Arc<str>,
    /// The policy that emitted the event, named after its builder method. It is `deadline` for the
    /// caller's deadline, `runtime` for a runtime shutdown, and `keyed_pipeline` for a key that
    /// does not fit.
    pub policy: &'static str,
    /// The type and details of the event.
    pub kind: EventKind,
}

/// The type and details of a [`PipelineEvent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The circuit breaker opened and now rejects calls.
    BreakerOpened {
        /// The time for which the breaker that has just opened stays open.
        open_duration: Duration,
    },
    /// The circuit breaker became half-open and admits trial calls to probe for recovery.
    BreakerHalfOpened,
    /// The circuit breaker closed and admits all calls again.
    BreakerClosed,
    /// The circuit breaker's state was overridden manually.
    BreakerForced {
        /// The state that the manual override put the breaker in.
        state: BreakerState,
    },
    /// A policy rejected a call or an attempt.
    Rejected {
        /// The reason for the rejection.
        reason: RejectReason,
        /// The delay after which the policy that rejected the call may admit it, if known.
        retry_after: Option<Duration>,
    },
    /// A call, an attempt or a streamed response timed out.
    TimedOut {
        /// The duration of the timeout that expired.
        timeout: Duration,
    },
    /// An attempt failed or was rejected, and a retry was scheduled.
    Retried {
        /// The number of attempts that the call had started when the retry was scheduled.
        attempts: u32,
        /// The backoff delay before the next attempt.
        delay: Duration,
    },
    /// An attempt failed or was rejected, and the retry policy decided not to retry it.
    GaveUp {
        /// The reason for not retrying.
        reason: GiveUpReason,
    },
    /// A hedged attempt was started concurrently with the attempts in flight.
    Hedged {
        /// The number of attempts that the call has started, including the new hedged attempt.
        attempts: u32,
    },
    /// A hedged attempt was due, but was not started because the retry budget (or the hedge's own
    /// budget, if there is no retry) was exhausted.
    HedgeDenied,
    /// A call failed and its [fallback](crate::fallback) was invoked.
    FallbackInvoked,
}

impl EventKind {
    /// Returns the event for a policy rejection: `TimedOut` if a timeout expired, and `Rejected`
    /// otherwise.
    pub(in crate::pipeline) const fn from_rejection(
        reason: RejectReason,
        retry_after: Option<Duration>,
    ) -> Self {
        match reason {
            RejectReason::Timeout(timeout)
            | RejectReason::AttemptTimeout(timeout)
            | RejectReason::IdleTimeout(timeout) => Self::TimedOut { timeout },
            _ => Self::Rejected {
                reason,
                retry_after,
            },
        }
    }

    /// Returns the short name of the event, as used in the `event` label of metrics.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::BreakerOpened { .. } => "opened",
            Self::BreakerHalfOpened => "half_opened",
            Self::BreakerClosed => "closed",
            Self::BreakerForced { .. } => "forced",
            Self::Rejected { .. } => "rejected",
            Self::TimedOut { .. } => "timed_out",
            Self::Retried { .. } => "retried",
            Self::GaveUp { .. } => "gave_up",
            Self::Hedged { .. } => "hedged",
            Self::HedgeDenied => "hedge_denied",
            Self::FallbackInvoked => "fallback_invoked",
        }
    }
}

impl From<StateTransition> for EventKind {
    fn from(transition: StateTransition) -> Self {
        match transition.to {
            BreakerState::Open => Self::BreakerOpened {
                open_duration: transition.open_duration.unwrap_or_default(),
            },
            BreakerState::HalfOpen => Self::BreakerHalfOpened,
            BreakerState::Closed => Self::BreakerClosed,
            state => Self::BreakerForced { state },
        }
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BreakerOpened { open_duration } => write!(f, "opened for {open_duration:?}"),
            Self::BreakerHalfOpened => f.write_str("is half-open"),
            Self::BreakerClosed => f.write_str("closed"),
            Self::BreakerForced { state } => write!(f, "is {state}"),
            Self::Rejected { reason, .. } => write!(f, "rejected a call: {reason}"),
            Self::TimedOut { timeout } => write!(f, "expired after {timeout:?}"),
            Self::Retried { attempts, delay } => {
                write!(f, "scheduled in {delay:?} (attempts: {attempts})")
            }
            Self::GaveUp { reason } => write!(f, "gave up: {reason}"),
            Self::Hedged { attempts } => {
                write!(f, "started an extra attempt (attempts: {attempts})")
            }
            Self::HedgeDenied => f.write_str("skipped an extra attempt: budget exhausted"),
            Self::FallbackInvoked => f.write_str("invoked for a failed call"),
        }
    }
}

impl fmt::Display for PipelineEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} {}", self.pipeline, self.policy, self.kind)
    }
}
