//! Support for multi-process examples: node processes and a network that can be partitioned.

mod cluster;
#[cfg(unix)]
mod job;
mod namespaces;
mod net;
mod node_spec;
mod relay;
mod requests;
mod signal;

pub use cluster::{NodeHandle, ProcessCluster};
#[cfg(unix)]
pub use job::{current_job, kill_self, run_job};
pub use net::Net;
pub use node_spec::NodeSpec;
pub use requests::serve_requests;
pub use signal::{pause_self, wait_for_shutdown_signal};
