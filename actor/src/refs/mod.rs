//! Actor references and their operations: tell, ask, watch and stop.

mod actor_ref;
mod adapter;
mod ask;
mod ask_cycles;
mod blocking;
mod call_target;
pub(crate) mod current_actor;
mod delivery_traits;
mod error;
mod internal_ref;
mod narrow;
mod permit;
mod reply;
pub(crate) mod reply_slot;
mod resilience;
#[cfg(feature = "tower")]
mod service;
mod sink;
mod start_claims;
#[cfg(any(feature = "axum", feature = "tonic"))]
mod status;
mod tell;
mod wait;

pub use actor_ref::ActorRef;
pub(crate) use actor_ref::terminated;
pub(crate) use adapter::Adapter;
pub use ask::Ask;
pub use call_target::Target;
#[cfg(feature = "remote")]
pub(crate) use delivery_traits::StateLostFn;
#[cfg(feature = "remote")]
pub(crate) use delivery_traits::map_envelope;
pub(crate) use delivery_traits::{
    AnyActor, Branch, DeadRef, Deliver, Forwarder, Route, Router, Undelivered, Watcher, WatcherId,
};
pub use error::{AskError, SendError, TrySendError};
pub(crate) use internal_ref::InternalRef;
pub use narrow::Accepts;
pub(crate) use permit::Permit;
pub use reply::Reply;
pub use resilience::{
    ClassifyReply, GuardedAsk, GuardedCause, GuardedError, GuardedRef, GuardedTell, MakeMessage,
};
#[cfg(feature = "tower")]
pub use service::{ActorService, ServiceAsk};
pub use sink::ActorSink;
pub(crate) use start_claims::{ClaimScope, Claimable, StartClaims, Ticket};
pub use tell::Tell;
pub(crate) use wait::WaitTarget;

pub use crate::environment::DEFAULT_TIMEOUT;
