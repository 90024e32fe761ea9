//! Durable entities: state, messages and timers that change in one atomic commit per command.
//!
//! `greenroom::durable` re-exports the stable items, and has an overview and an example. The guide
//! is `docs/protocols/durable.md` in the repository.

mod admission;
mod attempt;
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
mod invariant;
mod memory;
mod partitions;
mod projection;
#[cfg(any(feature = "postgres", feature = "testkit"))]
mod relay;
mod reshard;
mod router;
mod runtime;
pub(crate) mod sagas;
mod schedule;
mod shard;
pub mod store;
mod task;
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
pub use config::{DurableConfig, DurableConfigExt};
pub use entity::context::{EntityContext, Outgoing};
pub use entity::definition::{CommandTarget, DurableEntity, NoEvents};
#[doc(hidden)]
pub use entity::definition::{
    DetectRejection, EncodedOutcome, HandlerReply, Output, Probe, TaskArgument, TaskResult,
};
#[doc(hidden)]
pub use entity::reply_types::{ReplyType, ReplyTypes, SkipReplyType};
pub use entity::starts::{NewTask, Question, Started, Then};
#[doc(hidden)]
pub use entity::starts::{ReplyOf, Yields};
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

// What exports and imports build on.
pub(crate) use reshard::Resharder;
pub(crate) use store::SHARD_BITS;
pub(crate) use store::records::FORMAT;

// What sagas and the check of a release build on.
pub(crate) use attempt::MAX_UNCONFIRMED_REFUSALS;
pub(crate) use capability::{Capability, is_variant_of};
pub(crate) use client::calls::StepCall;
pub(crate) use client::stored_work::{StoredWork, Visitor};
pub(crate) use engine::BacklogLimit;
pub(crate) use entity::instance::migrate_reply;
pub(crate) use handle::{OwnedShard, SharedEngine};
pub(crate) use runtime::registered::{MigrateReply, RegisteredType};
pub(crate) use schedule::{MAX_MILLIS, millis, system_time};
pub(crate) use shard::commit::Commit;
pub(crate) use shard::state::AwaitedWrite;
pub(crate) use store::records::{
    Address, Body, Destination, END, EntityKeys, Position, Queued, SAGAS, ShardKey, StepOutcome,
    StepReply, StoredSignal, decode, encode, last_number, successor,
};
pub(crate) use store::task_records::{Callback, Source};
pub(crate) use wire::{
    Message, Messages, Receipt, Refusal, Response, StartMessage, StepAction, StepId, TARGET,
    not_owned,
};
pub(crate) use workers::waiting::{RETRY_DELAYS, Woken, next_event};

#[cfg(test)]
mod tests;

#[cfg(test)]
mod golden_tests;
