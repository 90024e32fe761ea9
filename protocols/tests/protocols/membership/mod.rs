//! Cluster membership through its public API, with real nodes on one thread and injected faults.

mod broadcast_and_leave;
mod failure_detection;
mod random_faults;
mod split_brain;
mod support;
