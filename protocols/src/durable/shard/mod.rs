//! The shards that this node owns: their commits, their writes and their feeds. It does no I/O.
//!
//! This folder owns what is in memory about each shard, above all the commits that are not durable
//! yet. Its state is a [`ShardTable`](table::ShardTable).

pub(super) mod commit;
pub(super) mod context;
pub(super) mod feed;
pub(super) mod load;
pub(super) mod queue;
pub(super) mod settings;
pub(super) mod state;
pub(super) mod table;
pub(super) mod tail;
mod trims;

#[cfg(test)]
mod tests;
