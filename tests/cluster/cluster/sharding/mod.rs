//! Sharded actors, and the leases of their shards.

#[cfg(feature = "long")]
mod chat_room;
#[cfg(feature = "long")]
mod errors;
#[cfg(feature = "long")]
mod failover;
#[cfg(feature = "long")]
mod forwarded;
#[cfg(feature = "long")]
mod lease_change;
#[cfg(feature = "long")]
mod leases;
mod routing;
