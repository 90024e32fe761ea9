//! Sharded actors, and the leases of their shards.

mod chat_room;
mod errors;
mod failover;
mod lease_change;
mod leases;
mod routing;
