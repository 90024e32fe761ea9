//! [`Settings`]: how long gossip waits for what, and how much it says.

use std::time::Duration;

use thiserror::Error;

use super::suspicion::Suspicion;

/// How long gossip waits for what, and how much it says.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GossipConfig {
    /// What the cluster is called: nodes of another one are refused. Empty.
    pub cluster_name: String,
    /// Between two probes. A second: each node then sends a few messages a second, however many
    /// nodes there are.
    pub probe_interval: Duration,
    /// For an answer, before others are asked to try: more than a round trip takes. Half a second.
    pub probe_timeout: Duration,
    /// How many others are asked to try, and how many more have to suspect a member for it to be
    /// believed at once. Three: with a tenth of all messages lost, one probe in some thousand fails
    /// by chance.
    pub indirect_checks: usize,
    /// The time that a suspect has to contradict, in periods and for ten nodes: it grows with the
    /// logarithm of their number, as the time does in which all hear of it. Four.
    pub suspicion_mult: u32,
    /// How many times longer it has as long as nobody else suspects it. Six.
    pub suspicion_max_timeout_mult: u32,
    /// Between two rounds to tell what is new, as long as something is; the first is at once.
    /// 200 ms.
    pub gossip_interval: Duration,
    /// To how many members that goes. Three.
    pub fanout: usize,
    /// How often a node sends something on, times the logarithm to base ten of the number of nodes.
    /// Four: all hear of it, but for one in some thousand, and the next answers to probes tell that
    /// one.
    pub retransmit_mult: u32,
    /// About how many bytes of news go along with a message; one thing goes always. 4 KiB, as the
    /// connection for control takes 16. For datagrams, less than one of them holds.
    pub max_piggyback_bytes: usize,
    /// Between two attempts to reach somebody who is down, or a seed that is no member, so that a
    /// cluster that was parted finds together. 30 s.
    pub reconnect_interval: Duration,
    /// How long it is remembered who is gone, and tried to reach who is down. A day, as by others
    /// of this kind: a name that comes back in the same life is not taken for a new member.
    pub tombstone_timeout: Duration,
    /// The most members: more are refused. Of those that are gone, there are never more known than
    /// fit in beside them. 100,000.
    pub max_members: usize,
}

/// Settings that can't work.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum GossipConfigError {
    /// A probe would end before others have tried.
    #[error(
        "a period of {probe_interval:?} is over before others can try after {probe_timeout:?}: it has to be \
         twice as long at least"
    )]
    ProbeIntervalTooShort {
        /// The period.
        probe_interval: Duration,
        /// The time-out.
        probe_timeout: Duration,
    },
    /// Somebody who is gone would be taken for a new member.
    #[error(
        "who is gone is forgotten after {tombstone_timeout:?}, but may be suspected elsewhere for \
         {max_suspicion_timeout:?}, and would come back from there: it has to be remembered for longer"
    )]
    TombstoneTimeoutTooShort {
        /// The memory.
        tombstone_timeout: Duration,
        /// The longest suspicion among as many members as there may be.
        max_suspicion_timeout: Duration,
    },
    /// Something that has to happen would not.
    #[error("`{0}` can't be zero")]
    Zero(&'static str),
    /// Something that has to happen soon would not.
    #[error("`{0}` can't be longer than a day")]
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
    /// Finds what can't work.
    ///
    /// # Errors
    ///
    /// [`InvalidSettings`], which names the setting, or both that don't fit each other.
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
        /// More than anybody waits for.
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

    /// How often something is sent on among so many nodes.
    pub(super) fn retransmit_limit(&self, member_count: usize) -> u32 {
        self.retransmit_mult
            .saturating_mul((member_count + 1).ilog10() + 1)
    }
}
