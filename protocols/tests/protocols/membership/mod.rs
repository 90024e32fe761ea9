//! Cluster membership through its public API, with real nodes on one thread and injected faults.

mod broadcast_and_leave;
mod broadcast_delivery;
mod failure_detection;
mod idle_load;
mod random_faults;
mod split_brain;
mod support;
