//! Runs an application on a simulated cluster (feature `testkit`).
//!
//! `greenroom::testkit` re-exports the stable items, and has an overview and an example. The guide
//! is `docs/cluster/simulation.md` in the repository.

mod bursts;
mod fault;
mod handler_events;
mod late;
mod late_attempts;
mod nodes;
mod progress;
mod restore;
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
