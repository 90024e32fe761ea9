//! The shards that this node owns: their claims, their writes and reads, and their feeds.
//!
//! This folder owns what is in memory about each shard, above all the commits that are not durable
//! yet, and the tasks that call the store. Its state is a [`ShardTable`](table::ShardTable).

pub(super) mod claims;
pub(super) mod commit;
pub(super) mod feed;
pub(super) mod queue;
pub(super) mod reads;
mod scans;
pub(super) mod state;
pub(super) mod table;
pub(super) mod tail;
pub(super) mod writer;
pub(super) mod writes;

#[cfg(test)]
mod tests;
