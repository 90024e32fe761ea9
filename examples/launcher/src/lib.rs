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

mod child;
mod parent;

#[cfg(unix)]
pub use child::kill_self;
pub use child::{
    NodeSpec, current_job, pause_self, serve_requests, set_process_paused, start_node,
};
pub use parent::{NodeHandle, ProcessCluster, run_job};
