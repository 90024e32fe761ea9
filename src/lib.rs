//! Typed actors with supervision, resilience policies for any call, and clusters.
//!
//! An actor owns its state and handles one message at a time. Greenroom runs actors on tokio and
//! provides:
//!
//! - Supervision, with restart backoff and escalation.
//! - Bounded mailboxes, with backpressure or another overflow policy.
//! - At-most-once delivery, with errors that report whether a message is safe to retry.
//! - Dead letters, which account for every message that was neither handled nor returned to its
//!   sender.
//!
//! # Examples
//!
//! ```
//! use greenroom::prelude::*;
//!
//! #[derive(Default)]
//! struct Counter {
//!     count: u64,
//! }
//!
//! #[actor]
//! impl Counter {
//!     #[message]
//!     fn add(&mut self, n: u64) {
//!         self.count += n;
//!     }
//!
//!     #[message]
//!     fn count(&mut self) -> u64 {
//!         self.count
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let system = System::new("demo");
//!     let counter = system.spawn("counter", Counter::default).await?;
//!
//!     counter.add(3).await?; // A tell waits for mailbox capacity.
//!     assert_eq!(counter.count().await?, 3); // An ask waits for the reply.
//!
//!     system.shutdown().await?;
//!     Ok(())
//! }
//! ```
//!
//! # Getting started
//!
//! | Task | Items |
//! | --- | --- |
//! | Defining an actor | [`actor`](macro@actor), [`Actor`], [`Context`], [`Reply`] |
//! | Spawning and shutting down | [`System`], [`Spawn`], [`ShutdownPhase`] |
//! | Sending messages | [`ActorRef`], [`SendError`], [`AskError`], [`Outcome`] |
//! | Handling failures | [`Failure`], [`Strategy`](supervision::Strategy), [`Signal`] |
//! | Working with groups of actors | [`KeyedActors`], [`Pool`], [`Topic`], [`Group`] |
//! | Finding actors | [`Receptionist`], [`ServiceKey`] |
//! | Inspecting a running system | [`Snapshot`], [`DeadLetters`] |
//! | Timeouts, retries and circuit breakers for any call | [`Pipeline`](resilience::Pipeline) |
//! | Running on several nodes | `cluster::Cluster` (feature `cluster`) |
//! | State, messages and timers that survive a crash | `durable` (feature `cluster`) |
//!
//! The guides are in the directory `docs` of the repository. Start with
//! `docs/actors/first_actor.md`.
//!
//! # Feature flags
//!
//! Actors and [resilience policies](resilience) need no feature. Features only add items; they do
//! not change existing behavior. `docs/crate.md` in the repository describes each of them.
//!
//! - `remote`: references to actors on other nodes.
//! - `membership`: discovery of nodes, failure detection and broadcasts by gossip. Enables
//!   `remote`.
//! - `protocols`: Raft, locks, sharding, durable entities, sagas, two-phase commit and logical
//!   clocks. Enables `membership`.
//! - `cluster`: the `Cluster`, which starts the protocols from one configuration. Enables
//!   `protocols`.
//! - `cache`, `consistency`, `crdt`, `paxos`, `pbft`, `rate-limit`: the optional protocols of those
//!   names. Enable `cluster` too, which starts them.
//! - `cron`: cron schedules for the timers of durable entities.
//! - `postgres`, `etcd`: other stores for a cluster. Building `etcd` requires `protoc`.
//! - `dns`, `kubernetes`: discovery of nodes. `kubernetes` also adds elections on a Lease.
//! - `config`: pipelines that are defined in configuration files, with hot reload.
//! - `local-cache`, `chaos`: policies that cache results, and that inject faults and latency.
//! - `metrics`, `opentelemetry`: metrics, and traces that span nodes.
//! - `axum`: routes for inspection and health, the dashboard, and the cluster's admin API.
//! - `tower`, `http`, `reqwest`, `tonic`: integrations with those libraries.
//! - `sqlx`, `tokio-postgres`, `deadpool-postgres`: classification of errors, and retried
//!   transactions, for those PostgreSQL clients.
//! - `testkit`: virtual time, probes, fault injection and simulated clusters.
//! - `test-ca`: a certificate authority for tests and demonstrations with TLS.
//! - `unstable`: what authors of stores, protocols and tools need. Any release can change it.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// These modules list the stable API. `.ci/api` counts it, and writes it to `api.txt`.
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
#[cfg(feature = "membership")]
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
#[doc(hidden)] // For generated code.
pub use greenroom_actor::ThreadBound;
#[doc(inline)]
pub use greenroom_actor::{
    Accepts, Actor, ActorId, ActorInfo, ActorPath, ActorRef, ActorResult, ActorSink, ActorState,
    AdapterError, Ask, AskError, AsyncFactory, Autoscale, BlockingActor, BroadcastReport,
    ClassifyReply, ConfigError, Context, DEFAULT_TIMEOUT, DeadLetter, DeadLetterCounts,
    DeadLetterReason, DeadLetters, Factory, Failure, Group, GroupError, GroupEvent, GuardedAsk,
    GuardedCause, GuardedError, GuardedRef, GuardedTell, Key, KeyedActorError, KeyedActors,
    Listing, LookupError, LostWork, MailboxConfig, MakeMessage, Outcome, Overflow, Pool, PoolError,
    PublishReport, Receptionist, Reply, ReusableFactory, Routing, SendError, ServiceKey,
    ShutdownError, ShutdownPhase, Signal, SlowSubscriber, Snapshot, Spawn, SpawnError,
    SpawnKeyedActors, SpawnPool, StashFull, StopReason, StreamEvent, System, SystemBuilder, Target,
    Tell, Terminated, TimerError, TooManyTasks, Topic, TopicError, TrySendError, ValueFactory,
    actor, message, signal, started, stopped, stopping,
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
