//! Several nodes in one thread, in virtual time, with everything between them that can go wrong.

mod links;
mod random_faults;
mod test_cluster;

pub use test_cluster::{TestCluster, run_cluster};
