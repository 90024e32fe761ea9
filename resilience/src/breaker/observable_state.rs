//! The observable state of a circuit breaker, its transitions and its manual overrides.

use std::fmt;
use std::time::Duration;

use super::window::Counts;

/// The state of a circuit breaker: closed, open or half-open in normal operation, and forced open,
/// disabled or metrics-only under [`ManualControl`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "CircuitState")]
// A rejection copies it as a whole word, which stalls the processor after a narrower write.
#[repr(u64)]
pub enum BreakerState {
    /// The breaker permits every call and records its result.
    Closed,
    /// The breaker rejects every call until the open duration has elapsed.
    Open,
    /// The breaker permits a limited number or fraction of calls, as trial calls, to test whether
    /// the service has recovered.
    HalfOpen,
    /// The breaker rejects every call until the [`ManualControl`] is changed.
    ForcedOpen,
    /// The breaker permits every call and records nothing.
    Disabled,
    /// The breaker permits and records every call but never opens. Useful for evaluating a
    /// configuration.
    MetricsOnly,
}

impl fmt::Display for BreakerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Closed => "closed",
            Self::Open => "open",
            Self::HalfOpen => "half-open",
            Self::ForcedOpen => "forced open",
            Self::Disabled => "disabled",
            Self::MetricsOnly => "metrics only",
        })
    }
}

impl BreakerState {
    /// All states of a circuit breaker.
    pub const ALL: [Self; 6] = [
        Self::Closed,
        Self::Open,
        Self::HalfOpen,
        Self::ForcedOpen,
        Self::Disabled,
        Self::MetricsOnly,
    ];
}

/// A snapshot of a circuit breaker's state and call counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BreakerStatus {
    /// The breaker's current state. An open breaker becomes half-open only on the first call after
    /// its open duration has elapsed.
    pub state: BreakerState,
    /// The call counts of the sliding window. While the breaker is open or half-open, these are the
    /// calls that caused it to open, minus those that have expired since.
    pub window: Counts,
    /// The remaining open duration, or `None` if the breaker is not in the `Open` state. Zero if
    /// the duration has elapsed but no call has arrived since.
    pub open_remaining: Option<Duration>,
}

/// A manual override of a circuit breaker's state, independent of call results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[doc(alias = "CircuitBreakerManualControl")]
#[non_exhaustive]
pub enum ManualControl {
    /// No override: the breaker operates normally, starting in the closed state.
    #[default]
    Automatic,
    /// Holds the breaker open, so that it rejects every call.
    ForceOpen,
    /// The breaker permits every call and records nothing.
    Disable,
    /// The breaker permits and records every call, but never opens.
    MetricsOnly,
}

/// A transition of a circuit breaker from one state to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateTransition {
    /// The breaker's state before the transition.
    pub from: BreakerState,
    /// The breaker's state after the transition.
    pub to: BreakerState,
    /// The time for which the breaker stays open, if its new state is `Open`.
    pub open_duration: Option<Duration>,
}
