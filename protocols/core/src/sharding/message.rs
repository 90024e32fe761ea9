//! Messages between shard regions and the shard coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::pause::Pause;
use crate::Health;

/// Which shards a node may be given.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Intake {
    /// Its share.
    #[default]
    Open,
    /// None from a node that could keep them, unless that is on probation too. Its program may
    /// still fail to start, and its shards would then be unavailable for a whole lease.
    Probation,
    /// None, because it has begun to stop. This is final.
    Closed,
}

impl Intake {
    fn is_open(&self) -> bool {
        *self == Self::Open
    }
}

/// A lease renewal request, which a region sends repeatedly to the coordinator. It also reports the
/// actor types that the node hosts and the shards that it has released.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseRenewal {
    /// The sender's [`shard_count`](super::ShardingConfig::shard_count), which must match on all
    /// nodes.
    pub shard_count: u32,
    /// The sender's [`lease_duration`](super::ShardingConfig::lease_duration), which is the longest
    /// that it is granted.
    pub lease_duration: Duration,
    /// The sender's health.
    pub health: Health,
    /// The sender's capacity relative to other nodes. Zero if it only routes messages or is about
    /// to leave.
    pub weight: u32,
    /// The version of the [`ShardMap`](super::ShardMap) that the sender has.
    pub version: u64,
    /// The actor types that the sender hosts. It gets shards of these types only.
    pub actor_types: BTreeSet<String>,
    /// The shards that the sender has given up, by actor type, each with the epoch in which it
    /// owned the shard. Every renewal repeats an entry until the sender sees a higher epoch, so a
    /// release survives lost messages and a change of coordinator.
    pub released: BTreeMap<String, BTreeMap<u32, u64>>,
    /// The [`digest`](LeaseGrant::digest) of the latest grant that the sender accepted.
    pub seen_digest: u64,
    /// Which shards the sender may be given.
    #[serde(default, skip_serializing_if = "Intake::is_open")]
    pub intake: Intake,
}

impl LeaseRenewal {
    /// The maximum number of actor types that a node can host.
    pub const MAX_ACTOR_TYPES: usize = 1_024;
    /// The maximum length of an actor type's name, in bytes.
    pub const MAX_ACTOR_TYPE_LEN: usize = 256;

    /// Returns the sender's weight for `actor_type`, which is zero if it does not host the type.
    pub(super) fn weight_for(&self, actor_type: &str) -> u32 {
        if self.actor_types.contains(actor_type) {
            self.weight
        } else {
            0
        }
    }

    /// Returns whether the sender has given up its ownership of `shard` in `epoch`.
    pub(super) fn has_released(&self, actor_type: &str, shard: u32, epoch: u64) -> bool {
        self.released
            .get(actor_type)
            .is_some_and(|shards| shards.get(&shard) == Some(&epoch))
    }
}

/// The new owners of each actor type, each with its `(shard, epoch)` pairs.
pub(super) type OwnerChanges<N> = BTreeMap<String, Vec<(N, Vec<(u32, u64)>)>>;

/// The coordinator's reply to a [`LeaseRenewal`], which extends the region's lease.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseGrant<N> {
    /// The coordinator's lease duration. The lease lasts for the shorter of it and the region's.
    pub lease_duration: Duration,
    /// Whether any node that holds a lease is [healthy](Health::Healthy).
    pub has_healthy_node: bool,
    /// The current version of the shard map.
    pub version: u64,
    /// The changes since the region's version, by actor type: each new owner with its
    /// `(shard, epoch)` pairs.
    pub owners: OwnerChanges<N>,
    /// The shards that the recipient should release, by actor type. A later grant withdraws a move
    /// by leaving it out.
    pub moves: BTreeMap<String, BTreeSet<u32>>,
    /// The actor types in the shard map that no node with a positive weight hosts. Empty until
    /// the coordinator has heard from all owners whose leases may be valid.
    pub unhosted_types: BTreeSet<String>,
    /// A hash of `moves` and `unhosted_types`, or zero if both are empty. The region sends it back,
    /// so that the coordinator can tell whether the region has seen them.
    pub digest: u64,
    /// The nodes known to the coordinator whose leases may still be valid, each with whether it is
    /// impaired. Empty if `owners` is, to keep idle grants small.
    pub live_nodes: Vec<(N, bool)>,
    /// Whether work is paused.
    #[serde(default, skip_serializing_if = "Pause::is_default")]
    pub pause: Pause,
}

impl<N> Default for LeaseGrant<N> {
    fn default() -> Self {
        Self {
            lease_duration: Duration::MAX,
            has_healthy_node: true,
            version: 0,
            owners: BTreeMap::new(),
            moves: BTreeMap::new(),
            unhosted_types: BTreeSet::new(),
            digest: 0,
            live_nodes: Vec::new(),
            pause: Pause::default(),
        }
    }
}
