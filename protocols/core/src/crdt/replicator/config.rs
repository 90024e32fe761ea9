//! The configuration of a replicator.

use std::time::Duration;

use greenroom_machine::NodeName;
use thiserror::Error;

/// The largest chunk, which leaves room for the headers in a remote message of 4 MiB.
const MAX_CHUNK_BYTES: usize = 2 << 20;

/// The longest duration, which keeps all deadlines representable.
const MAX_DURATION: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The configuration of a replicator. Use the same one on all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicatorConfig {
    /// Whether the values are written to this node's disk before a write is acknowledged. Default:
    /// `false`.
    pub is_durable: bool,
    /// The voters. They count toward quorums even before this node has heard of them, and every
    /// quorum contains a majority of them. Default: none.
    pub initial_nodes: Vec<NodeName>,
    /// The time limit for a read or a write. Default: 5 s.
    pub request_timeout: Duration,
    /// The delay before an unacknowledged message is sent again. Default: 250 ms.
    pub retransmit_interval: Duration,
    /// The time from the restart or the removal of a node until its earlier metadata can be pruned.
    /// It must exceed the difference between any two wall clocks. Default: 1 hour.
    pub prune_after: Duration,
    /// The largest encoded delta of one update. Default: 1 MiB.
    pub max_update_bytes: usize,
    /// The size of the recent deltas that are kept for peers that are behind. Default: 4 MiB.
    pub max_log_bytes: usize,
    /// The most data in one message, at most 2 MiB. Larger transfers are split. Default: 256 KiB.
    pub chunk_bytes: usize,
    /// The largest transfer that this node accepts, which limits the encoded size of a value. At
    /// least twice the sum of the three sizes above. Default: 256 MiB.
    pub max_transfer_bytes: usize,
}

impl Default for ReplicatorConfig {
    fn default() -> Self {
        Self {
            is_durable: false,
            initial_nodes: Vec::new(),
            request_timeout: Duration::from_secs(5),
            retransmit_interval: Duration::from_millis(250),
            prune_after: Duration::from_secs(3600),
            max_update_bytes: 1 << 20,
            max_log_bytes: 4 << 20,
            chunk_bytes: 256 << 10,
            max_transfer_bytes: 256 << 20,
        }
    }
}

/// The error returned for an invalid [`ReplicatorConfig`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid replicator configuration: `{field}` must be {requirement}")]
pub struct InvalidConfig {
    field: &'static str,
    requirement: &'static str,
}

impl ReplicatorConfig {
    /// Returns the default configuration with [`is_durable`](Self::is_durable) set.
    #[must_use]
    pub fn durable() -> Self {
        Self {
            is_durable: true,
            ..Self::default()
        }
    }

    pub(super) fn validate(&self) -> Result<(), InvalidConfig> {
        let check = |is_valid: bool, field, requirement| match is_valid {
            true => Ok(()),
            false => Err(InvalidConfig { field, requirement }),
        };
        for (field, duration) in [
            ("request_timeout", self.request_timeout),
            ("retransmit_interval", self.retransmit_interval),
            ("prune_after", self.prune_after),
        ] {
            let is_valid = (Duration::from_millis(1)..=MAX_DURATION).contains(&duration);
            check(is_valid, field, "between 1 ms and 10 years")?;
        }
        let is_valid = (1..=MAX_CHUNK_BYTES).contains(&self.chunk_bytes);
        check(is_valid, "chunk_bytes", "between 1 byte and 2 MiB")?;
        check(self.max_update_bytes > 0, "max_update_bytes", "positive")?;
        let sum = self.max_log_bytes.saturating_add(self.max_update_bytes);
        check(
            self.max_transfer_bytes / 2 >= sum.saturating_add(self.chunk_bytes),
            "max_transfer_bytes",
            "at least twice the sum of `max_update_bytes`, `max_log_bytes` and `chunk_bytes`",
        )
    }
}
