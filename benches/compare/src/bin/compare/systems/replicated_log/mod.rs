//! Replicated-log benchmarks: three nodes, each of which applies every command.

pub(super) mod disk;
#[cfg(feature = "log-nodes")]
pub(super) mod failover;
pub(super) mod greenroom;
pub(super) mod journals;
#[cfg(feature = "log-nodes")]
pub(super) mod kv;
#[cfg(feature = "log-nodes")]
pub(super) mod multi_process;
pub(super) mod openraft;
#[cfg(feature = "log-nodes")]
mod replica_process;

const NODE_NAMES: [&str; 3] = ["ann", "bea", "cal"];
