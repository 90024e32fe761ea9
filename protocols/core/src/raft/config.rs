//! Timeouts and size limits of a Raft replica.

use std::time::Duration;

use crate::config_error::ConfigError;

/// Timeouts and size limits of a Raft replica.
///
/// Replicas may have different values, so these can be changed one replica at a time. While the
/// timeouts differ, the leader's lease and heartbeats follow the shortest one. Only
/// `max_command_size` limits what clients can do, and that of the leader applies.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[must_use]
#[non_exhaustive]
pub struct RaftConfig {
    pub(crate) heartbeat_interval: Duration,
    pub(crate) election_timeout_min: Duration,
    pub(crate) election_timeout_max: Duration,
    pub(crate) max_clock_drift_ppm: u32,
    pub(crate) lease_margin: Duration,
    pub(crate) lease_reads: bool,
    pub(crate) max_command_size: u32,
    pub(crate) max_size_per_msg: usize,
    pub(crate) max_inflight_msgs: usize,
    pub(crate) max_inflight_writes: usize,
    pub(crate) max_uncommitted_size: usize,
    pub(crate) max_follower_lag: Option<usize>,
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
    /// Sets the interval between the leader's heartbeats.
    ///
    /// Default: 50 ms, a tenth of `election_timeout_min`.
    pub const fn heartbeat_interval(mut self, interval: Duration) -> Self {
        self.heartbeat_interval = interval;
        self
    }

    /// Sets the lower bound of the election timeout. A replica also ignores vote requests for this
    /// long after it last heard from a leader.
    ///
    /// Default: 500 ms, well above message latency and the pauses of a healthy process.
    pub const fn election_timeout_min(mut self, timeout: Duration) -> Self {
        self.election_timeout_min = timeout;
        self
    }

    /// Sets the upper bound of the election timeout. Each timeout is drawn at random between the
    /// two bounds, to avoid split votes.
    ///
    /// Default: 1 s.
    pub const fn election_timeout_max(mut self, timeout: Duration) -> Self {
        self.election_timeout_max = timeout;
        self
    }

    /// Sets the maximum difference in rate between any two clocks in the group, in parts per
    /// million.
    ///
    /// Default: 1,000. This is ten times the typical drift, and shortens a lease by 0.5 ms.
    pub const fn max_clock_drift_ppm(mut self, ppm: u32) -> Self {
        self.max_clock_drift_ppm = ppm;
        self
    }

    /// Sets the safety margin subtracted from each leader lease, to cover the delay between reading
    /// the clock and acting on the lease.
    ///
    /// Default: 10 ms.
    pub const fn lease_margin(mut self, duration: Duration) -> Self {
        self.lease_margin = duration;
        self
    }

    /// Sets whether reads rely on the leader lease instead of a ReadIndex heartbeat round (thesis,
    /// 6.4.1). A lease read can return stale data if a clock drifts by more than
    /// `max_clock_drift_ppm` or stops, as on a suspended host.
    ///
    /// Default: `false`.
    pub const fn lease_reads(mut self, enabled: bool) -> Self {
        self.lease_reads = enabled;
        self
    }

    /// Sets the maximum size of a command, in bytes.
    ///
    /// Default: 1 MiB. Larger commands delay heartbeats.
    pub const fn max_command_size(mut self, bytes: u32) -> Self {
        self.max_command_size = bytes;
        self
    }

    /// Sets the approximate maximum size of an `AppendEntries` message or a snapshot chunk, in
    /// bytes. A single entry is sent even if it is larger.
    ///
    /// Default: 256 KiB. Larger messages do not improve performance.
    pub const fn max_size_per_msg(mut self, bytes: usize) -> Self {
        self.max_size_per_msg = bytes;
        self
    }

    /// Sets the maximum number of unacknowledged `AppendEntries` messages or snapshot chunks per
    /// follower. Entries appended while the window is full are batched into the next message.
    ///
    /// Default: 4.
    pub const fn max_inflight_msgs(mut self, count: usize) -> Self {
        self.max_inflight_msgs = count;
        self
    }

    /// Sets the maximum number of concurrent journal writes. Changes made at the limit are batched
    /// into the next write (group commit).
    ///
    /// Default: 1, because a disk gains more from larger batches than from starting them earlier.
    pub const fn max_inflight_writes(mut self, count: usize) -> Self {
        self.max_inflight_writes = count;
        self
    }

