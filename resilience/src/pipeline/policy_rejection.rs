//! [`PolicyRejection`]: the common form of the policies' rejection errors.

use std::time::Duration;

use super::error::RejectReason;
use crate::adaptive::LimitExceeded;
use crate::breaker::CallNotPermitted;
use crate::bulkhead;
#[cfg(feature = "chaos")]
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::rate_limit::RateLimited;
use crate::shed::ShedReason;
use crate::throttle::Throttled;

/// A rejection or timeout from one policy, before it is converted to a `Rejected` error.
#[derive(Debug)]
pub(super) struct PolicyRejection {
    pub(super) reason: RejectReason,
    pub(super) retry_after: Option<Duration>,
}

impl RejectReason {
    pub(crate) const fn is_timeout(self) -> bool {
        matches!(
            self,
            Self::Timeout(_)
                | Self::AttemptTimeout(_)
                | Self::IdleTimeout(_)
                | Self::DeadlineExceeded
        )
    }

    /// Classifies an attempt that ended with this rejection, for policies such as the circuit
    /// breaker. A timeout or an expired deadline is `Unknown`, an injected failure is `Unknown` or
    /// `Refused` as configured, and any other rejection is `Ignored`.
    pub(super) fn classification(self) -> Classification {
        match self {
            #[cfg(feature = "chaos")]
            Self::Chaos(Outcome::Unknown) => Classification::Unknown,
            #[cfg(feature = "chaos")]
            Self::Chaos(_) => Classification::Refused,
            _ if self.is_timeout() => Classification::Unknown,
            _ => Classification::Ignored,
        }
    }
}

/// Creates a rejection with the given reason and no retry-after time.
impl From<RejectReason> for PolicyRejection {
    fn from(reason: RejectReason) -> Self {
        Self {
            reason,
            retry_after: None,
        }
    }
}

impl From<bulkhead::AcquireError> for PolicyRejection {
    fn from(rejected: bulkhead::AcquireError) -> Self {
        RejectReason::Bulkhead(rejected).into()
    }
}

impl From<ShedReason> for PolicyRejection {
    fn from(reason: ShedReason) -> Self {
        RejectReason::LoadShed(reason).into()
    }
}

impl From<Throttled> for PolicyRejection {
    fn from(throttled: Throttled) -> Self {
        RejectReason::Throttle(throttled).into()
    }
}

impl From<LimitExceeded> for PolicyRejection {
    fn from(exceeded: LimitExceeded) -> Self {
        RejectReason::Adaptive(exceeded).into()
    }
}

impl From<CallNotPermitted> for PolicyRejection {
    #[inline]
    fn from(rejection: CallNotPermitted) -> Self {
        Self {
            reason: RejectReason::Breaker(rejection.state),
            retry_after: rejection.retry_after,
        }
    }
}

impl From<RateLimited> for PolicyRejection {
    fn from(rejected: RateLimited) -> Self {
        match rejected {
            RateLimited::Exhausted { retry_after } => Self {
                reason: RejectReason::RateLimit,
                retry_after: Some(retry_after),
            },
            RateLimited::InsufficientCapacity { cost, limit } => {
                RejectReason::InsufficientCapacity { cost, limit }.into()
            }
            RateLimited::TooManyKeys { capacity } => RejectReason::TooManyKeys { capacity }.into(),
        }
    }
}
