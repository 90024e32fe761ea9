//! The state machine's [`Permit`], the result of a call, and the rejection error.

use std::time::Duration;

use super::observable_state::BreakerState;
use crate::classification::Classification;

/// A circuit breaker's permit for one call. It stores the breaker's generation, a counter of state
/// transitions.
///
/// The call's result is ignored after a state transition. A slow call that started before the
/// breaker opened does not indicate whether the service has recovered since.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "pass the permit to `record` or `cancel`, or a half-open breaker keeps waiting for it"]
pub(super) struct Permit {
    generation: u64,
}

impl Permit {
    /// Creates a permit that is valid while the breaker's transition counter equals `generation`.
    /// The lock-free path calls this directly in states that permit every call.
    #[inline]
    pub(super) const fn new(generation: u64) -> Self {
        Self { generation }
    }

    #[inline]
    pub(super) const fn generation(&self) -> u64 {
        self.generation
    }
}

/// The result of a completed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CallResult {
    pub(super) classification: Classification,
    /// The duration of the call. Used only if slow calls are tracked.
    pub(super) elapsed: Duration,
    /// The delay that the service requested before the next call.
    pub(super) retry_after: Option<Duration>,
}

/// The error returned when a circuit breaker rejects a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "CallNotPermittedException")]
#[doc(alias = "BrokenCircuitException")]
#[doc(alias = "CircuitBreakerOpenException")]
#[non_exhaustive]
pub struct CallNotPermitted {
    /// The state of the breaker when it rejected the call.
    pub state: BreakerState,
    /// The remaining open duration. `None` if the breaker is half-open or forced open.
    pub retry_after: Option<Duration>,
}
