//! Durable entities: state, messages and timers that change in one atomic commit per command.
//!
#![doc = include_str!("../../docs/durable.md")]

mod activation;
mod actor;
mod client;
mod config;
mod context;
mod delivery;
mod dispatcher;
mod entity;
mod feed;
mod followers;
mod handler_log;
mod history;
mod host;
mod inbox;
mod instance;
mod interception;
mod opener;
mod parked;
mod partitions;
mod polls;
mod projection;
mod reader;
mod records;
mod runtime;
pub(crate) mod sagas;
mod schedule;
mod session;
mod shard;
mod statistics;
pub mod store;
mod subscription;
#[cfg(feature = "testkit")]
mod testkit;
mod timers;
mod wire;
mod writer;

pub use client::{Call, CommandError, DurableEntities, EntityRef};
pub use config::DurableConfig;
pub use context::{EntityContext, Outgoing};
pub use entity::{CommandTarget, DurableEntity, NoEvents};
#[doc(hidden)]
pub use entity::{DetectRejection, Output, Probe};
#[doc(inline)]
pub use greenroom_macros::entity;
pub use history::RecordedEvent;
#[doc(hidden)]
pub use interception::InterceptedAttempt;
pub use parked::ParkedMessage;
#[cfg(feature = "postgres")]
pub use projection::ProjectionTransaction;
pub use projection::{
    Change, FeedItem, Outbox, Projection, ProjectionAction, ProjectionRef, ProjectionStatus,
};
pub use runtime::EntityRuntime;
pub use schedule::{InvalidSchedule, Schedule, Tick};
pub use subscription::{Subscription, Update};

// What sagas build on.
pub(crate) use client::{MigrateReply, StepCall, migrate_reply};
pub(crate) use handler_log::TARGET;
pub(crate) use host::{HostedType, not_owned};
pub(crate) use records::{
    Address, Body, Destination, END, EntityKeys, Position, Queued, SAGAS, ShardKey, StepOutcome,
    StepReply, decode, encode, last_number, successor,
};
pub(crate) use schedule::{MAX_MILLIS, millis, system_time};
pub(crate) use shard::{AwaitedWrite, Commit, Ownership};
pub(crate) use wire::{Message, Messages, Receipt, Refusal, Response, StepAction, StepId};
pub(crate) use writer::RETRY_DELAYS;
