//! Virtual time, probes, fault injection and simulated clusters.
//!
//! | To test | Use |
//! | --- | --- |
//! | One handler, with its context and its reply | [`TestActor`], [`reply`] |
//! | Actors in one system | [`run`] |
//! | Nodes that use only remote actors (feature `remote`) | `run_cluster` |
//! | An application on a `Cluster` (feature `cluster`) | `Simulation` |
//! | That stored types and messages stay compatible (feature `cluster`) | `Schema` |
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom::testkit;
//!
//! let seed = 7;
//! testkit::run(seed, async |system| {
//!     // Time is virtual, so this returns at once.
//!     tokio::time::sleep(Duration::from_secs(3600)).await;
//! });
//! ```
//!
//! The guides are `docs/actors/testing.md` and `docs/cluster/simulation.md` in the repository.

#[doc(inline)]
pub use greenroom_actor::testkit::{
    DeadLetterProbe, Faults, Probe, TestActor, allow_panics, expect_panic, for_seeds, reply, run,
};
#[cfg(feature = "remote")]
#[doc(inline)]
pub use greenroom_actor::testkit::{Link, MemoryNetwork, TestCluster, run_cluster};
#[cfg(feature = "cluster")]
#[doc(inline)]
pub use greenroom_cluster::testkit::{
    ClusterFault, ExternalService, Schema, ServiceError, SimulatedCluster, Simulation,
};
#[cfg(feature = "protocols")]
#[doc(inline)]
pub use greenroom_durable::{MemoryInbox, MemoryTransaction};
