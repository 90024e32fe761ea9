//! Virtual time, probes, fault injection and simulated clusters.
//!
//! | To test | Use |
//! | --- | --- |
//! | Actors in one system | [`run`]; see the [guide](crate::guide::testing) |
//! | Nodes that use only remote actors (feature `remote`) | `run_cluster` |
//! | An application on a `Cluster` (feature `cluster`) | `Simulation`; see `guide` |
//! | That stored types and messages stay compatible (feature `cluster`) | `Schema` |

#[doc(inline)]
pub use greenroom_actor::testkit::{DeadLetterProbe, Faults, Probe, for_seeds, run};
#[cfg(feature = "remote")]
#[doc(inline)]
pub use greenroom_actor::testkit::{Link, MemoryNetwork, TestCluster, run_cluster};
#[cfg(feature = "cluster")]
#[doc(inline)]
pub use greenroom_cluster::testkit::{
    ClusterFault, ExternalService, Schema, ServiceError, SimulatedCluster, Simulation, guide,
};
