//! The progress of projections in each shard, and which items they handle next. It does no I/O.
//!
//! This folder owns the projections that this node runs, and their cursors. Its state is a
//! [`ProjectionTable`](table::ProjectionTable).
//!
//! # Design
//!
//! A projection has a *cursor* in each shard, which the shard's owner advances and stores with its
//! other writes. So projections are spread and fenced like the entities, and the retention sees
//! them without coordination. In exactly-once mode the offset in the user's database decides, and
//! the cursor is a copy that is never ahead of it.
//!
//! A new or rebuilt projection of states first *scans* the stored entities of each shard. Its
//! cursor keeps the feed meanwhile, which has all changes that the scan may miss.
//!
//! A restore takes the cursors back, but not a read model outside the cluster. That may have rows
//! of entities which the backup lacks, and which no item will ever correct. So a cursor records its
//! cluster ID, and is paused under a new one until an operator has decided.

pub(crate) mod progress;
mod recent;
pub(crate) mod rounds;
pub(crate) mod states;
pub(crate) mod table;
