//! Sharding configuration.

use std::time::Duration;

use super::Hashing;

/// The sharding configuration. Except for `shard_count`, it can be changed one node at a time.
#[doc(alias = "ClusterShardingSettings")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[must_use]
#[non_exhaustive]
pub struct ShardingConfig {
    pub(crate) shard_count: u32,
    pub(crate) lease_duration: Duration,
    pub(crate) hashing: Hashing,
    pub(crate) partition_starts: Vec<u32>,
    pub(crate) buffer_size: usize,
    pub(crate) handoff_timeout: Duration,
    pub(crate) impaired_handoff_timeout: Duration,
    pub(crate) max_clock_offset: Duration,
}

impl Default for ShardingConfig {
    fn default() -> Self {
        Self {
            shard_count: 256,
            lease_duration: Duration::from_millis(1_500),
            hashing: Hashing::default(),
            partition_starts: Vec::new(),
            buffer_size: 2_048,
            handoff_timeout: Duration::from_secs(20),
            impaired_handoff_timeout: Duration::from_millis(500),
            max_clock_offset: Duration::from_secs(5),
        }
    }
}

impl ShardingConfig {
    /// Sets the number of shards of each actor type, which cannot be changed later. Default: 256,
    /// enough to keep each of 12 nodes within 10% of its fair share.
    pub const fn shard_count(mut self, count: u32) -> Self {
        self.shard_count = count;
        self
    }

    /// Sets the duration of a node's lease on its shards, and so the time for which the actors of a
    /// crashed node are unavailable. Default: 1.5 s.
    ///
    /// A node that cannot renew its lease for over two thirds of this time, because it is paused or
    /// unreachable or the log has no leader, may have to stop its actors. The duration must be at
    /// least five times the slowest round trip, and should be at least 1.5 times the longest
    /// election timeout. If the coordinator's node has a shorter one, that applies.
    pub const fn lease_duration(mut self, duration: Duration) -> Self {
        self.lease_duration = duration;
        self
    }

    /// Sets the algorithm that ranks the nodes for each shard. Only the value on the coordinator's
    /// node applies. Default: [`Hashing::Rendezvous`].
    pub const fn hashing(mut self, hashing: Hashing) -> Self {
        self.hashing = hashing;
        self
    }

    /// Sets the first shard of each partition of the storage after the first one, in ascending
    /// order. Each node then gets shards from as few partitions as possible, so that it writes
    /// larger batches to fewer databases. In return, a node that joins or leaves also moves some
    /// shards between other nodes. Only the value on the coordinator's node applies. A `Cluster`
    /// sets it from `postgres.databases`. Default: empty.
    pub fn partition_starts(mut self, starts: impl IntoIterator<Item = u32>) -> Self {
        self.partition_starts = starts.into_iter().collect();
        self
    }

    /// Sets the number of messages that a node buffers for each shard of an actor type while the
    /// shard has no owner or an actor's mailbox is full. One actor can take half of the buffer.
    /// Default: 2,048.
    pub const fn buffer_size(mut self, count: usize) -> Self {
        self.buffer_size = count;
        self
    }

    /// Sets how long a moving shard waits for the handlers and tasks of an actor before that is
    /// killed, and how long its next owner waits for the actors' states. Default: 20 s.
    pub const fn handoff_timeout(mut self, timeout: Duration) -> Self {
        self.handoff_timeout = timeout;
        self
    }

    /// Replaces `handoff_timeout` while the node is [impaired](crate::Health::Impaired), because
    /// its handlers may wait for the very thing that it cannot reach. Senders also wait only this
    /// long for an impaired node to forward their earlier messages. Default: 500 ms.
    pub const fn impaired_handoff_timeout(mut self, timeout: Duration) -> Self {
        self.impaired_handoff_timeout = timeout;
        self
    }

    /// Sets how far the node's wall clock may be from that of most nodes. Beyond it, the node logs
    /// a warning, and its durable entities and sagas use the time of those nodes. Default: 5 s.
    pub const fn max_clock_offset(mut self, duration: Duration) -> Self {
        self.max_clock_offset = duration;
        self
    }

    /// Returns how long the coordinator waits for further membership changes before it rebalances.
    pub(super) fn rebalance_delay(&self) -> Duration {
        self.lease_duration / 10
    }
}

/// Returns how long a region trusts a `lease`, measured from when it sent the renewal. This is 10%
/// less than the coordinator waits, to allow for clock drift.
pub(super) fn local_lease_duration(lease: Duration) -> Duration {
    lease.mul_f64(0.9)
}

/// Returns how long the coordinator delays a grant of a `lease` that contains no changes.
pub(super) fn long_poll_timeout(lease: Duration) -> Duration {
    lease / 10
}

/// Returns how long a region waits for the grant of a `lease` before it sends another renewal.
pub(super) fn renewal_timeout(lease: Duration) -> Duration {
    lease / 3
}
