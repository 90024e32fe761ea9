//! The shards that this node owns: their commits, their writes and their feeds. It does no I/O.
//!
//! This folder owns what is in memory about each shard, above all the commits that are not durable
//! yet. Its state is a [`ShardTable`](table::ShardTable).

pub(crate) mod commit;
pub(crate) mod context;
pub(crate) mod feed;
pub(crate) mod held_erasure;
pub(crate) mod load;
pub(crate) mod queue;
pub(crate) mod settings;
pub(crate) mod state;
pub(crate) mod table;
pub(crate) mod tail;
mod trims;

#[cfg(test)]
mod tests;
