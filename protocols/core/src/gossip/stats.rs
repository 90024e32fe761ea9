//! [`Counts`]: how often what has happened at a node.

/// How often what has happened at a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Stats {
    /// Members that were asked whether they are there.
    pub probes: u64,
    /// Those that did not answer, to nobody.
    pub failed_probes: u64,
    /// Suspicions against this node that it contradicted.
    pub refutations: u64,
    /// Messages that were not taken: of another cluster or version, or without a place for more.
    pub refused_messages: u64,
    /// Broadcasts that were told to fewer than they should have been, as there were too many.
    pub broadcast_overflows: u64,
}
