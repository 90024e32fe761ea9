//! Typed actors with supervision, bounded mailboxes and location-transparent references.
//!
//! Depend on the `greenroom` crate instead of this one. It re-exports these items at its root, and
//! the code that [`actor`](macro@actor) generates refers to it.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod behavior;
#[cfg(feature = "remote")]
pub mod codec;
mod config_error;
mod dead_letters;
mod discovery;
mod environment;
mod erased_key;
mod failure;
mod fibonacci_hash;
mod id;
mod inspect;
mod keyed;
mod lost_work;
mod mailbox;
#[doc(hidden)]
pub mod poll_gate;
mod pool;
mod process;
pub mod reexports;
mod refs;
#[cfg(feature = "remote")]
pub mod remote;
mod runtime;
mod service_registry;
mod shutdown_hooks;
mod signal;
pub mod supervision;
mod sync;
mod system;
#[cfg(feature = "testkit")]
pub mod testkit;
mod time;
pub mod trace;
mod tree;
mod watch_channel;
mod watchdog;

#[doc(hidden)] // For generated code.
pub use behavior::ThreadBound;
pub use behavior::{
    Actor, AdapterError, BlockingActor, Context, StashFull, StreamEvent, TimerError, TooManyTasks,
};
pub use config_error::ConfigError;
pub use dead_letters::{DeadLetter, DeadLetterCounts, DeadLetterReason, DeadLetters};
#[doc(hidden)]
pub use discovery::ListingReader;
pub use discovery::{
    Group, GroupError, GroupEvent, Listing, LookupError, PublishReport, Receptionist, ServiceKey,
    SlowSubscriber, Topic, TopicError,
};
pub use erased_key::Key;
pub use failure::{ActorResult, Failure, panic};
#[doc(inline)]
pub use greenroom_macros::{actor, message, signal, started, stopped, stopping, supervision};
pub use greenroom_resilience::Outcome;
pub use id::{ActorId, ActorPath};
#[cfg(feature = "axum")]
pub use inspect::AdminToken;
pub use inspect::{ActorInfo, Snapshot};
pub use keyed::{KeyedActorError, KeyedActors, SpawnKeyedActors};
pub use lost_work::LostWork;
pub use mailbox::{MailboxConfig, Overflow};
pub use pool::{Autoscale, BroadcastReport, Pool, PoolError, Routing, SpawnPool};
pub use refs::{
    Accepts, ActorRef, ActorSink, Ask, AskError, ClassifyReply, DEFAULT_TIMEOUT, GuardedAsk,
    GuardedCause, GuardedError, GuardedRef, GuardedTell, MakeMessage, Reply, SendError, Target,
    Tell, TrySendError,
};
#[cfg(feature = "tower")]
pub use refs::{ActorService, ServiceAsk};
pub use runtime::{AsyncFactory, Factory, ReusableFactory, Spawn, SpawnError, ValueFactory};
pub use shutdown_hooks::{ShutdownError, ShutdownPhase};
pub use signal::{Signal, StopReason, Terminated};
pub use system::{System, SystemBuilder};
pub use tree::ActorState;

/// The most commonly used items of this crate, which `greenroom::prelude` extends.
pub mod prelude {
    pub use crate::{
        Actor, ActorRef, ActorResult, AskError, Context, Failure, Overflow, Pool, Reply, Routing,
        SendError, Signal, SpawnError, StopReason, StreamEvent, System, Target, Terminated,
        TrySendError,
    };
    pub use greenroom_macros::{actor, message, signal, started, stopped, stopping, supervision};
}
