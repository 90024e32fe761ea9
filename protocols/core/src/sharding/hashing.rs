//! [`Hashing`]: which nodes a shard would like best.

use std::hash::{Hash, Hasher};

use siphasher::sip::SipHasher13;

use super::rebalance::{Assignment, WeightedNode};

/// How shards choose among nodes. With either, most of them choose alike after a node has come or
/// gone.
#[doc(alias = "ShardAllocationStrategy", alias = "PlacementStrategy")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Hashing {
    /// A shard likes the node best that draws the highest number for it (Thaler and Ravishankar,
    /// *Using name-based mappings to increase hit rates*, 1998). Even, and needs no more than that.
    #[default]
    Rendezvous,
    /// Nodes have so many places on a ring for each unit of weight, and a shard likes those best
    /// that come next after its own (Karger and others, *Consistent hashing and random trees*,
    /// 1997). With a hundred places or so, loads differ by a tenth.
    Ring(u32),
}

/// The shard of a key, among so many. All nodes have to have as many.
#[doc(alias = "extractShardId")]
pub fn shard_of(key: &(impl Hash + ?Sized), shard_count: u32) -> u32 {
    // Not the remainder, which would need a number of shards without small factors.
    ((u128::from(hash(&key)) * u128::from(shard_count)) >> 64) as u32
}

/// A number of a text, which is the same at all nodes and for all time.
#[must_use]
pub fn stable_hash(text: &str) -> u64 {
    hash(&text)
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = SipHasher13::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Hashing {
    /// For each shard the places of these nodes, from the one on that it likes best.
    pub(super) fn preference_lists<N: Hash>(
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

/// Gives each of so many shards the node that it likes best by
/// [rendezvous hashing](Hashing::Rendezvous), whoever had it before. So all who know the same
/// members give alike, without a word to each other, and only shards of nodes that come or go move.
/// What a node has differs from its share by luck. Nothing, if no node has any weight.
///
/// ```
/// use greenroom_protocols_core::sharding::{WeightedNode, rendezvous_assignment};
///
/// let member = |node| WeightedNode { node, weight: 1 };
/// let two = rendezvous_assignment(&[member("ann"), member("bea")], 1_000);
/// let three = rendezvous_assignment(&[member("cal"), member("bea"), member("ann")], 1_000);
/// assert!(three.iter().zip(&two).all(|(now, before)| now == before || *now == "cal"));
/// ```
#[must_use]
pub fn rendezvous_assignment<N: Hash + Clone>(
    members: &[WeightedNode<N>],
    shard_count: u32,
) -> Assignment<N> {
    let owner = |shard| {
        let eligible = members.iter().filter(|member| member.weight > 0);
        let best = eligible
            .max_by(|a, b| rendezvous_score(shard, a).total_cmp(&rendezvous_score(shard, b)));
        best.map(|member| member.node.clone())
    };
    (0..shard_count).filter_map(owner).collect()
}

/// All places on the ring, each with its node.
fn build_ring<N: Hash>(virtual_nodes: u32, members: &[WeightedNode<N>]) -> Vec<(u64, usize)> {
    /// More make it no more even.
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

/// The nodes whose places come after that of a shard, in their order.
fn ring_successors(shard: u32, ring: &[(u64, usize)], node_count: usize) -> Vec<usize> {
    let shard_token = hash(&shard);
    let first = ring.partition_point(|(token, _)| *token < shard_token);
    let (mut order, mut seen) = (Vec::with_capacity(node_count), vec![false; node_count]);
    for (_, index) in ring[first..].iter().chain(&ring[..first]) {
        if !std::mem::replace(&mut seen[*index], true) {
            order.push(*index);
            if order.len() == node_count {
                break;
            }
        }
    }
    order
}

/// A number that is the highest of all for a share of all shards that is the node's weight.
fn rendezvous_score<N: Hash>(shard: u32, member: &WeightedNode<N>) -> f64 {
    // Between 0 and 1, and neither of them.
    let uniform = ((hash(&(shard, &member.node)) >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
    -f64::from(member.weight) / uniform.ln()
}
