//! What the authors of stores, protocols and tools need. Any release can change it.
//!
//! Services need none of this. If you enable the feature `unstable`, require an exact version of
//! Greenroom, such as `=0.1.0`. The traits whose names end in `Ext` add methods to stable types.
//!
//! # Examples
//!
//! Import an `Ext` trait to call its methods. This one reads the counters of the gossip protocol
//! (feature `membership`):
//!
//! ```
//! # #[cfg(feature = "membership")] {
//! use greenroom::membership::{Membership, NotAMember};
//! use greenroom::unstable::membership::MembershipExt;
//!
//! async fn failed_probes(membership: &Membership) -> Result<u64, NotAMember> {
//!     membership.query(|gossip, _now| gossip.stats().failed_probes).await
//! }
//! # }
//! ```

#[cfg(all(feature = "axum", feature = "cluster"))]
#[doc(inline)]
pub use greenroom_cluster::admin;
#[cfg(feature = "protocols")]
#[doc(inline)]
pub use greenroom_durable::{backup, inspect};
#[cfg(feature = "protocols")]
#[doc(inline)]
pub use greenroom_protocols::journal;
#[doc(hidden)] // For the `greenroom` command and the tests.
pub use greenroom_resilience::unstable as resilience;
#[cfg(feature = "testkit")]
#[doc(inline)]
pub use greenroom_sim as sim;

/// The building blocks of a protocol of your own: write it as a sans-I/O [`Machine`], and run it as
/// an actor with a [`Driver`].
///
/// [`Machine`]: machine::Machine
/// [`Driver`]: machine::Driver
#[cfg(feature = "protocols")]
pub mod machine {
    #[doc(inline)]
    pub use greenroom_machine::{Machine, SeededRng, Timers};
    #[doc(inline)]
    pub use greenroom_protocols::{Driver, DriverMsg, Host, QueryFn};
}

/// A cache without a `Cluster`.
#[cfg(feature = "cache")]
pub mod cache {
    #[doc(inline)]
    pub use greenroom_protocols::cache::DistributedCacheExt;
}

/// The storage and the components of a `Cluster`.
#[cfg(feature = "cluster")]
pub mod cluster {
    #[doc(inline)]
    pub use greenroom_cluster::{ClusterBuilderExt, ClusterExt};
}

/// The encodings that stores and protocols use.
#[cfg(feature = "remote")]
pub mod codec {
    #[doc(inline)]
    pub use greenroom_actor::codec::{
        RawValue, canonical, decode_key, encode_key, encode_unverified, round_trip,
    };
}

/// A replicator without a `Cluster`.
#[cfg(feature = "crdt")]
pub mod crdt {
    #[doc(inline)]
    pub use greenroom_protocols::crdt::{ReplicatorExt, StartError, VoterSource};
}

/// The stores of entities, and the runtime that a `Cluster` hosts them in.
#[cfg(feature = "protocols")]
pub mod durable {
    #[doc(inline)]
    pub use greenroom_durable::{
        EntityInfo, EntityRuntime, ParkedMessage, TaskInfo, TimerInfo, store,
    };
}

/// The state of the gossip protocol.
#[cfg(feature = "membership")]
pub mod membership {
    #[doc(inline)]
    pub use greenroom_protocols::membership::{
        GossipStats, MembershipExt, SplitBrainDecision, SplitBrainStrategyExt,
    };
}

/// A Paxos register without a `Cluster`.
#[cfg(feature = "paxos")]
pub mod paxos {
    #[doc(inline)]
    pub use greenroom_protocols::paxos::{PaxosRegisterExt, StartError};
}

/// A PBFT replica without a `Cluster`.
#[cfg(feature = "pbft")]
pub mod pbft {
    #[doc(inline)]
    pub use greenroom_protocols::pbft::{PbftExt, StartError};
}

/// Connections for stores, and the assignment of shards to databases.
#[cfg(feature = "postgres")]
pub mod postgres {
    #[doc(inline)]
    pub use greenroom_durable::postgres::{Database, Databases, MoveStep, move_shards};
    #[doc(inline)]
    pub use greenroom_protocols::postgres::{PostgresPool, PostgresTransaction, ShardRange};
}

/// A global rate limiter without a `Cluster`.
#[cfg(feature = "rate-limit")]
pub mod rate_limit {
    #[doc(inline)]
    pub use greenroom_protocols::rate_limit::GlobalRateLimiterExt;
}

/// A node without a listener.
#[cfg(feature = "remote")]
pub mod remote {
    #[doc(inline)]
    pub use greenroom_actor::remote::{KeyDirectory, NodeBuilderExt, NodeKey};
}

/// Logs without a `Cluster`, their Raft state, and logs in an external store.
#[cfg(feature = "protocols")]
pub mod replicated_log {
    #[doc(inline)]
    pub use greenroom_protocols::replicated_log::{
        Configuration, ConfigurationError, LeaderElection, LeaderLease, LogElectionExt, LogProxy,
        MemberKind, RaftEvent, RaftHandle, RaftStatus, ReplicaId, ReplicatedLogBuilder,
        ReplicatedLogExt, SharedHeartbeats, StartError, external, has_replica, has_stored_replica,
    };
}

/// Sagas without a `Cluster`, and sagas of any type for tools.
#[cfg(feature = "protocols")]
pub mod saga {
    #[doc(inline)]
    pub use greenroom_durable::saga::{AnySagas, ChoreographyExt, SagasExt};
}

/// Sharding without a `Cluster`.
#[cfg(feature = "protocols")]
pub mod sharding {
    #[doc(inline)]
    pub use greenroom_protocols::sharding::{ShardMap, Sharding, ShardingBuilder};
}

/// The disks and faults of a simulated cluster, and the report of a schema check.
#[cfg(all(feature = "cluster", feature = "testkit"))]
pub mod testkit {
    #[doc(inline)]
    pub use greenroom_cluster::testkit::{SchemaExt, SimulatedClusterExt};
}

/// Coordinators and participants without a `Cluster`, and the log of their decisions.
#[cfg(feature = "protocols")]
pub mod two_phase {
    #[doc(inline)]
    pub use greenroom_protocols::two_phase::{
        CoordinatorExt, CoordinatorState, DecisionLog, DecisionLogCommand, ParticipantKeyExt,
        TransactionsInfo, enable_discovery, run_coordinator_failover,
    };
}
