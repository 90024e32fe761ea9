//! The configuration of a replicator.

use std::time::Duration;

use greenroom_machine::NodeName;

use crate::config_error::ConfigError;

/// The largest chunk, which leaves room for the headers in a remote message of 4 MiB.
const MAX_CHUNK_BYTES: usize = 2 << 20;

/// The longest duration, which keeps all deadlines representable.
const MAX_DURATION: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Where a replicator keeps its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueStorage {
    /// Only in memory.
    Memory,
    /// In memory, unless the host has a journal and [requires](ReplicatorConfig::with_journal) it.
    JournalIfAny,
    /// In a journal, without which the replicator does not start.
    Journal,
}

/// The configuration of a replicator. Use the same one on all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct ReplicatorConfig {
    pub(crate) storage: ValueStorage,
    pub(crate) initial_nodes: Vec<NodeName>,
    pub(crate) request_timeout: Duration,
    pub(crate) retransmit_interval: Duration,
    pub(crate) prune_after: Duration,
    pub(crate) max_update_bytes: usize,
    pub(crate) max_log_bytes: usize,
    pub(crate) chunk_bytes: usize,
    pub(crate) max_transfer_bytes: usize,
}

impl Default for ReplicatorConfig {
    fn default() -> Self {
        Self {
            storage: ValueStorage::JournalIfAny,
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

impl ReplicatorConfig {
    /// Returns the default configuration, except that a node without a journal is refused. By
    /// default, such a node keeps the values only in memory, and any other acknowledges a write
    /// once it is in its journal.
    pub fn durable() -> Self {
        Self::default().with_journal()
    }

    /// Returns the default configuration, except that the values are only in memory. Writes do not
    /// wait for a disk, and are lost if all nodes that have them restart.
    pub fn in_memory() -> Self {
        Self {
            storage: ValueStorage::Memory,
            ..Self::default()
        }
    }

    /// Makes the replicator durable.
    #[doc(hidden)]
    pub const fn with_journal(mut self) -> Self {
        self.storage = ValueStorage::Journal;
        self
    }

    pub(crate) const fn is_durable(&self) -> bool {
        matches!(self.storage, ValueStorage::Journal)
    }

    /// Sets the voters. They count toward quorums even before this node has heard of them, and
    /// every quorum contains a majority of them. Default: none.
    ///
    /// All nodes must agree on the voters, so to replace one, change the list on all of them.
    pub fn initial_nodes(mut self, nodes: impl IntoIterator<Item = NodeName>) -> Self {
        self.initial_nodes = nodes.into_iter().collect();
        self
    }

    /// Sets the time limit for a read or a write. Default: 5 s.
    pub const fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }

    /// Sets the delay before an unacknowledged message is sent again. Default: 250 ms.
    pub const fn retransmit_interval(mut self, interval: Duration) -> Self {
        self.retransmit_interval = interval;
        self
    }

    /// Sets the time from the restart or the removal of a node until its earlier metadata can be
    /// pruned. It must exceed the difference between any two wall clocks. Default: 1 hour.
    pub const fn prune_after(mut self, duration: Duration) -> Self {
        self.prune_after = duration;
        self
    }

    /// Sets the largest encoded delta of one update, in bytes. Default: 1 MiB.
    pub const fn max_update_bytes(mut self, bytes: usize) -> Self {
        self.max_update_bytes = bytes;
        self
    }

    /// Sets the size of the recent deltas that are kept for peers that are behind, in bytes.
    /// Default: 4 MiB.
    pub const fn max_log_bytes(mut self, bytes: usize) -> Self {
        self.max_log_bytes = bytes;
        self
    }

    /// Sets the most bytes of data in one message, at most 2 MiB. Larger transfers are split.
    /// Default: 256 KiB.
    pub const fn chunk_bytes(mut self, bytes: usize) -> Self {
        self.chunk_bytes = bytes;
        self
    }

    /// Sets the largest transfer that this node accepts, which limits the encoded size of a value.
    /// At least twice the sum of `max_update_bytes`, `max_log_bytes` and `chunk_bytes`. Default:
    /// 256 MiB.
    pub const fn max_transfer_bytes(mut self, bytes: usize) -> Self {
        self.max_transfer_bytes = bytes;
        self
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let check = |is_valid: bool, key, requirement| {
            if is_valid {
                Ok(())
            } else {
                Err(ConfigError::new(
                    "replicator",
                    key,
                    &format!("must be {requirement}"),
                ))
            }
        };

        for (key, duration) in [
            ("request_timeout", self.request_timeout),
            ("retransmit_interval", self.retransmit_interval),
            ("prune_after", self.prune_after),
        ] {
            let is_valid = (Duration::from_millis(1)..=MAX_DURATION).contains(&duration);
            check(is_valid, key, "between 1 ms and 10 years")?;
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
