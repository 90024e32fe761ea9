//! [`Settings`]: how long a replica waits for what, and how much it takes at once.

use std::time::Duration;

use thiserror::Error;

/// How long a replica waits for what, and how much it takes at once. They are the same at all
/// replicas of a log: leases rest on that.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RaftConfig {
    /// Between two heartbeats of a leader. 50 ms: a tenth of the time that others wait for one.
    pub heartbeat_interval: Duration,
    /// For so long nobody who has heard a leader helps another one to become it. Half a second:
    /// far more than a message takes, or a pause of a healthy process.
    pub election_timeout_min: Duration,
    /// At the latest then, a replica that hears no leader wants to become one; when exactly, chance
    /// decides each time, so that not all do at once. A second.
    pub election_timeout_max: Duration,
    /// By how many millionths one clock of the cluster goes faster than another one at most. 1,000:
    /// ten times what is usual, and the price is half a millisecond of a lease.
    pub max_clock_drift_ppm: u32,
    /// By how much a lease ends earlier than it has to: for what passes between a look at the clock
    /// and what is done then. 10 ms.
    pub lease_margin: Duration,
    /// Whether who reads relies on the lease, instead of a round of heartbeats (thesis, 6.4.1). Not
    /// by default: should a clock go wrong by more than `drift`, or stand still as that of a
    /// machine that is suspended, such a read can miss what was committed.
    pub lease_reads: bool,
    /// The most bytes of a command. 1 MiB: a larger one keeps heartbeats waiting.
    pub max_command_size: u32,
    /// About how many bytes go into one message; one entry goes always. 256 KiB: more makes nothing
    /// faster.
    pub max_size_per_msg: usize,
    /// How many messages with entries are under way to a replica at once, or with parts of a
    /// snapshot. Four: what comes meanwhile goes together with the next one.
    pub max_inflight_msgs: usize,
    /// How many writes are under way to the journal at once. One: all that comes meanwhile goes
    /// together with the next, which matters more to a disk than that it is ready a little earlier.
    pub max_inflight_writes: usize,
    /// How many bytes a leader takes that are not committed, before it refuses more, and how many
    /// it keeps at least for somebody who is catching up. 64 MiB.
    pub max_uncommitted_size: usize,
}

/// Settings that can't work.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RaftConfigError {
    /// A healthy leader would be given up.
    #[error(
        "a leader that is heard every {heartbeat_interval:?} would be given up after {election_timeout_min:?} for \
         one lost message: that has to be three times as long at least"
    )]
    HeartbeatIntervalTooLong {
        /// The time between heartbeats.
        heartbeat_interval: Duration,
        /// The shortest time of an election.
        election_timeout_min: Duration,
    },
    /// All would want to lead at once, again and again.
    #[error(
        "between {election_timeout_min:?} and {election_timeout_max:?} there is too little for chance: the second \
         has to be half as long again at least"
    )]
    ElectionTimeoutRangeTooNarrow {
        /// The shortest time of an election.
        election_timeout_min: Duration,
        /// The longest one.
        election_timeout_max: Duration,
    },
    /// A lease would be over before it began.
    #[error(
        "of {election_timeout_min:?} nothing is left for a lease: a heartbeat takes {heartbeat_interval:?}, and the \
         clocks {clock_allowance:?}"
    )]
    LeaseTooShort {
        /// The shortest time of an election.
        election_timeout_min: Duration,
        /// The time between heartbeats.
        heartbeat_interval: Duration,
        /// What drift and margin take.
        clock_allowance: Duration,
    },
    /// What is allowed would never be sent.
    #[error(
        "a command may have {max_command_size} bytes, and all that are not committed {max_uncommitted_size}"
    )]
    UncommittedLimitTooSmall {
        /// The most bytes of a command.
        max_command_size: u32,
        /// The most that are not committed.
        max_uncommitted_size: usize,
    },
    /// Something that has to happen would not.
    #[error("`{0}` can't be zero")]
    Zero(&'static str),
    /// Nobody would lead for longer than anybody waits.
    #[error("`election_timeout_max` can't be longer than a day")]
    ElectionTimeoutTooLong,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(50),
            election_timeout_min: Duration::from_millis(500),
            election_timeout_max: Duration::from_secs(1),
            max_clock_drift_ppm: 1_000,
            lease_margin: Duration::from_millis(10),
            lease_reads: false,
            max_command_size: 1 << 20,
            max_size_per_msg: 256 << 10,
            max_inflight_msgs: 4,
            max_inflight_writes: 1,
            max_uncommitted_size: 64 << 20,
        }
    }
}

impl RaftConfig {
    /// Finds what can't work.
    ///
    /// # Errors
    ///
    /// [`InvalidSettings`], which names the setting, or those that don't fit each other.
    pub fn validate(&self) -> Result<(), RaftConfigError> {
        let zero_checks = [
            ("heartbeat_interval", self.heartbeat_interval.is_zero()),
            ("max_command_size", self.max_command_size == 0),
            ("max_size_per_msg", self.max_size_per_msg == 0),
            ("max_inflight_msgs", self.max_inflight_msgs == 0),
            ("max_inflight_writes", self.max_inflight_writes == 0),
        ];
        if let Some((name, _)) = zero_checks.iter().find(|(_, is_zero)| *is_zero) {
            return Err(RaftConfigError::Zero(name));
        }
        let (heartbeat_interval, election_timeout_min) =
            (self.heartbeat_interval, self.election_timeout_min);
        let election_timeout_max = self.election_timeout_max;
        if election_timeout_min < heartbeat_interval.saturating_mul(3) {
            return Err(RaftConfigError::HeartbeatIntervalTooLong {
                heartbeat_interval,
                election_timeout_min,
            });
        }
        if election_timeout_max < election_timeout_min.saturating_add(election_timeout_min / 2) {
            return Err(RaftConfigError::ElectionTimeoutRangeTooNarrow {
                election_timeout_min,
                election_timeout_max,
            });
        }
        if election_timeout_max > Duration::from_hours(24) {
            return Err(RaftConfigError::ElectionTimeoutTooLong);
        }
        if self.lease_duration() <= heartbeat_interval {
            return Err(RaftConfigError::LeaseTooShort {
                election_timeout_min,
                heartbeat_interval,
                clock_allowance: election_timeout_min - self.lease_duration(),
            });
        }
        let (max_command_size, max_uncommitted_size) =
            (self.max_command_size, self.max_uncommitted_size);
        if (max_command_size as usize) > max_uncommitted_size {
            return Err(RaftConfigError::UncommittedLimitTooSmall {
                max_command_size,
                max_uncommitted_size,
            });
        }
        Ok(())
    }

    /// For how long a leader may rely on the heartbeats that a quorum has answered, counted from
    /// when they were sent (thesis, 6.4.1): as long as nobody of that quorum votes, on the fastest
    /// clock.
    pub(super) fn lease_duration(&self) -> Duration {
        let drift = f64::from(self.max_clock_drift_ppm.min(1_000_000)) / 1e6;
        let lease = self.election_timeout_min.mul_f64(1.0 - drift);
        lease.saturating_sub(self.lease_margin)
    }
}
