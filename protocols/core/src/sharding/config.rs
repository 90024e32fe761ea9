//! [`Settings`] of a placement.

use std::time::Duration;

use super::Hashing;

/// How shards are spread. All nodes have to have the same.
#[doc(alias = "ClusterShardingSettings")]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ShardingConfig {
    /// How many shards there are: 256 unless set, enough that each of a dozen nodes has its share
    /// to within a tenth. They can't be more or fewer later.
    pub shard_count: u32,
    /// For how long a node may rely on what it was told: three seconds unless set. Who does not
    /// answer for so long has lost its shards, and who stands still for so long on a busy machine
    /// too. It has to be five times as long as the slowest round trip.
    pub lease_duration: Duration,
    /// How shards choose among nodes.
    pub hashing: Hashing,
}

impl Default for ShardingConfig {
    fn default() -> Self {
        Self {
            shard_count: 256,
            lease_duration: Duration::from_secs(3),
            hashing: Hashing::default(),
        }
    }
}

impl ShardingConfig {
    /// For how long a node relies on it, from when it has asked: a little less long than the leader
    /// waits, since no two clocks are the same.
    pub(super) fn local_lease_duration(&self) -> Duration {
        self.lease_duration.mul_f64(0.9)
    }

    /// For how long the leader keeps an answer that says nothing new.
    pub(super) fn long_poll_timeout(&self) -> Duration {
        self.lease_duration / 10
    }

    /// After which a node asks again.
    pub(super) fn renewal_timeout(&self) -> Duration {
        self.lease_duration / 3
    }

    /// For how long others may come or go, too, before something is done about it.
    pub(super) fn rebalance_delay(&self) -> Duration {
        self.lease_duration / 10
    }
}
