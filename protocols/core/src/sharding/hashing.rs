//! Hashing of keys to shards and of shards to nodes.

use std::hash::{Hash, Hasher};

use siphasher::sip::SipHasher13;

use super::rebalance::WeightedNode;

/// The algorithm that ranks the nodes for each shard. With either one, most shards keep their
/// preferred node when a node joins or leaves.
#[doc(alias = "ShardAllocationStrategy", alias = "PlacementStrategy")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum Hashing {
    /// Rendezvous hashing: a shard prefers the node with the highest hash score for it (Thaler and
    /// Ravishankar, *Using name-based mappings to increase hit rates*, 1998). Distributes evenly
    /// and needs no tuning.
    #[default]
    Rendezvous,
    /// Consistent hashing with this many virtual nodes per unit of weight: a shard prefers the
    /// nodes that follow it on the ring (Karger et al., *Consistent hashing and random trees*,
    /// 1997). With about 100 virtual nodes, loads differ by about 10%.
    Ring(u32),
}

/// Returns the shard of `key`, in `0..shard_count`. All nodes must use the same `shard_count`.
#[doc(alias = "extractShardId")]
#[must_use]
pub fn shard_of(key: &str, shard_count: u32) -> u32 {
    // Multiply and shift instead of taking the remainder, which would need a shard count without
    // small factors.
    ((u128::from(stable_hash(key)) * u128::from(shard_count)) >> 64) as u32
}

/// Returns a hash of `text` that is the same on all nodes and never changes.
#[must_use]
pub fn stable_hash(text: &str) -> u64 {
    // Stored data depends on these bytes, and `Hash for str` does not guarantee them.
    let mut hasher = SipHasher13::new();
    hasher.write(text.as_bytes());
    hasher.write_u8(0xff);
    hasher.finish()
}

pub(super) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = SipHasher13::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Hashing {
    /// Returns, for each shard, the indexes of `members` from most to least preferred.
    pub(crate) fn preference_lists<N: Hash>(
        self,
        shard_count: u32,
        members: &[WeightedNode<N>],
    ) -> Vec<Vec<usize>> {
        let by_score = |shard: u32| {
            let scores: Vec<_> = members
                .iter()
                .map(|member| rendezvous_score(shard, member))
                .collect();
            let mut order: Vec<usize> = (0..members.len()).collect();
            order.sort_by(|a, b| scores[*b].total_cmp(&scores[*a]));

            order
        };

        match self {
            Self::Rendezvous => (0..shard_count).map(by_score).collect(),
            Self::Ring(virtual_nodes) => {
                let ring = build_ring(virtual_nodes, members);
                (0..shard_count)
                    .map(|shard| ring_successors(shard, &ring, members.len()))
                    .collect()
            }
        }
    }
}

/// Returns the sorted tokens of all virtual nodes, each with its index in `members`.
fn build_ring<N: Hash>(virtual_nodes: u32, members: &[WeightedNode<N>]) -> Vec<(u64, usize)> {
    /// The maximum number of virtual nodes per member on the hash ring. More do not improve the
    /// balance.
    const MAX_VIRTUAL_NODES: u32 = 10_000;

    let mut ring = Vec::new();
    for (index, member) in members.iter().enumerate() {
        let virtual_nodes = virtual_nodes
            .saturating_mul(member.weight)
            .clamp(1, MAX_VIRTUAL_NODES);
        ring.extend(
            (0..virtual_nodes).map(|virtual_node| (hash(&(&member.node, virtual_node)), index)),
        );
    }

    ring.sort_unstable();
    ring
}

/// Returns the member indexes in the order in which they follow `shard` on the ring.
fn ring_successors(shard: u32, ring: &[(u64, usize)], node_count: usize) -> Vec<usize> {
    let shard_token = hash(&shard);
    let first = ring.partition_point(|(token, _)| *token < shard_token);
    let mut order = Vec::with_capacity(node_count);
    let mut seen = vec![false; node_count];
    for (_, index) in ring[first..].iter().chain(&ring[..first]) {
        if !seen[*index] {
            seen[*index] = true;
            order.push(*index);
            if order.len() == node_count {
                break;
            }
        }
    }

    order
}

/// Returns the weighted rendezvous score. A node has the highest score for a fraction of the shards
/// that is proportional to its weight.
fn rendezvous_score<N: Hash>(shard: u32, member: &WeightedNode<N>) -> f64 {
    // Uniform in the open interval (0, 1).
    let uniform = ((hash(&(shard, &member.node)) >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
    -f64::from(member.weight) / uniform.ln()
}
