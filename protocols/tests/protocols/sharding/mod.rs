//! Cluster sharding on nodes that have failed. The other tests of sharding use `Cluster`.

mod coordinator_start;
mod idle;
mod storage_failure;
