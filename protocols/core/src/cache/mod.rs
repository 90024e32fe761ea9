//! A distributed read-through cache: placement, coalesced loads, replication and invalidation.
//!
//! [`CacheNode`] is the state machine of one node. The `cache` module of `greenroom-protocols`
//! runs it, and describes its guarantees.
//!
//! # Design
//!
//! Safety rests on one local rule: a node stores a value only under a *lease* that it granted
//! before the load began. An invalidation revokes the lease, and the value expires one TTL after
//! the grant. A delayed or duplicated message can therefore neither restore an invalidated value
//! nor extend a lifetime, and the clocks of different nodes are never compared. Leases are from
//! Nishtala et al., *Scaling Memcache at Facebook*, NSDI 2013.
//!
//! Invalidations go to every host, not only to the owners of the key. Placement then affects only
//! the hit rate, so nodes may disagree about it, and a change of ownership needs no handoff.

mod config;
mod invalidation;
mod message;
mod node;
mod placement;
mod store;

pub use config::DistributedCacheConfig;
pub use message::{Input, LoadError, Message, Output};
pub use node::{CacheNode, Stats};
pub use placement::Placement;
pub use store::{Entry, Store};

#[cfg(test)]
mod tests;
