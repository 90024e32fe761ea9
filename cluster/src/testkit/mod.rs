//! Runs an application on a simulated cluster (feature `testkit`).
//!
#![doc = include_str!("../../docs/simulation.md")]

mod fault;
mod handler_events;
mod late;
mod late_attempts;
mod nodes;
mod progress;
mod schema;
mod service;
mod simulated_cluster;
mod simulation;
mod trace;

pub use fault::ClusterFault;
pub use schema::Schema;
pub use service::{ExternalService, ServiceError};
pub use simulated_cluster::SimulatedCluster;
pub use simulation::Simulation;
