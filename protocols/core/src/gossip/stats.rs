//! Gossip protocol counters.

/// Cumulative gossip counters of one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct GossipStats {
    /// The number of probes started.
    pub probes: u64,
    /// The number of probes that got neither a direct nor an indirect ack.
    pub failed_probes: u64,
    /// The number of suspicions of this node that it refuted.
    pub refutations: u64,
    /// The number of messages refused because they were malformed, the cluster name or protocol
    /// version differed, or the cluster was full.
    pub refused_messages: u64,
    /// The number of broadcasts that some member had not acknowledged when this node left.
    pub abandoned_broadcasts: u64,
}
