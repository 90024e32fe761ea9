//! Converts the records of an entity type to another number of shards, as a stream.
//!
//! # Design
//!
//! Most records belong to one entity or one bucket of sagas, and move with it unchanged.
//! Messages, timers and tasks keep their IDs, on which dedup records and idempotency keys depend.
//! Those are distinct across shards, and the new heads make all later ones greater.
//!
//! The feeds and the cursors belong to a shard, and are built anew. See
//! [`provenance`](crate::store::provenance) for how each projection continues in them.
//!
//! Memory holds the tails, heads and cursors of one type, and a little for each failing message and
//! undelivered start of a saga in one shard. A node that hosts the type keeps all of that too.

mod feeds;
mod resharder;

pub(crate) use resharder::Resharder;
