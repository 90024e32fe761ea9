//! [`Event`]: something that a policy of a pipeline did.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::breaker::{BreakerState, StateTransition};
use crate::pipeline::error::RejectReason;
use crate::retry::GiveUpReason;

/// Something that a policy of a pipeline did.
///
/// # Examples
///
/// Events are written as a line each:
///
/// ```
/// use greenroom_resilience::Pipeline;
/// use greenroom_resilience::breaker::{CircuitBreakerConfig, ManualControl};
///
/// let shop = Pipeline::builder("shop").circuit_breaker(CircuitBreakerConfig::failure_rate(0.5)).build()?;
/// let mut events = shop.subscribe();
/// shop.breaker().expect("it has one").set_control(ManualControl::ForceOpen);
/// let event = events.try_recv().expect("the breaker told of it");
/// assert_eq!(event.to_string(), "shop: circuit_breaker is forced open");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The name of the pipeline.
    pub pipeline: Arc<str>,
    /// The policy, by its name in the builder; `deadline` for that of the caller.
    pub policy: &'static str,
    /// What it did.
    pub kind: EventKind,
}

/// What a policy did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The circuit breaker opened: calls are rejected for so long.
    BreakerOpened {
        /// How long it stays open.
        open_duration: Duration,
    },
    /// The circuit breaker tries whether the service works again.
    BreakerHalfOpened,
    /// The circuit breaker closed: it lets every call through again.
    BreakerClosed,
    /// Somebody told the circuit breaker what to be.
    BreakerForced {
        /// What it is since.
        state: BreakerState,
    },
    /// A call, or an attempt of it, was not let in.
    Rejected {
        /// Why.
        reason: RejectReason,
        /// When the policy will look at calls differently, where it knows.
        retry_after: Option<Duration>,
    },
    /// A call, or an attempt of it, was ended because it took too long.
    TimedOut {
        /// How long it might have taken.
        timeout: Duration,
    },
    /// An attempt failed, and is made again.
    Retried {
        /// How many attempts there were.
        attempts: u32,
        /// The pause before the next.
        delay: Duration,
    },
    /// An attempt failed, and is not made again.
    GaveUp {
        /// Why.
        reason: GiveUpReason,
    },
    /// Another attempt was begun beside those that do not answer.
    Hedged {
        /// How many attempts there were, with it.
        attempts: u32,
    },
    /// Another attempt would have been begun beside those that do not answer, and the budget had no
    /// room for it.
    HedgeDenied,
    /// A call failed, and its [fallback](crate::fallback) was asked.
    FallbackInvoked,
}

impl EventKind {
    /// What ended a call or an attempt, where that was not the service.
    pub(in crate::pipeline) const fn from_rejection(
        reason: RejectReason,
        retry_after: Option<Duration>,
    ) -> Self {
        match reason {
            RejectReason::Timeout(timeout) | RejectReason::AttemptTimeout(timeout) => {
                Self::TimedOut { timeout }
            }
            _ => Self::Rejected {
                reason,
                retry_after,
            },
        }
    }

    /// A word for it, as metrics and the log have it.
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
            Self::BreakerOpened {
                open_duration: open_for,
            } => write!(f, "opened for {open_for:?}"),
            Self::BreakerHalfOpened => f.write_str("tries whether the service works"),
            Self::BreakerClosed => f.write_str("closed"),
            Self::BreakerForced { state } => write!(f, "is {state}"),
            Self::Rejected { reason, .. } => write!(f, "rejected a call: {reason}"),
            Self::TimedOut { timeout: limit } => write!(f, "ended a call after {limit:?}"),
            Self::Retried {
                attempts,
                delay: after,
            } => {
                write!(f, "tries again in {after:?} (attempts: {attempts})")
            }
            Self::GaveUp { reason: why } => write!(f, "gave up: {why}"),
            Self::Hedged { attempts } => {
                write!(f, "began an attempt beside others (attempts: {attempts})")
            }
            Self::HedgeDenied => f.write_str("began no attempt beside others: budget empty"),
            Self::FallbackInvoked => f.write_str("is asked for a call that failed"),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} {}", self.pipeline, self.policy, self.kind)
    }
}
