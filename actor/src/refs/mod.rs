//! References: the one type through which an actor is told, asked, watched and ended.

mod actor_ref;
mod adapter;
mod ask;
mod blocking;
pub(crate) mod current;
mod deliver;
mod error;
mod guarded;
mod permit;
mod reply;
pub(crate) mod reply_slot;
#[cfg(feature = "tower")]
mod service;
mod sink;
mod target;
mod tell;

pub use actor_ref::ActorRef;
pub(crate) use actor_ref::terminated;
pub(crate) use adapter::Adapter;
pub use ask::Ask;
pub(crate) use deliver::{
    AnyActor, DeadRef, Deliver, Forwarder, Route, Router, Undelivered, Watcher, WatcherId,
};
pub use error::{AskError, SendError, TrySendError};
pub use guarded::{
    ClassifyReply, GuardedAsk, GuardedCause, GuardedError, GuardedRef, GuardedTell, MakeMessage,
};
pub(crate) use permit::Permit;
pub use reply::Reply;
#[cfg(feature = "tower")]
pub use service::{ActorService, ServiceAsk};
pub use sink::ActorSink;
pub use target::Target;
pub use tell::Tell;

use std::time::Duration;

/// How long a tell waits for room and an ask for its answer, unless told otherwise: longer than any
/// healthy pause, short enough that a stuck peer is noticed before people are.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
