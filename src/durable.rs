//! Durable entities: state, messages and timers that change in one atomic commit per command.
//!
//! Start with the [guide].

#[cfg(feature = "postgres")]
#[doc(inline)]
pub use greenroom_protocols::durable::ProjectionTransaction;
#[doc(hidden)] // For generated code.
pub use greenroom_protocols::durable::{
    AttemptFuture, DetectRejection, EncodedOutcome, HandlerReply, Output, Probe, ReplyOf,
    ReplyType, ReplyTypes, SkipReplyType, TaskArgument, TaskKind, TaskResult, Yields,
};
#[doc(inline)]
pub use greenroom_protocols::durable::{
    Call, Change, CommandError, CommandTarget, DurableConfig, DurableEntities, DurableEntity,
    EntityContext, EntityRef, FeedItem, InvalidSchedule, NewTask, NoEvents, Outbox, Outgoing,
    Projection, ProjectionAction, ProjectionRef, ProjectionStatus, Question, RecordedEvent,
    SagaName, Schedule, Started, StepError, Subscription, Task, TaskError, TaskState, Then, Tick,
    Update, entity, guide,
};
