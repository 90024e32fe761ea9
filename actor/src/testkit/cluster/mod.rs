//! A simulated multi-node cluster on one thread, with virtual time and fault injection.

mod links;
mod random_faults;
mod test_cluster;

pub use test_cluster::{TestCluster, run_cluster};
