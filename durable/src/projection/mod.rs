//! Projections: handlers that follow the feed of an entity type.
//!
//! This folder has their public API, and the [`Projector`](projector::Projector) that runs their
//! handlers. Their progress is in the engine, as [`cursor`](crate::cursor) describes.

mod control;
mod definition;
mod feed_reader;
mod outbox;
#[cfg(feature = "postgres")]
mod postgres;
mod projector;
#[cfg(feature = "postgres")]
mod revisions;
mod state_reader;

pub use control::{ProjectionAction, ProjectionRef, ProjectionStatus};
pub use definition::{Change, FeedItem, Projection};
pub use outbox::Outbox;
#[cfg(feature = "postgres")]
pub use postgres::ProjectionTransaction;
