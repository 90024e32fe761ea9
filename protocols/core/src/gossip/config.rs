//! Gossip configuration and its validation.

use std::time::Duration;

use crate::config_error::ConfigError;

/// Timeouts, intervals and size limits of the gossip protocol.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[must_use]
#[non_exhaustive]
pub struct GossipConfig {
    pub(crate) cluster_name: String,
    pub(crate) probe_interval: Duration,
    pub(crate) probe_timeout: Duration,
    pub(crate) indirect_checks: usize,
    pub(crate) suspicion_mult: u32,
    pub(crate) suspicion_max_timeout_mult: u32,
    pub(crate) gossip_interval: Duration,
    pub(crate) fanout: usize,
    pub(crate) retransmit_mult: u32,
    pub(crate) max_piggyback_bytes: usize,
    pub(crate) reconnect_interval: Duration,
    pub(crate) tombstone_timeout: Duration,
    pub(crate) max_members: usize,
}

impl Default for GossipConfig {
    fn default() -> Self {
        Self {
            cluster_name: String::new(),
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            indirect_checks: 3,
            suspicion_mult: 4,
            suspicion_max_timeout_mult: 6,
            gossip_interval: Duration::from_millis(200),
            fanout: 3,
            retransmit_mult: 4,
            max_piggyback_bytes: 4_096,
            reconnect_interval: Duration::from_secs(30),
            tombstone_timeout: Duration::from_hours(24),
            max_members: 100_000,
        }
    }
}

