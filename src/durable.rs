//! Durable entities: state, messages and timers that change in one atomic commit per command.
//!
//! An entity is addressed by a key, runs on one node at a time, and keeps its state in a replicated
//! log or in PostgreSQL. It survives the loss of its node and a restart of all nodes.
//!
//! - [`entity`](macro@entity) defines a type of entity, and [`DurableConfig`] has its limits.
//! - [`DurableEntities`] returns the [`EntityRef`] for a key, on any node.
//! - A handler uses its [`EntityContext`] to change the state, send messages, set timers and start
//!   a [`Task`] that calls another service.
//! - A [`Projection`] builds a read model from the events of all entities of a type.
//!
//! # Examples
//!
//! ```
//! use greenroom::prelude::*;
//!
//! struct Counter;
//!
//! #[entity(name = "counters", state = u64)]
//! impl Counter {
//!     #[message]
//!     fn add(&self, amount: u64, ctx: &mut EntityContext<Self>) -> u64 {
//!         *ctx.state_mut() += amount;
//!         *ctx.state() // The caller gets the reply once the change is durable.
//!     }
//! }
//!
//! # #[cfg(feature = "cluster")]
//! async fn count_visit(cluster: &Cluster) -> Result<u64, Failure> {
//!     let counters = cluster.durable(|_| Counter).await?;
//!     Ok(counters.get("home").add(1).await?)
//! }
//! ```
//!
//! The guide is `docs/entities/entities.md` in the repository. It continues in
//! `docs/entities/tasks.md`, `docs/entities/projections.md` and `docs/entities/events.md`.

#[cfg(feature = "postgres")]
#[doc(inline)]
pub use greenroom_durable::ProjectionTransaction;
#[doc(hidden)] // For generated code.
pub use greenroom_durable::{
    AskedType, AttemptFuture, DetectRejection, EncodedOutcome, HandlerReply, Output, Probe,
    ReplyOf, ReplyType, ReplyTypes, SkipReplyType, TaskArgument, TaskKind, TaskResult, Yields,
};
#[doc(inline)]
pub use greenroom_durable::{
    Call, Change, CommandError, CommandTarget, DurableConfig, DurableEntities, DurableEntity,
    EntityContext, EntityRef, FeedItem, NewTask, NoEvents, Outbox, Outgoing, Projection,
    ProjectionAction, ProjectionRef, ProjectionStatus, Question, RecordedEvent, SagaName, Schedule,
    Started, StepError, Subscription, Task, TaskError, TaskOutcome, TaskState, Then, Tick, Update,
    entity,
};
#[cfg(any(feature = "postgres", feature = "testkit"))]
#[doc(inline)]
pub use greenroom_durable::{Inbox, InboxCommand, InboxMessage};
