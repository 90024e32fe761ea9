//! [`Config`]: the size, limits and timeouts of a PBFT group.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::message::MemberId;
use crate::config_error::ConfigError;

/// With [`MAX_CHECKPOINT_INTERVAL`], this keeps a new-view message under 2 MiB.
const MAX_REPLICAS: u16 = 13;

const MAX_CHECKPOINT_INTERVAL: u64 = 128;

/// Each member has a pending request and a cached reply on each replica.
const MAX_MEMBERS: u16 = 256;

/// Keeps a message with a request or a chunk well below the limit of remoting.
const MAX_PAYLOAD_SIZE: usize = 1 << 20;

const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(3_600);

/// The settings of a PBFT group. All but the durations must be equal on all members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The number of replicas, 3f+1: 4, 7, 10 or 13. They have the lowest member IDs.
    pub replicas: u16,
    /// The number of members, including the replicas. Each can be a client. At most 256.
    pub members: u16,
    /// The number of requests between checkpoints, from 1 to 128. The log holds twice as many.
    /// Default: 64.
    pub checkpoint_interval: u64,
    /// The size limit of an operation in bytes, at most 1 MiB. Default: 64 KiB.
    pub max_operation_size: usize,
    /// The size in bytes of the chunks in which a snapshot is transferred. Default: 256 KiB.
    pub chunk_size: usize,
    /// The interval of status messages and of a client's retransmissions. Default: 200 ms.
    pub retransmit_interval: Duration,
    /// How long the oldest request may wait before a replica suspects the primary. It doubles with
    /// each consecutive view change, up to 64 times this value. Default: 2 s.
    pub view_change_timeout: Duration,
    /// How long a client waits for a result, including the time in its queue. Default: 30 s.
    pub request_timeout: Duration,
}

impl Config {
    /// Returns the default settings for `members` members, of which `replicas` are replicas.
    #[must_use]
    pub const fn new(replicas: u16, members: u16) -> Self {
        Self {
            replicas,
            members,
            checkpoint_interval: 64,
            max_operation_size: 64 << 10,
            chunk_size: 256 << 10,
            retransmit_interval: Duration::from_millis(200),
            view_change_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(30),
        }
    }

    /// Checks the limits that the fields state.
    ///
    /// # Errors
    ///
    /// Returns the first limit that is violated.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let retransmit = self.retransmit_interval;
        let view_change = self.view_change_timeout;
        let durations = [
            ("retransmit_interval", retransmit),
            ("view_change_timeout", view_change),
            ("request_timeout", self.request_timeout),
        ];

        let refuse = |key, reason| Err(ConfigError::new("PBFT", key, reason));

        // The keys are the setters of `PbftConfig`, through which users configure a group.
        if !(4..=MAX_REPLICAS).contains(&self.replicas) || self.replicas % 3 != 1 {
            refuse(
                "replica",
                "the number of replicas must be 3f+1: 4, 7, 10 or 13",
            )
        } else if !(self.replicas..=MAX_MEMBERS).contains(&self.members) {
            refuse("client", "a group has at most 256 replicas and clients")
        } else if !(1..=MAX_CHECKPOINT_INTERVAL).contains(&self.checkpoint_interval) {
            refuse("checkpoint_interval", "must be between 1 and 128")
        } else if !(1..=MAX_PAYLOAD_SIZE).contains(&self.max_operation_size) {
            refuse("max_command_size", "must be between 1 byte and 1 MiB")
        } else if !(1..=MAX_PAYLOAD_SIZE).contains(&self.chunk_size) {
            refuse("chunk_size", "must be between 1 byte and 1 MiB")
        } else if let Some(&(key, _)) = durations
            .iter()
            .find(|(_, duration)| !TIMEOUTS.contains(duration))
        {
            refuse(key, "must be between 1 ms and 1 hour")
        } else if view_change < 2 * retransmit {
            refuse(
                "view_change_timeout",
                "must be at least twice `retransmit_interval`",
            )
        } else {
            Ok(())
        }
    }

    /// Returns the replica that is the primary in `view`.
    #[must_use]
    pub const fn primary(&self, view: u64) -> MemberId {
        MemberId((view % self.replicas as u64) as u16)
    }

    /// Returns f, the number of faulty replicas that the group tolerates.
    pub(super) const fn max_faulty(&self) -> usize {
        self.replicas as usize / 3
    }

    /// Returns 2f+1. Any two sets of this size have a correct replica in common.
    pub(super) const fn quorum(&self) -> usize {
        2 * self.max_faulty() + 1
    }

    /// Returns the distance between the low and the high watermark.
    pub(super) const fn window(&self) -> u64 {
        2 * self.checkpoint_interval
    }

    pub(super) fn replica_ids(&self) -> impl Iterator<Item = MemberId> + use<> {
        (0..self.replicas).map(MemberId)
    }
}
