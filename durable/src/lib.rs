//! Durable execution: entities, sagas, and what stores, copies and checks their data. Depend on the
//! `greenroom` crate instead of this one: it re-exports the stable items, with an overview and an
//! example.
//!
//! - The root: entities, whose state, messages and timers change in one commit per command.
//! - [`saga`]: multi-step operations that either complete or are compensated, despite crashes.
//! - [`store`]: where entities and sagas are stored.
//! - [`backup`]: online backups, and disaster recovery from a backup or from one surviving node.
//! - [`inspect`]: a node's view of its protocols, for operators and dashboards.
//!
//! The guide is `docs/entities/entities.md` in the repository.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// The actors have the name under which users know them, also in the links of the docs.
extern crate greenroom_actor as greenroom;
// For `tests/test_store.rs`, which is also compiled outside this crate.
#[cfg(test)]
extern crate self as greenroom_durable;

mod admission;
mod attempt;
pub mod backup;
mod capability;
mod client;
mod config;
mod cursor;
mod delivery;
mod effects;
mod engine;
mod entity;
mod error;
mod handle;
#[cfg(feature = "axum")]
mod http_status;
pub mod inspect;
mod invariant;
mod losses;
mod memory;
mod migration;
mod partitions;
#[cfg(feature = "postgres")]
pub mod postgres;
mod projection;
#[cfg(any(feature = "postgres", feature = "testkit"))]
mod relay;
#[doc(hidden)]
pub mod release;
mod reshard;
mod router;
mod runtime;
pub mod saga;
mod sagas;
mod schedule;
mod shard;
pub mod store;
mod task;
mod waits;
mod wall_time;
mod wire;
mod workers;

#[doc(hidden)]
pub use attempt::{AttemptFuture, TaskKind};
pub use attempt::{StepError, Task, TaskError, TaskOutcome, TaskState};
pub use client::calls::{Call, DurableEntities, EntityRef};
pub use client::history::RecordedEvent;
pub use client::parked::ParkedMessage;
pub use client::repair::{EntityInfo, TimerInfo};
pub use client::subscription::{Subscription, Update};
pub use client::tasks::TaskInfo;
pub use config::DurableConfig;
pub use entity::context::starts::{NewTask, Question, Started, Then};
#[doc(hidden)]
pub use entity::context::starts::{ReplyOf, Yields};
pub use entity::context::{EntityContext, Outgoing};
pub use entity::definition::{CommandTarget, DurableEntity, NoEvents};
#[doc(hidden)]
pub use entity::definition::{
    DetectRejection, EncodedOutcome, HandlerReply, Output, Probe, TaskArgument, TaskResult,
};
#[doc(hidden)]
pub use entity::instance::AskedType;
#[doc(hidden)]
pub use entity::reply_types::{ReplyType, ReplyTypes, SkipReplyType};
pub use error::CommandError;
#[doc(inline)]
pub use greenroom_macros::entity;
#[cfg(feature = "postgres")]
pub use projection::ProjectionTransaction;
pub use projection::{
    Change, FeedItem, Outbox, Projection, ProjectionAction, ProjectionRef, ProjectionStatus,
};
#[cfg(any(feature = "postgres", feature = "testkit"))]
pub use relay::{Inbox, InboxCommand, InboxMessage, InboxStatistics};
#[cfg(feature = "testkit")]
pub use relay::{MemoryInbox, MemoryTransaction};
#[doc(hidden)]
pub use router::interception::InterceptedAttempt;
pub use runtime::EntityRuntime;
pub use sagas::SagaName;
pub use schedule::{Schedule, Tick};
pub use waits::{Wait, Waits};

#[cfg(test)]
mod tests;

#[cfg(test)]
mod golden_tests;
