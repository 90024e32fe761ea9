//! Cluster sharding: entity placement, shard handoff and recovery from node failures.

pub(crate) mod bank;
mod errors;
mod handoff;
mod random_faults;
mod storage_failure;
