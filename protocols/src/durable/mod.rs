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
pub(crate) use client::{MigrateReply, StepCall, migrate_reply};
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
pub(crate) use records::{StepOutcome, StepReply};
pub use runtime::EntityRuntime;
pub use schedule::{InvalidSchedule, Schedule, Tick};
pub use subscription::{Subscription, Update};
pub(crate) use wire::{StepAction, StepId};
