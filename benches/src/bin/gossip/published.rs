//! What others have published of memberlist, by HashiCorp.

/// Rounds until this part of a cluster has heard something, by the formula behind the page on
/// Serf's convergence, for three nodes told in each round and no loss:
/// <https://www.serf.io/docs/internals/simulator.html>
pub(crate) fn memberlist_rounds(nodes: u32, fraction: f64) -> f64 {
    (f64::from(nodes + 1) * fraction / (1.0 - fraction)).ln() / 1.5
}

/// What that page takes for all.
pub(crate) const FULL_CONVERGENCE: f64 = 0.9999;
