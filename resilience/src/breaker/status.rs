//! [`BreakerState`] and what is told about its changes.

use std::fmt;
use std::time::Duration;

use super::window::Counts;

/// What a breaker does with calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "CircuitState")]
pub enum BreakerState {
    /// Admits every call and counts how it ends.
    Closed,
    /// Rejects every call, until its time is over.
    Open,
    /// Admits some calls to find out whether the service works again.
    HalfOpen,
    /// Rejects every call until somebody says otherwise.
    ForcedOpen,
    /// Admits every call and counts none.
    Disabled,
    /// Admits every call and counts, but never opens: to see what settings would do.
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
    /// All there are.
    pub const ALL: [Self; 6] = [
        Self::Closed,
        Self::Open,
        Self::HalfOpen,
        Self::ForcedOpen,
        Self::Disabled,
        Self::MetricsOnly,
    ];
}

/// What a breaker is at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BreakerStatus {
    /// What it does with calls, as of the last one: the end of its open time is noticed by the next
    /// call.
    pub state: BreakerState,
    /// The calls in its window. While it is open or half-open, those for which it opened, as far as
    /// they are not too old.
    pub window: Counts,
    /// For how long it will stay open, where it is. Zero where that is over and no call has come
    /// since.
    pub open_remaining: Option<Duration>,
}

/// What somebody told a breaker to do, whatever its calls say.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[doc(alias = "CircuitBreakerManualControl")]
pub enum ManualControl {
    /// To do its work, beginning closed.
    #[default]
    Automatic,
    /// To reject every call.
    ForceOpen,
    /// To admit every call and to count none.
    Disable,
    /// To admit every call and to count.
    MetricsOnly,
}

/// A change of state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateTransition {
    /// What it was.
    pub from: BreakerState,
    /// What it is.
    pub to: BreakerState,
    /// How long it will stay open, where it opened.
    pub open_duration: Option<Duration>,
}
