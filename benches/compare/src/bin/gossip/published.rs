//! HashiCorp's published convergence model for memberlist.

/// Returns the gossip rounds until a broadcast reaches `fraction` of `nodes`, with a fanout of 3
/// and no packet loss. Uses the formula of Serf's convergence simulator:
/// <https://www.serf.io/docs/internals/simulator.html>
pub(crate) fn memberlist_rounds(nodes: u32, fraction: f64) -> f64 {
    (f64::from(nodes + 1) * fraction / (1.0 - fraction)).ln() / 1.5
}

/// The fraction of nodes that Serf's simulator treats as full convergence.
pub(crate) const FULL_CONVERGENCE: f64 = 0.9999;
