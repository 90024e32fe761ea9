//! Runs the nodes of an example as child processes, on a network that can be partitioned.
//!
//! An example starts its own executable once per node with [`ProcessCluster`]. Its `main` first
//! calls [`NodeSpec::from_env`] to find out whether it is such a child. A real service needs none
//! of this, because systemd or Kubernetes starts its nodes.

#![allow(
    missing_debug_implementations,
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::print_stdout,
    reason = "this crate is not published"
)]

mod cluster;
#[cfg(unix)]
mod job;
mod namespaces;
mod net;
mod node;
mod node_spec;
mod relay;
mod requests;
mod signal;

pub use cluster::{NodeHandle, ProcessCluster};
#[cfg(unix)]
pub use job::{current_job, kill_self, run_job};
pub use net::Net;
pub use node::start_node;
pub use node_spec::NodeSpec;
pub use requests::serve_requests;
pub use signal::{pause_self, wait_for_shutdown_signal};
