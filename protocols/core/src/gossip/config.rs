//! Gossip configuration and its validation.

use std::time::Duration;

use thiserror::Error;

use super::suspicion::Suspicion;

/// Timeouts, intervals and size limits of the gossip protocol.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GossipConfig {
    /// The name of the cluster. Nodes with a different cluster name are refused. Default: empty.
    pub cluster_name: String,
    /// The interval between probes (the SWIM protocol period). Default: 1 s, at which each node
    /// sends a few messages per second regardless of cluster size.
    pub probe_interval: Duration,
    /// The time to wait for an ack before probing indirectly. Must exceed the round-trip time.
    /// Default: 500 ms.
    pub probe_timeout: Duration,
    /// The number of members asked to probe indirectly, and the number of confirmations that reduce
    /// the suspicion timeout to its minimum. Default: 3, at which 10% packet loss causes about one
    /// false probe failure in several thousand probes.
    pub indirect_checks: usize,
    /// The minimum suspicion timeout, in probe intervals, for up to 10 members. In larger clusters
    /// the timeout is scaled by log10 of the member count, because dissemination time grows
    /// likewise. Default: 4.
    pub suspicion_mult: u32,
    /// The multiplier on the suspicion timeout while no other member has confirmed the suspicion.
    /// Default: 6.
    pub suspicion_max_timeout_mult: u32,
    /// The interval between gossip rounds while updates are queued. The first round is sent
    /// immediately. Default: 200 ms.
    pub gossip_interval: Duration,
    /// The number of members contacted in each gossip round. Default: 3.
    pub fanout: usize,
    /// The number of times a node transmits each update, before scaling by log10 of the member
    /// count. Default: 4, at which an update misses about one member in several thousand. That
    /// member catches up through anti-entropy after its next probes.
    pub retransmit_mult: u32,
    /// The approximate limit on the bytes of updates piggybacked on one message. One update is
    /// always allowed. Over a datagram transport, keep this below the datagram size. Default: 4
    /// KiB, because the control connection accepts messages of up to 16 KiB.
    pub max_piggyback_bytes: usize,
    /// The interval between attempts to contact down members and seeds that are not members, so
    /// that the cluster merges after a network partition. Default: 30 s.
    pub reconnect_interval: Duration,
    /// The time for which a member that is down or has left is remembered, so that the same
    /// generation is not readmitted as a new member. Reconnect attempts to down members continue
    /// for as long. Default: 24 h, as in similar systems.
    pub tombstone_timeout: Duration,
    /// The maximum number of members. Further nodes are refused. Tombstones share this limit, and
    /// are evicted to admit new members. Default: 100,000.
    pub max_members: usize,
}

/// An error in a [`GossipConfig`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum GossipConfigError {
    /// The probe interval would end before indirect probes can complete.
    #[error(
        "`probe_interval` ({probe_interval:?}) must be at least twice `probe_timeout` \
         ({probe_timeout:?}) to leave time for indirect probes"
    )]
    ProbeIntervalTooShort {
        /// The configured probe interval.
        probe_interval: Duration,
        /// The configured probe timeout.
        probe_timeout: Duration,
    },
    /// A tombstone could expire while other nodes still suspect the member, which would then be
    /// readmitted.
    #[error(
        "`tombstone_timeout` ({tombstone_timeout:?}) must exceed the maximum suspicion timeout \
         ({max_suspicion_timeout:?}), or removed members could be readmitted"
    )]
    TombstoneTimeoutTooShort {
        /// The configured tombstone timeout.
        tombstone_timeout: Duration,
        /// The longest suspicion timeout in a cluster of `max_members`.
        max_suspicion_timeout: Duration,
    },
    /// The named option is zero.
    #[error("`{0}` must be greater than zero")]
    Zero(&'static str),
    /// The named interval is longer than 24 hours.
    #[error("`{0}` must not exceed 24 hours")]
    TooLong(&'static str),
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
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`GossipConfigError`] that names the invalid option or the conflicting options.
    pub fn validate(&self) -> Result<(), GossipConfigError> {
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
            return Err(GossipConfigError::Zero(name));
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
            return Err(GossipConfigError::TooLong(name));
        }
        let (probe_interval, probe_timeout) = (self.probe_interval, self.probe_timeout);
        if probe_interval < probe_timeout.saturating_mul(2) {
            return Err(GossipConfigError::ProbeIntervalTooShort {
                probe_interval,
                probe_timeout,
            });
        }
        let max_suspicion_timeout = Suspicion::new(Duration::ZERO).deadline(self.max_members, self);
        match self.tombstone_timeout {
            tombstone_timeout if tombstone_timeout <= max_suspicion_timeout => {
                Err(GossipConfigError::TombstoneTimeoutTooShort {
                    tombstone_timeout,
                    max_suspicion_timeout,
                })
            }
            _ => Ok(()),
        }
    }

    /// Returns how many times each update is transmitted in a cluster of `member_count` members.
    pub(super) fn retransmit_limit(&self, member_count: usize) -> u32 {
        self.retransmit_mult
            .saturating_mul((member_count + 1).ilog10() + 1)
    }
}
