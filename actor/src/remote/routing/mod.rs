//! Delivers messages to sharded actors. The `sharding` module of `greenroom` supplies the routes.
//!
//! # Design
//!
//! All state is per shard. A reference to an actor is only its key, and a node holds one remote
//! reference for each shard that it sends to, so the number of keys has no limit. A message goes
//! straight into the actor's mailbox or the connection. It is buffered only if it cannot, and then
//! a task of the shard (`pump`) delivers it later.
//!
//! A shard moves without the senders' help. Its owner stops the actors (`handoff`), and forwards
//! what they have not handled, and whatever else arrives, to the next owner. A sender that learns
//! of the move first sends a marker along the old path, so that its later messages do not overtake
//! the forwarded ones. The actors of some types take their `state` along.

mod any_message;
mod handoff;
mod host;
mod mover;
mod pump;
mod routed_ref;
mod router;
mod shard;
mod state;

pub use router::{
    RouterConfig, RouterStats, ShardOwner, ShardRoute, ShardRouter, route_keyed_actors,
};
