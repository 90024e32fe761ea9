//! Projections: handlers that follow the feed of an entity type.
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

mod control;
mod cursor;
mod definition;
mod outbox;
#[cfg(feature = "postgres")]
mod postgres;
mod recent;
mod runner;
pub(super) mod table;

pub use control::{ProjectionAction, ProjectionRef, ProjectionStatus};
pub use definition::{Change, FeedItem, Projection};
pub use outbox::Outbox;
#[cfg(feature = "postgres")]
pub use postgres::ProjectionTransaction;