impl GossipConfig {
    /// Sets the name of the cluster. Nodes with a different cluster name are refused. Default:
    /// empty.
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.cluster_name = name.into();
        self
    }

    /// Sets the interval between probes (the SWIM protocol period). Default: 1 s, at which each
    /// node sends a few messages per second regardless of cluster size.
    pub const fn probe_interval(mut self, interval: Duration) -> Self {
        self.probe_interval = interval;
        self
    }

    /// Sets the time to wait for an ack before probing indirectly. Must exceed the round-trip time.
    /// Default: 500 ms.
    pub const fn probe_timeout(mut self, timeout: Duration) -> Self {
        self.probe_timeout = timeout;
        self
    }

    /// Sets the number of members asked to probe indirectly, and the number of confirmations that
    /// reduce the suspicion timeout to its minimum. Default: 3, at which 10% packet loss causes
    /// about one false probe failure in several thousand probes.
    pub const fn indirect_checks(mut self, count: usize) -> Self {
        self.indirect_checks = count;
        self
    }

    /// Sets the minimum suspicion timeout, in probe intervals, for up to 10 members. In larger
    /// clusters the timeout is scaled by log10 of the member count, because dissemination time
    /// grows likewise. Default: 4.
    pub const fn suspicion_mult(mut self, multiplier: u32) -> Self {
        self.suspicion_mult = multiplier;
        self
    }

    /// Sets the multiplier on the suspicion timeout while no other member has confirmed the
    /// suspicion. Default: 6.
    pub const fn suspicion_max_timeout_mult(mut self, multiplier: u32) -> Self {
        self.suspicion_max_timeout_mult = multiplier;
        self
    }

    /// Sets the interval between gossip rounds while updates are queued. The first round is sent
    /// immediately. Default: 200 ms.
    pub const fn gossip_interval(mut self, interval: Duration) -> Self {
        self.gossip_interval = interval;
        self
    }

    /// Sets the number of members contacted in each gossip round. Default: 3.
    pub const fn fanout(mut self, count: usize) -> Self {
        self.fanout = count;
        self
    }

    /// Sets the number of times a node transmits each update, before scaling by log10 of the member
    /// count. Default: 4, at which an update misses about one member in several thousand. That
    /// member catches up through anti-entropy after its next probes.
    pub const fn retransmit_mult(mut self, multiplier: u32) -> Self {
        self.retransmit_mult = multiplier;
        self
    }

    /// Sets the approximate limit on the bytes of updates or broadcasts in one message. One is
    /// always allowed. Over a datagram transport, keep this below the datagram size. Default: 4
    /// KiB, because the control connection accepts messages of up to 16 KiB.
    pub const fn max_piggyback_bytes(mut self, bytes: usize) -> Self {
        self.max_piggyback_bytes = bytes;
        self
    }

    /// Sets the interval between attempts to contact down members, former members and seeds that
    /// are not members, so that the cluster merges after a network partition. Default: 30 s.
    ///
    /// In its first ten minutes, a down member is also contacted about once per probe interval, by
    /// one of the members.
    pub const fn reconnect_interval(mut self, interval: Duration) -> Self {
        self.reconnect_interval = interval;
        self
    }

    /// Sets the time for which a member that is down or has left is remembered, so that the same
    /// generation is not readmitted as a new member. Reconnect attempts to down members continue
    /// for as long. A node that rejoins forgets the down members, but keeps trying a sample of them
    /// for this time again. Default: 24 h, as in similar systems.
    pub const fn tombstone_timeout(mut self, timeout: Duration) -> Self {
        self.tombstone_timeout = timeout;
        self
    }

    /// Sets the maximum number of members. Further nodes are refused. Tombstones share this limit,
    /// and are evicted to admit new members. Default: 100,000.
    pub const fn max_members(mut self, count: usize) -> Self {
        self.max_members = count;
        self
    }

    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] that names the invalid option or the conflicting options.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let refuse = |key: &str, reason: &str| Err(ConfigError::new("gossip", key, reason));
        let zero_checks = [
            ("probe_timeout", self.probe_timeout.is_zero()),
            ("suspicion_mult", self.suspicion_mult == 0),
            (
                "suspicion_max_timeout_mult",
                self.suspicion_max_timeout_mult == 0,
            ),
            ("gossip_interval", self.gossip_interval.is_zero()),
            ("fanout", self.fanout == 0),
            ("retransmit_mult", self.retransmit_mult == 0),
            ("max_piggyback_bytes", self.max_piggyback_bytes == 0),
            ("reconnect_interval", self.reconnect_interval.is_zero()),
            ("max_members", self.max_members == 0),
        ];

        if let Some((name, _)) = zero_checks.iter().find(|(_, is_zero)| *is_zero) {
            return refuse(name, "must be greater than zero");
        }

        /// An upper bound well above any useful interval.
        const MAX_INTERVAL: Duration = Duration::from_hours(24);

        let intervals = [
            ("probe_interval", self.probe_interval),
            ("gossip_interval", self.gossip_interval),
        ];

        if let Some((name, _)) = intervals
            .iter()
            .find(|(_, interval)| *interval > MAX_INTERVAL)
        {
            return refuse(name, "must not exceed 24 hours");
        }

        let probe_interval = self.probe_interval;
        let probe_timeout = self.probe_timeout;
        if probe_interval < probe_timeout.saturating_mul(2) {
            let reason = format!(
                "{probe_interval:?} must be at least twice `probe_timeout` ({probe_timeout:?}) to \
                 leave time for indirect probes"
            );
            return refuse("probe_interval", &reason);
        }

        let max_suspicion_timeout = self.max_suspicion_timeout(self.max_members);
        if self.tombstone_timeout <= max_suspicion_timeout {
            let reason = format!(
                "{:?} must exceed the maximum suspicion timeout ({max_suspicion_timeout:?}), or \
                 removed members could be readmitted",
                self.tombstone_timeout
            );
            return refuse("tombstone_timeout", &reason);
        }

        Ok(())
    }

    /// Returns the time that a suspect has to refute, once enough members have confirmed it.
    pub(super) fn min_suspicion_timeout(&self, member_count: usize) -> Duration {
        let scale = f64::from(self.suspicion_mult) * (member_count.max(10) as f64).log10();
        Duration::try_from_secs_f64(self.probe_interval.as_secs_f64() * scale)
            .unwrap_or(Duration::MAX)
    }

    /// Returns the time that a suspect has to refute while no member has confirmed it.
    pub(super) fn max_suspicion_timeout(&self, member_count: usize) -> Duration {
        self.min_suspicion_timeout(member_count)
            .saturating_mul(self.suspicion_max_timeout_mult)
    }

    /// Returns how many times each update is transmitted in a cluster of `member_count` members.
    pub(super) fn retransmit_limit(&self, member_count: usize) -> u32 {
        self.retransmit_mult
            .saturating_mul((member_count + 1).ilog10() + 1)
    }
}
