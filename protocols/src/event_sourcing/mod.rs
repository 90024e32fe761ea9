//! State that outlives its actor: what has happened is kept, and the state is what came of it.
//!
#![doc = include_str!("../../docs/event_sourcing.md")]

#[cfg(feature = "testkit")]
mod conformance;
mod journaled;
mod local;
mod outbox;
#[cfg(feature = "postgres")]
mod postgres;
mod replicated;
mod store;
#[cfg(feature = "testkit")]
mod testkit;

#[cfg(feature = "testkit")]
pub use conformance::run_conformance_suite;
pub use journaled::{EventSourced, Journaled};
pub use local::LocalEventStore;
pub use outbox::{OutboxBatch, OutboxMessage, OutboxMessageId, OutboxRelay};
#[cfg(feature = "postgres")]
pub use postgres::PostgresEventStore;
pub use replicated::{AppendError, EventStoreCommand, EventStoreState, ReplicatedEventStore};
pub use store::{AppendRequest, EncodedRecord, EventError, EventStore, EventStream};
#[cfg(feature = "testkit")]
pub use testkit::EventSourcedTestKit;
