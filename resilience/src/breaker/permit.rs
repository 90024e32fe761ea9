//! [`Permit`]: leave to make one call, and what comes of asking for it.

use std::time::Duration;

use super::status::BreakerState;
use crate::classification::Classification;

/// Leave to make one call, stamped with the state that gave it.
///
/// What becomes of the call decides nothing once that state is over: a slow call that was admitted
/// long before a breaker opened says nothing about a service that may be well again.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a permit that is neither recorded nor cancelled keeps its place in a trial"]
pub(super) struct Permit {
    generation: u64,
}

impl Permit {
    /// What a state that admits every call gives without being asked.
    #[inline]
    pub(super) const fn new(generation: u64) -> Self {
        Self { generation }
    }

    #[inline]
    pub(super) const fn generation(&self) -> u64 {
        self.generation
    }
}

/// How a call ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CallResult {
    /// What came of it.
    pub(super) classification: Classification,
    /// How long it took; only looked at where slow calls count.
    pub(super) elapsed: Duration,
    /// When the service asked to be called again.
    pub(super) retry_after: Option<Duration>,
}

/// A call that was not admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "CallNotPermittedException")]
#[doc(alias = "BrokenCircuitException")]
#[doc(alias = "CircuitBreakerOpenException")]
pub struct CallNotPermitted {
    /// What the breaker was.
    pub state: BreakerState,
    /// When it will try again; not known while it tries, or is forced open.
    pub retry_after: Option<Duration>,
}
