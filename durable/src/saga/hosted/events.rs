//! [`Event`] and [`Effect`]: all that passes between a bucket and its worker.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{AbortHandle, AbortRegistration};
use greenroom::trace::TraceParent;
use greenroom_protocols_core::saga::SagaOutcome;

use super::stored::StoredSaga;
use super::traces::{HashedStart, TracedStart};
use super::wire::{Action, Answer, Starter};
use crate::losses::Losses;
use crate::saga::input::AnyInput;
use crate::saga::{AnyDefinition, StepContext, StepError, StepWrites};
use crate::shard::commit::Commit;
use crate::wall_time::Now;
use crate::wire::Refusal;

/// What a node knows when an event arrives.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub(super) now: Now,
    pub(super) losses: Losses,
    /// The ID of the cluster, which each restore changes.
    pub(super) cluster_id: u8,
}

pub(super) enum Event {
    /// A request for the saga with this ID.
    Request(String, Action, Caller),
    /// Answers an [`Effect::Load`].
    Loaded(Arc<str>, Result<Loaded, Refusal>),
    /// Answers an [`Effect::Attempt`], unless that was interrupted.
    Attempted(Attempted),
    /// This many further [commits](Effect::Commit) are durable.
    Written(usize),
    /// The [gate](crate::workers::task_gate) has opened or closed.
    Gate(Gate),
    /// Only time has passed.
    Tick,
}

/// Whether attempts may begin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Gate {
    Open,
    /// The shard is about to move, or the work of the cluster is paused.
    #[default]
    Held,
}

/// What the worker must do after a transition, in order.
pub(super) enum Effect {
    Commit(Commit),
    /// Like `Commit`, for records that nothing waits for.
    Store(Commit),
    Load(Load),
    Attempt(Attempt),
    Interrupt(AbortHandle),
    Reply(CallerId, Result<Answer, Refusal>),
    /// Drops the reply to a caller that has given up.
    Forget(CallerId),
    Report(Report),
}

/// What the worker knows a reply by. It can be used again once that is sent or dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallerId(pub(super) usize);

/// Someone who waits for an answer.
pub(super) struct Caller {
    pub(super) id: CallerId,
    /// The uptime at which it gives up. A reply to another node cannot tell that, and takes one of
    /// the connection's slots for asks until it is dropped.
    pub(super) deadline: Duration,
    pub(super) cause: Option<TraceParent>,
    pub(super) starter: Option<Box<Starter>>,
    /// Whether it asks for a start for which the store, or the backlog of outcomes, has no room.
    pub(super) lacks_space: bool,
}

/// A read of the records of one saga.
pub(super) struct Load {
    pub(super) id: Arc<str>,
    pub(super) expected: Expected,
    /// Set if the first request that waits for the load is a start that needs its trace.
    pub(super) start: Option<HashedStart>,
}

/// What a load will probably find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    /// The saga is listed as running. No request would repeat the load, so it must not give up.
    Running,
    Nothing,
    Anything,
    /// What the last [`Effect::Store`] has changed, so the load must wait until that is durable.
    Stored,
}

pub(super) struct Loaded {
    pub(super) stored: StoredSaga,
    pub(super) traced: Option<TracedStart>,
}

/// The handler that an attempt calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handler {
    Execute,
    Resolve,
    Compensate,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AttemptId {
    pub(super) saga: Arc<str>,
    /// The number of the saga. Its ID can belong to a new one by the time that the attempt ends.
    pub(super) number: u64,
    pub(super) step: usize,
    pub(super) handler: Handler,
}

pub(super) struct Attempt {
    pub(super) id: AttemptId,
    pub(super) definition: Arc<AnyDefinition>,
    pub(super) context: StepContext<AnyInput>,
    pub(super) writes: StepWrites,
    /// The span that has started the saga.
    pub(super) started_by: Option<TraceParent>,
    /// The span of the last signal or intervention.
    pub(super) continued_by: Option<TraceParent>,
    pub(super) stop: AbortRegistration,
}

pub(super) struct Attempted {
    pub(super) id: AttemptId,
    pub(super) result: Result<Bytes, StepError>,
    pub(super) writes: StepWrites,
}

/// What a bucket has in it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Census {
    /// The sagas that are listed as running.
    pub(super) running: usize,
    /// The sagas that only wait.
    pub(super) waiting: u64,
    /// Whether an attempt may have begun whose end is not durable.
    pub(super) is_busy: bool,
}

/// Something for the logs and the metrics. Each `Arc<str>` is the ID of a saga.
pub(super) enum Report {
    Finished(SagaOutcome),
    /// A request was refused for lack of room.
    Throttled,
    /// The saga needs an operator from now on.
    Stuck(Arc<str>),
    Unstuck(Arc<str>),
    /// Only its doubt keeps the saga from timing out or giving up.
    HeldByDoubt(Arc<str>),
    Suspended {
        saga: Arc<str>,
        reason: String,
    },
    AttemptFailed {
        saga: Arc<str>,
        step: String,
        attempts: u32,
        error: String,
    },
    CompensationExhausted {
        saga: Arc<str>,
        step: String,
        error: Option<String>,
    },
    ResultTooLarge {
        saga: Arc<str>,
        step: String,
        size: usize,
        limit: usize,
    },
}

/// The effects of the current transition.
#[derive(Default)]
pub(super) struct Effects(pub(super) Vec<Effect>);

impl Effects {
    pub(super) fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }

    pub(super) fn answer(&mut self, caller: Caller, answer: impl Into<Answer>) {
        self.reply(caller, Ok(answer.into()));
    }

    #[expect(clippy::needless_pass_by_value, reason = "a caller gets one reply")]
    pub(super) fn reply(&mut self, caller: Caller, result: Result<Answer, Refusal>) {
        self.push(Effect::Reply(caller.id, result));
    }

    pub(super) fn report(&mut self, report: Report) {
        self.push(Effect::Report(report));
    }
}
