//! Two-phase commit configuration.

use std::time::Duration;

use greenroom_machine::SeededRng;

use super::transaction::Presumption;
use crate::backoff::{exponential_backoff, jittered};

/// Timeouts, limits and protocol options for coordinators and participants.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[must_use]
#[non_exhaustive]
pub struct TwoPhaseConfig {
    pub(crate) resend_interval: Duration,
    pub(crate) prepare_timeout: Duration,
    pub(crate) presumption: Presumption,
    pub(crate) max_in_flight: usize,
    pub(crate) max_coordinators: usize,
    pub(crate) request_retention: Duration,
    pub(crate) first_epoch: u64,
}

impl Default for TwoPhaseConfig {
    fn default() -> Self {
        Self {
            resend_interval: Duration::from_millis(100),
            prepare_timeout: Duration::from_secs(5),
            presumption: Presumption::Abort,
            max_in_flight: 5_000,
            max_coordinators: 100_000,
            request_retention: Duration::from_hours(24),
            first_epoch: 0,
        }
    }
}

impl TwoPhaseConfig {
    /// Sets the delay before an unanswered message is resent. It doubles with each attempt, up to
    /// 16 times this value. From the second delay on, it varies at random by up to half in either
    /// direction. Default: 100 ms, far longer than a round trip within a data center.
    pub const fn resend_interval(mut self, interval: Duration) -> Self {
        self.resend_interval = interval;
        self
    }

    /// Sets the time that the coordinator waits for all votes before it aborts the transaction. A
    /// participant that is in doubt for that long also asks the other participants for the
    /// decision. Default: 5 s, the same as the `ask` timeout.
    pub const fn prepare_timeout(mut self, timeout: Duration) -> Self {
        self.prepare_timeout = timeout;
        self
    }

    /// Sets the protocol variant that the coordinator uses. Default: [`Presumption::Abort`].
    ///
    /// While a participant is not running, the coordinator keeps the commits that it has not
    /// acknowledged. Under presumed commit, it keeps the aborts instead, including those of new
    /// transactions. Both count toward [`max_in_flight`](Self::max_in_flight).
    pub const fn presumption(mut self, presumption: Presumption) -> Self {
        self.presumption = presumption;
        self
    }

    /// Sets the maximum number of concurrent transactions per coordinator or participant. Further
    /// transactions are refused. Default: 5,000.
    pub const fn max_in_flight(mut self, count: usize) -> Self {
        self.max_in_flight = count;
        self
    }

    /// Sets the maximum number of coordinators whose transactions a participant remembers. It never
    /// forgets one, so it refuses the transactions of further coordinators. A coordinator counts
    /// again if it starts with another name or an empty journal. Default: 100,000.
    pub const fn max_coordinators(mut self, count: usize) -> Self {
        self.max_coordinators = count;
        self
    }

    /// Sets for how long the outcome of a transaction with a request ID is kept at least. Give all
    /// nodes the same value. Default: 24 hours.
    pub const fn request_retention(mut self, retention: Duration) -> Self {
        self.request_retention = retention;
        self
    }

    /// Sets the lowest epoch of the coordinators since the last restore. The decision of an earlier
    /// transaction may be lost, so the absence of a record says nothing about it. Default: 0.
    #[doc(hidden)]
    pub const fn first_epoch(mut self, epoch: u64) -> Self {
        self.first_epoch = epoch;
        self
    }

    /// Returns whether a transaction of `epoch` has begun before the last restore.
    pub(super) const fn is_before_restore(&self, epoch: u64) -> bool {
        epoch < self.first_epoch
    }

    /// Returns the resend delay after `attempts` attempts. The first one has no jitter, because a
    /// shorter one would resend messages that are only slow.
    pub(super) fn backoff(&self, attempts: u32, jitter: Option<&mut SeededRng>) -> Duration {
        let delay = exponential_backoff(self.resend_interval, attempts.min(4));
        match jitter {
            Some(rng) if attempts > 0 => jittered(delay, rng.next_u64()),
            _ => delay,
        }
    }
}
