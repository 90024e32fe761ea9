//! State that outlives its actor: what has happened is kept, and the state is what came of it.
//!
#![doc = include_str!("../../docs/events.md")]

#[cfg(feature = "postgres")]
mod clerk;
mod conformance;
mod journaled;
mod local;
mod outbox;
mod post;
#[cfg(feature = "postgres")]
mod postgres;
mod replicated;
#[cfg(feature = "postgres")]
mod sql;
mod store;
mod testkit;

pub use conformance::run_conformance_suite;
pub use journaled::{EventSourced, Journaled};
pub use local::LocalEventStore;
pub use outbox::{OutboxBatch, OutboxMessage, OutboxMessageId};
pub use post::OutboxRelay;
#[cfg(feature = "postgres")]
pub use postgres::PostgresEventStore;
pub use replicated::{AppendError, EventStoreCommand, EventStoreState, ReplicatedEventStore};
pub use store::{AppendRequest, EncodedRecord, EventError, EventStore, EventStream};
pub use testkit::EventSourcedTestKit;
