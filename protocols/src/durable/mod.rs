//! Durable entities: state, messages and timers that change in one atomic commit per command.
//!
#![doc = include_str!("../../docs/durable.md")]

mod client;
mod config;
mod delivery;
mod entity;
mod error;
mod partitions;
mod projection;
mod runtime;
pub(crate) mod sagas;
mod schedule;
mod shard;
pub mod store;
mod wire;

pub use client::calls::{Call, DurableEntities, EntityRef};
pub use client::history::RecordedEvent;
#[doc(hidden)]
pub use client::interception::InterceptedAttempt;
pub use client::parked::ParkedMessage;
pub use client::subscription::{Subscription, Update};
pub use config::DurableConfig;
pub use entity::context::{EntityContext, Outgoing};
pub use entity::definition::{CommandTarget, DurableEntity, NoEvents};
#[doc(hidden)]
pub use entity::definition::{DetectRejection, Output, Probe};
pub use error::CommandError;
#[doc(inline)]
pub use greenroom_macros::entity;
#[cfg(feature = "postgres")]
pub use projection::ProjectionTransaction;
pub use projection::{
    Change, FeedItem, Outbox, Projection, ProjectionAction, ProjectionRef, ProjectionStatus,
};
pub use runtime::EntityRuntime;
pub use schedule::{InvalidSchedule, Schedule, Tick};

// What sagas build on.
pub(crate) use client::calls::StepCall;
pub(crate) use entity::handler_log::TARGET;
pub(crate) use entity::instance::{MigrateReply, migrate_reply};
pub(crate) use runtime::hosted_type::HostedType;
pub(crate) use schedule::{MAX_MILLIS, millis, system_time};
pub(crate) use shard::commit::Commit;
pub(crate) use shard::state::{AwaitedWrite, Ownership};
pub(crate) use shard::writes::RETRY_DELAYS;
pub(crate) use store::records::{
    Address, Body, Destination, END, EntityKeys, Position, Queued, SAGAS, ShardKey, StepOutcome,
    StepReply, decode, encode, last_number, successor,
};
pub(crate) use wire::{
    Message, Messages, Receipt, Refusal, Response, StepAction, StepId, not_owned,
};

#[cfg(test)]
mod tests;
