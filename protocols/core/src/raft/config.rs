//! Timeouts and size limits of a Raft replica.

use std::time::Duration;

use thiserror::Error;

/// Timeouts and size limits of a Raft replica.
///
/// Replicas may have different values, so these can be changed one replica at a time. While the
/// timeouts differ, the leader's lease and heartbeats follow the shortest one. Only
/// `max_command_size` limits what clients can do, and that of the leader applies.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RaftConfig {
    /// The interval between the leader's heartbeats.
    ///
    /// Default: 50 ms, a tenth of `election_timeout_min`.
    pub heartbeat_interval: Duration,
    /// The lower bound of the election timeout. A replica also ignores vote requests for this long
    /// after it last heard from a leader.
    ///
    /// Default: 500 ms, well above message latency and the pauses of a healthy process.
    pub election_timeout_min: Duration,
    /// The upper bound of the election timeout. Each timeout is drawn at random between the two
    /// bounds, to avoid split votes.
    ///
    /// Default: 1 s.
    pub election_timeout_max: Duration,
    /// The maximum difference in rate between any two clocks in the group, in parts per million.
    ///
    /// Default: 1,000. This is ten times the typical drift, and shortens a lease by 0.5 ms.
    pub max_clock_drift_ppm: u32,
    /// The safety margin subtracted from each leader lease, to cover the delay between reading the
    /// clock and acting on the lease.
    ///
    /// Default: 10 ms.
    pub lease_margin: Duration,
    /// Whether reads rely on the leader lease instead of a ReadIndex heartbeat round (thesis,
    /// 6.4.1). A lease read can return stale data if a clock drifts by more than
    /// `max_clock_drift_ppm` or stops, as on a suspended host.
    ///
    /// Default: `false`.
    pub lease_reads: bool,
    /// The maximum size of a command, in bytes.
    ///
    /// Default: 1 MiB. Larger commands delay heartbeats.
    pub max_command_size: u32,
    /// The approximate maximum size of an `AppendEntries` message or a snapshot chunk, in bytes. A
    /// single entry is sent even if it is larger.
    ///
    /// Default: 256 KiB. Larger messages do not improve performance.
    pub max_size_per_msg: usize,
    /// The maximum number of unacknowledged `AppendEntries` messages or snapshot chunks per
    /// follower. Entries appended while the window is full are batched into the next message.
    ///
    /// Default: 4.
    pub max_inflight_msgs: usize,
    /// The maximum number of concurrent journal writes. Changes made at the limit are batched into
    /// the next write (group commit).
    ///
    /// Default: 1, because a disk gains more from larger batches than from starting them earlier.
    pub max_inflight_writes: usize,
    /// The maximum total size of uncommitted proposals, in bytes, above which the leader refuses
    /// new ones. The leader also retains at least this much log for a follower that is catching up,
    /// and every replica does so at all times if the snapshot is larger than this. Its own journal
    /// can be this far behind the committed entries before proposals wait for it.
    ///
    /// Default: 64 MiB.
    pub max_uncommitted_size: usize,
    /// The size of the committed entries that a responsive follower may lack, in bytes. Beyond it,
    /// the leader pauses between proposals until the follower has caught up. It also does so until
    /// a staging member is promoted. That cuts the highest rate of proposals to between a half and
    /// a quarter, however slow the follower is. With `None`, the leader never pauses, and a
    /// follower may not catch up while clients saturate the log.
    ///
    /// Default: 8 MiB.
    pub max_follower_lag: Option<usize>,
}

/// The error returned for an invalid [`RaftConfig`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RaftConfigError {
    /// The heartbeat interval is so long that one lost heartbeat could trigger an election.
    #[error(
        "`election_timeout_min` ({election_timeout_min:?}) must be at least 3 times \
         `heartbeat_interval` ({heartbeat_interval:?})"
    )]
    HeartbeatIntervalTooLong {
        /// The configured heartbeat interval.
        heartbeat_interval: Duration,
        /// The configured minimum election timeout.
        election_timeout_min: Duration,
    },
    /// The election timeout range is too narrow to prevent repeated split votes.
    #[error(
        "`election_timeout_max` ({election_timeout_max:?}) must be at least 1.5 times \
         `election_timeout_min` ({election_timeout_min:?})"
    )]
    ElectionTimeoutRangeTooNarrow {
        /// The configured minimum election timeout.
        election_timeout_min: Duration,
        /// The configured maximum election timeout.
        election_timeout_max: Duration,
    },
    /// The leader lease would expire before the next heartbeat could renew it.
    #[error(
        "leader lease is too short: `election_timeout_min` ({election_timeout_min:?}) minus \
         {clock_allowance:?} for `max_clock_drift_ppm` and `lease_margin` must exceed \
         `heartbeat_interval` ({heartbeat_interval:?})"
    )]
    LeaseTooShort {
        /// The configured minimum election timeout.
        election_timeout_min: Duration,
        /// The configured heartbeat interval.
        heartbeat_interval: Duration,
        /// The time deducted from the lease for `max_clock_drift_ppm` and `lease_margin`.
        clock_allowance: Duration,
    },
    /// A command of the maximum size would always exceed the limit on uncommitted bytes.
    #[error(
        "`max_uncommitted_size` ({max_uncommitted_size} bytes) must be at least \
         `max_command_size` ({max_command_size} bytes)"
    )]
    UncommittedLimitTooSmall {
        /// The configured maximum command size, in bytes.
        max_command_size: u32,
        /// The configured limit on uncommitted bytes.
        max_uncommitted_size: usize,
    },
    /// The named option is zero but must be positive.
    #[error("`{0}` must be greater than zero")]
    Zero(&'static str),
    /// `election_timeout_max` exceeds 24 hours, which would effectively disable failover.
    #[error("`election_timeout_max` must not exceed one day")]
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
            max_follower_lag: Some(8 << 20),
        }
    }
}

impl RaftConfig {
    /// Checks that the options are valid and consistent with each other.
    ///
    /// # Errors
    ///
    /// Returns a [`RaftConfigError`] that names the invalid or conflicting options.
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

    /// Returns the length of the leader lease, measured from when the acknowledged heartbeats were
    /// sent (thesis, 6.4.1). This is the time for which the quorum ignores vote requests, as
    /// measured by the fastest clock, less `lease_margin`.
    #[must_use]
    pub fn lease_duration(&self) -> Duration {
        self.lease_for(self.election_timeout_min)
    }

    /// Returns the length of the lease if the followers ignore vote requests for `timeout`.
    pub(super) fn lease_for(&self, timeout: Duration) -> Duration {
        let drift = f64::from(self.max_clock_drift_ppm.min(1_000_000)) / 1e6;
        let lease = timeout.mul_f64(1.0 - drift);
        lease.saturating_sub(self.lease_margin)
    }
}