    /// Sets the maximum total size of uncommitted proposals, in bytes, above which the leader
    /// refuses new ones. The leader also retains at least this much log for a follower that is
    /// catching up, and every replica does so at all times if the snapshot is larger than this. Its
    /// own journal can be this far behind the committed entries before proposals wait for it.
    ///
    /// Default: 64 MiB.
    pub const fn max_uncommitted_size(mut self, bytes: usize) -> Self {
        self.max_uncommitted_size = bytes;
        self
    }

    /// Sets the size of the committed entries that a responsive follower may lack, in bytes. Beyond
    /// it, the leader pauses between proposals until the follower has caught up. It also does so
    /// until a staging member is promoted. That cuts the highest rate of proposals to between a
    /// half and a quarter, however slow the follower is. With `None`, the leader never pauses, and
    /// a follower may not catch up while clients saturate the log.
    ///
    /// Default: 8 MiB.
    ///
    /// A follower catches up if it is at least half as fast as the others. While it answers
    /// heartbeats, the leader of a replicated log keeps the entries that it needs, up to the size
    /// of the snapshot in memory and four times that on disk (by default at least 64 MiB and
    /// 256 MiB). Beyond that, it needs another snapshot.
    pub fn max_follower_lag(mut self, bytes: impl Into<Option<usize>>) -> Self {
        self.max_follower_lag = bytes.into();
        self
    }

    /// Checks that the options are valid and consistent with each other.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] that names the invalid or conflicting options.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let refuse = |key: &str, reason: &str| Err(ConfigError::new("Raft", key, reason));
        let zero_checks = [
            ("heartbeat_interval", self.heartbeat_interval.is_zero()),
            ("max_command_size", self.max_command_size == 0),
            ("max_size_per_msg", self.max_size_per_msg == 0),
            ("max_inflight_msgs", self.max_inflight_msgs == 0),
            ("max_inflight_writes", self.max_inflight_writes == 0),
        ];

        if let Some((name, _)) = zero_checks.iter().find(|(_, is_zero)| *is_zero) {
            return refuse(name, "must be greater than zero");
        }

        let heartbeat = self.heartbeat_interval;
        let min = self.election_timeout_min;
        let max = self.election_timeout_max;

        // Otherwise, one lost heartbeat could trigger an election.
        if min < heartbeat.saturating_mul(3) {
            let reason =
                format!("{min:?} must be at least 3 times `heartbeat_interval` ({heartbeat:?})");
            return refuse("election_timeout_min", &reason);
        }

        // A narrower range would cause repeated split votes.
        if max < min.saturating_add(min / 2) {
            let reason =
                format!("{max:?} must be at least 1.5 times `election_timeout_min` ({min:?})");
            return refuse("election_timeout_max", &reason);
        }

        if max > Duration::from_hours(24) {
            return refuse("election_timeout_max", "must not exceed one day");
        }

        if self.lease_duration() <= heartbeat {
            let reason = format!(
                "the leader lease is too short: {min:?} minus {:?} for `max_clock_drift_ppm` and \
                 `lease_margin` must exceed `heartbeat_interval` ({heartbeat:?})",
                min - self.lease_duration()
            );
            return refuse("election_timeout_min", &reason);
        }

        if (self.max_command_size as usize) > self.max_uncommitted_size {
            let reason = format!(
                "{} bytes must be at least `max_command_size` ({} bytes)",
                self.max_uncommitted_size, self.max_command_size
            );
            return refuse("max_uncommitted_size", &reason);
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

    /// Returns the approximate number of bytes that may be in flight to one follower.
    pub(super) const fn max_inflight_bytes(&self) -> usize {
        self.max_size_per_msg.saturating_mul(self.max_inflight_msgs)
    }

    /// Returns the length of the lease if the followers ignore vote requests for `timeout`.
    pub(super) fn lease_for(&self, timeout: Duration) -> Duration {
        let drift = f64::from(self.max_clock_drift_ppm.min(1_000_000)) / 1e6;
        let lease = timeout.mul_f64(1.0 - drift);
        lease.saturating_sub(self.lease_margin)
    }
}
