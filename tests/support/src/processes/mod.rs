//! Support for multi-process examples: node processes and a network that can be partitioned.

mod cluster;
mod crashing_storage;
mod job;
mod namespaces;
mod net;
mod node_spec;
mod relay;
mod replica;
mod requests;
mod signal;

pub use cluster::{NodeHandle, ProcessCluster};
pub use crashing_storage::{CrashingStorage, describe_crash_point};
pub use job::{JobOutput, current_job, run_job};
pub use net::Net;
pub use node_spec::NodeSpec;
pub use replica::{RunningNode, start_replica};
pub use requests::serve_requests;
pub use signal::{pause_self, wait_for_shutdown_signal};
