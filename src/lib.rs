//! Typed actors with supervision, resilience policies for any call, and clusters.
//!
#![doc = include_str!("../docs/crate.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// These modules list the stable API by name. `.ci/api` counts it, and writes it to `api.txt`.
#[cfg(feature = "cache")]
pub mod cache;
#[cfg(feature = "protocols")]
pub mod clock;
#[cfg(feature = "cluster")]
pub mod cluster;
#[cfg(feature = "remote")]
pub mod codec;
#[cfg(feature = "consistency")]
pub mod consistency;
#[cfg(feature = "crdt")]
pub mod crdt;
#[cfg(feature = "protocols")]
pub mod durable;
#[cfg(feature = "protocols")]
pub mod lock;
#[cfg(feature = "protocols")]
pub mod membership;
pub mod panic;
#[cfg(feature = "paxos")]
pub mod paxos;
#[cfg(feature = "pbft")]
pub mod pbft;
#[cfg(feature = "postgres")]
pub mod postgres;
pub mod prelude;
#[cfg(feature = "rate-limit")]
pub mod rate_limit;
pub mod reexports;
#[cfg(feature = "remote")]
pub mod remote;
#[cfg(feature = "protocols")]
pub mod replicated_log;
pub mod resilience;
#[cfg(feature = "protocols")]
pub mod saga;
#[cfg(feature = "protocols")]
pub mod sharding;
pub mod supervision;
#[cfg(feature = "testkit")]
pub mod testkit;
pub mod trace;
#[cfg(feature = "protocols")]
pub mod two_phase;
#[cfg(feature = "unstable")]
pub mod unstable;

#[cfg(feature = "axum")]
#[doc(inline)]
pub use greenroom_actor::AdminToken;
#[doc(inline)]
pub use greenroom_actor::{
    Actor, ActorId, ActorInfo, ActorPath, ActorRef, ActorResult, ActorSink, ActorState,
    AdapterError, Ask, AskError, AsyncFactory, Autoscale, BroadcastReport, ClassifyReply,
    ConfigError, Context, DEFAULT_TIMEOUT, DeadLetter, DeadLetterCounts, DeadLetterReason,
    DeadLetters, Failure, GuardedAsk, GuardedCause, GuardedError, GuardedRef, GuardedTell, Key,
    KeyedActorError, KeyedActors, Listing, LookupError, MailboxConfig, MakeMessage, Outcome,
    Overflow, Pool, PoolError, PublishReport, Receptionist, Reply, Routing, SendError, ServiceKey,
    ShutdownError, ShutdownPhase, Signal, SlowSubscriber, Snapshot, Spawn, SpawnError,
    SpawnKeyedActors, SpawnPool, StashFull, StopReason, StreamEvent, System, SystemBuilder, Target,
    Tell, Terminated, TimerError, TooManyTasks, Topic, TopicError, TrySendError, ValueFactory,
    actor, guide, message, signal, started, stopped,
};
// The root of that crate also has a module of this name.
#[doc(inline)]
pub use greenroom_actor::prelude::supervision;
#[cfg(feature = "tower")]
#[doc(inline)]
pub use greenroom_actor::{ActorService, ServiceAsk};
#[cfg(feature = "protocols")]
#[doc(inline)]
pub use greenroom_protocols::{Epoch, FenceError, FenceGuard, Fenced, Health};

/// Runs the README's examples as doctests.
#[cfg(all(doctest, feature = "cluster"))]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;

/// Compiles the example of the metrics guide.
#[cfg(all(doctest, feature = "cluster", feature = "metrics"))]
#[doc = include_str!("../docs/metrics.md")]
struct MetricsDoctests;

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
