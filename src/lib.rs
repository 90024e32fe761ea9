//! Typed actors with supervision, resilience policies for any call, and clusters.
//!
#![doc = include_str!("../docs/crate.md")]
#![forbid(unsafe_code)]

#[doc(inline)]
pub use greenroom_actor::*;
#[cfg(feature = "cluster")]
#[doc(inline)]
pub use greenroom_cluster as cluster;
#[cfg(feature = "cache")]
#[doc(inline)]
pub use greenroom_protocols::cache;
#[cfg(feature = "consistency")]
#[doc(inline)]
pub use greenroom_protocols::consistency;
#[cfg(feature = "crdt")]
#[doc(inline)]
pub use greenroom_protocols::crdt;
#[cfg(feature = "paxos")]
#[doc(inline)]
pub use greenroom_protocols::paxos;
#[cfg(feature = "pbft")]
#[doc(inline)]
pub use greenroom_protocols::pbft;
#[cfg(feature = "postgres")]
#[doc(inline)]
pub use greenroom_protocols::postgres;
#[cfg(feature = "rate-limit")]
#[doc(inline)]
pub use greenroom_protocols::rate_limit;
#[cfg(feature = "protocols")]
#[doc(inline)]
pub use greenroom_protocols::{
    Epoch, FenceError, FenceGuard, Fenced, Health, backup, durable, inspect, journal, lock,
    membership, replicated_log, saga, sharding, two_phase,
};
#[doc(inline)]
pub use greenroom_resilience as resilience;
#[cfg(feature = "testkit")]
#[doc(inline)]
pub use greenroom_sim as sim;

/// Test utilities (feature `testkit`): virtual time, probes, fault injection and simulated
/// clusters.
///
/// | To test | Use |
/// | --- | --- |
/// | Actors in one system | [`run`](testkit::run); see the [guide](guide::testing) |
/// | Nodes that use only remote actors (feature `remote`) | `run_cluster` |
/// | An application on a `Cluster` (feature `cluster`) | `Simulation` |
/// | That stored types and messages stay compatible (feature `cluster`) | `Schema` |
#[cfg(feature = "testkit")]
pub mod testkit {
    #[doc(inline)]
    pub use greenroom_actor::testkit::*;
    #[cfg(feature = "cluster")]
    #[doc(inline)]
    pub use greenroom_cluster::testkit::*;
}

/// The building blocks of a protocol of your own: write it as a sans-I/O [`Machine`], and run it as
/// an actor with a [`Driver`].
///
/// [`Machine`]: machine::Machine
/// [`Driver`]: machine::Driver
#[cfg(feature = "protocols")]
pub mod machine {
    #[doc(inline)]
    pub use greenroom_machine::*;
    #[doc(inline)]
    pub use greenroom_protocols::{Driver, DriverMsg, Host, QueryFn};
    #[doc(inline)]
    pub use greenroom_protocols_core::{
        Causality, ClockSkewError, HybridClock, HybridTime, LamportClock, VectorClock,
    };
}

/// The most commonly used items of the enabled features. Import them with
/// `use greenroom::prelude::*;`.
pub mod prelude {
    #[doc(no_inline)]
    pub use greenroom_actor::prelude::*;

    #[cfg(feature = "cluster")]
    #[doc(no_inline)]
    pub use crate::cluster::Cluster;
    #[cfg(feature = "protocols")]
    #[doc(no_inline)]
    pub use crate::durable::{DurableEntities, EntityContext, entity};
    #[cfg(feature = "protocols")]
    #[doc(no_inline)]
    pub use crate::replicated_log::StateMachine;
    #[doc(no_inline)]
    pub use crate::resilience::Pipeline;
}

/// Runs the README's examples as doctests.
#[cfg(all(doctest, feature = "cluster"))]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;

/// Compiles the examples of the operations guide.
#[cfg(all(doctest, feature = "cluster", feature = "metrics"))]
#[doc = include_str!("../docs/operations.md")]
struct OperationsDoctests;

/// Compiles the examples of the guide to releases.
#[cfg(all(doctest, feature = "cluster", feature = "testkit"))]
#[doc = include_str!("../docs/releases.md")]
struct ReleasesDoctests;

/// Compiles the example of the security guide.
#[cfg(all(doctest, feature = "remote"))]
#[doc = include_str!("../docs/security.md")]
struct SecurityDoctests;

/// Runs the examples of the `#[actor]` attribute, whose crate cannot depend on this one.
#[cfg(doctest)]
#[doc = include_str!("../actor/macros/docs/macro.md")]
struct MacroDoctests;
