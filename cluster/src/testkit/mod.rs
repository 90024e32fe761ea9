//! Runs an application on a simulated cluster (feature `testkit`).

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
pub use schema::{Schema, SchemaExt};
pub use service::{ExternalService, ServiceError};
pub use simulated_cluster::{SimulatedCluster, SimulatedClusterExt};
pub use simulation::Simulation;

/// The guide to this module.
///
#[doc = include_str!("../../../docs/cluster/simulation.md")]
pub mod guide {}
