//! The `kv_*` scenarios: clients in this process use a key-value store of three server processes.

#[cfg(feature = "etcd")]
pub(in crate::systems) mod etcd;
pub(in crate::systems) mod greenroom;
pub(in crate::systems) mod workload;
