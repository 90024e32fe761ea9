//! [`Request`]: what callers and the delivery send to the actor of an entity.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::Reply;
use greenroom::remote::RemoteMessage;
use serde::{Deserialize, Serialize};

use crate::attempt::TaskError;
use crate::store::Owner;
use crate::store::records::{
    Address, Body, CallId, DedupRecord, KeySeed, MessageId, ParkCause, Position,
};
use crate::store::task_records::StoredTask;
use crate::wall_time::WallTime;

/// The timeout of a request, which is the same as for an ask.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The most bytes of an encoded command or reply. It is below the limit of a remote message, so
/// that a call works alike from every node.
pub(crate) const MAX_PAYLOAD_SIZE: usize = 4_000_000;

/// The target of the `TRACE` events for commands, tasks and steps.
pub(crate) const TARGET: &str = "greenroom::handlers";

pub(crate) type Response<T> = Reply<Result<T, Refusal>>;

/// The message type of all durable entities. Commands travel encoded, because they are resent
/// and stored.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    #[serde(rename = "c")]
    Command(Box<Command>, Response<Bytes>),
    #[serde(rename = "d")]
    Deliver(Box<Delivery>, Response<Vec<Receipt>>),
    Follow(Box<Follow>, Response<Updates>),
    Resolve(Box<ParkedRequest>, Response<bool>),
    /// Concerns a projection in the entity's shard, and not the entity itself.
    Project(Box<ProjectionRequest>, Response<()>),
    CleanUp(Box<Cleanup>, Response<()>),
    EndAttempt(Arc<AttemptEnd>, Response<()>),
    /// Concerns the limiter of the entity type, like the next one.
    Report(Box<Report>, Response<Grant>),
    /// Is answered once the node with this session should report again.
    AwaitPermits(u64, Response<()>),
    Repair(Box<Repair>, Response<()>),
    /// Is answered with whether the task is pending.
    ControlTask(Box<TaskRequest>, Response<bool>),
    /// Is answered once the store has caught up with the earlier requests to the node.
    Probe(Response<()>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AttemptEnd {
    /// The claim of the shard under which it has run.
    pub(crate) owner: Owner,
    pub(crate) task: Arc<StoredTask>,
    pub(crate) sequel: Sequel,
}

/// What follows an attempt of a task.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Sequel {
    /// This replaces its record.
    Retry(Arc<StoredTask>),
    End(Result<Bytes, TaskError>),
}

/// All that the limiter needs to know about a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// A random number that identifies the process.
    pub(crate) session: u64,
    /// Rises with each report.
    pub(crate) number: u64,
    /// The epoch of the limiter that has answered last.
    pub(crate) limiter: Option<u64>,
    /// The epoch of each shard on which the node has the lease.
    pub(crate) epochs: Vec<Option<u64>>,
    pub(crate) kinds: BTreeMap<Arc<str>, Demand>,
}

/// The permits of one kind of task that a node holds and wants, by key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Demand {
    pub(crate) max_concurrent: Option<usize>,
    pub(crate) max_per_key: Option<usize>,
    /// The most further permits that it can use.
    pub(crate) room: usize,
    pub(crate) held: BTreeMap<Arc<str>, usize>,
    pub(crate) wanted: BTreeMap<Arc<str>, usize>,
}

/// The answer to a [`Report`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// The epoch of the limiter. It has ignored a report that names another.
    pub(crate) limiter: u64,
    pub(crate) permits: Vec<Permit>,
    /// The most keys of one kind that hold permits in the cluster.
    pub(crate) held_keys: usize,
    pub(crate) unreported_shards: usize,
}

/// Allows one attempt of a task.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Permit {
    pub(crate) kind: Arc<str>,
    pub(crate) key: Arc<str>,
}

/// A poll for the changes of an entity.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Follow {
    /// The last revision that the subscribers have seen, or `None` to get the state.
    pub(crate) after: Option<u64>,
    /// The session of their node, if the poll waits for a change.
    pub(crate) waiter: Option<u64>,
}

/// A request about the projection `name` in one shard.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProjectionRequest {
    pub(crate) name: String,
    pub(crate) control: Control,
    /// The time until the caller gives up, in milliseconds.
    pub(crate) remaining: u64,
}

/// What a caller wants from a projection in one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Control {
    /// Replies once the projection has handled all that the shard has committed so far.
    Wait,
    /// Replies once no handler runs.
    Pause,
    Resume,
    /// Starts again as this generation, unless that has been done.
    Rebuild(u64),
    Remove,
    /// These change nothing, so that no shard is changed if one would refuse.
    CheckRebuild,
    CheckRemove,
}

impl RemoteMessage for Request {
    const NAME: &'static str = "greenroom/entity@2";
    const IS_LOSS_TOLERANT: bool = true;
}

/// The longest timeout of a call that is remembered in memory. A longer one is looked up in the
/// store, like a caller's own request ID.
pub(crate) const MAX_RESIDENT_TIMEOUT: Duration = Duration::from_secs(60);

/// One attempt of a call. The short names keep it small on the wire.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Command {
    #[serde(rename = "i")]
    pub(crate) id: CallId,
    #[serde(rename = "f")]
    pub(crate) finished: Finished,
    /// Counts from 1.
    #[serde(rename = "a")]
    pub(crate) attempt: u32,
    /// The time until the caller gives up, in milliseconds.
    #[serde(rename = "t")]
    pub(crate) remaining: u64,
    /// Whether the first attempt had more than [`MAX_RESIDENT_TIMEOUT`] left.
    #[serde(rename = "l", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_long: bool,
    #[serde(rename = "r")]
    pub(crate) identity: Identity,
    #[serde(rename = "p")]
    pub(crate) payload: Bytes,
}

impl Command {
    /// Returns the caller's own request ID.
    pub(crate) fn request_id(&self) -> Option<&str> {
        match &self.identity {
            Identity::Request(id) => Some(id),
            Identity::Call(_) | Identity::Step(..) | Identity::Read => None,
        }
    }
}

/// The calls of a session that need no stored reply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub(crate) struct Finished {
    /// Each call with a lower number was sent only once, or has timed out.
    pub(crate) below: u64,
    /// The calls with this deadline or an earlier one have timed out.
    pub(crate) deadline: u64,
}

impl Finished {
    pub(crate) fn extend(&mut self, other: Self) {
        self.below = self.below.max(other.below);
        self.deadline = self.deadline.max(other.deadline);
    }
}

impl From<(u64, u64)> for Finished {
    fn from((below, deadline): (u64, u64)) -> Self {
        Self { below, deadline }
    }
}

impl From<Finished> for (u64, u64) {
    fn from(finished: Finished) -> Self {
        (finished.below, finished.deadline)
    }
}

/// How an entity tells that a command has been answered before.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Identity {
    /// By the ID of the call. If a command changes nothing, only the owner that has answered it
    /// knows. So an attempt is valid only up to this epoch, which is the latest that the caller
    /// has heard of, and a delayed one cannot take effect under a later owner.
    #[serde(rename = "e")]
    Call(u64),
    /// By the caller's own request ID.
    #[serde(rename = "r")]
    Request(String),
    /// By the step of a saga. The response is the encoded outcome of the step.
    #[serde(rename = "s")]
    Step(StepId, StepAction),
    /// Not at all, because it must not change anything.
    #[serde(rename = "q")]
    Read,
}

/// A step of one saga.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StepId {
    /// The entity type and the key that stand for the saga's bucket.
    pub(crate) sender_type: Arc<str>,
    pub(crate) sender: Arc<str>,
    /// The number of the saga, which is unique in its bucket.
    pub(crate) saga: u64,
    pub(crate) started_at: WallTime,
    /// The index of the step in the saga's graph.
    pub(crate) index: u32,
    /// The earliest wall time at which any cluster can have reached the step.
    pub(crate) earliest: WallTime,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) start: Option<Box<StartMessage>>,
}

/// The message with which an entity has started a saga.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StartMessage {
    pub(crate) sender: Address,
    pub(crate) id: MessageId,
    /// The keys of the saga's steps follow from it, because a restore changes the saga's number.
    pub(crate) seed: KeySeed,
}

/// What a saga wants from the entity of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StepAction {
    /// Runs the command, unless the step has an outcome.
    Execute,
    /// Like `Execute`, but an `Err` is no outcome, because the saga repeats the step until it is
    /// done.
    ExecuteRetriable,
    /// Cancels the step, unless it has an outcome.
    Resolve,
    /// Runs the command if the step is done, and cancels the step.
    Compensate,
}

/// The result of checking a dedup record.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Cleanup {
    /// The entry of the queue that has caused the check.
    pub(crate) position: Position,
    pub(crate) key: Bytes,
    /// The record, if its sender has finished with it.
    pub(crate) obsolete: Option<DedupRecord>,
}

/// Messages for one recipient. The short names keep it small on the wire.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Delivery {
    /// The entity type of the senders.
    #[serde(rename = "s")]
    pub(crate) sender_type: Arc<str>,
    #[serde(rename = "c")]
    pub(crate) channels: Vec<Messages>,
    /// The timeout of each handler, in milliseconds.
    #[serde(rename = "t")]
    pub(crate) timeout: u64,
    /// The claim of the shard that has dispatched the timers, if there are any. Under a later one,
    /// they could overtake an earlier timer whose commit was lost.
    #[serde(rename = "o")]
    pub(crate) timer_owner: Option<Owner>,
}

/// The next messages of one channel, in order.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Messages {
    #[serde(rename = "s")]
    pub(crate) sender: Arc<str>,
    #[serde(rename = "m")]
    pub(crate) messages: Vec<Message>,
}

/// A message or a due timer. The short names keep it small on the wire.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Message {
    #[serde(rename = "p")]
    pub(crate) position: Position,
    /// When it was committed or due, in milliseconds since the Unix epoch.
    #[serde(rename = "s")]
    pub(crate) since: WallTime,
    #[serde(rename = "b")]
    pub(crate) body: Arc<Body>,
}

impl Message {
    /// Returns the seed of this message or timer, which the entity `sender` has committed.
    pub(crate) fn seed(&self, sender_type: &str, sender: &str) -> KeySeed {
        let unique = || KeySeed::of_id(sender_type, sender, self.position.id, self.since);
        self.body.seed.unwrap_or_else(unique)
    }
}

/// The answer for one channel of a delivery. The channels that a recipient had no time for get no
/// receipt.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// The number of the channel's messages that are durably handled.
    #[serde(rename = "h")]
    pub(crate) handled: usize,
    /// Why the next one is not.
    #[serde(rename = "r")]
    pub(crate) refusal: Option<Refusal>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Updates {
    /// The state at a revision.
    State(u64, Bytes),
    Events(Vec<Bytes>),
    /// The next event has been deleted, or a restore has lost the subscriber's revision.
    Missed,
    /// Nothing has changed up to this [floor](crate::store::records::revision).
    Jump(u64),
}

/// A request about the parked message at `position`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ParkedRequest {
    pub(crate) position: Position,
    pub(crate) resolution: Resolution,
}

/// What an operator does with a parked message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Resolution {
    Retry,
    /// Starts its saga with this ID instead.
    RetryAs(Arc<str>),
    Discard,
}

/// A request about the pending task with the ID `id`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct TaskRequest {
    pub(crate) id: MessageId,
    pub(crate) action: TaskAction,
}

/// What an operator does with a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TaskAction {
    Retry,
    Cancel,
}

/// What an operator does with an entity.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Repair {
    Rebuild,
    Delete {
        /// The revision of the last deletion that the caller knows. After a later one, the request
        /// has no effect, so that a repeat spares an entity that was created again.
        last_deletion: u64,
        is_forced: bool,
    },
    /// Cancels the timer at this position, unless the entity has a handler for it.
    CancelTimer(Position),
}

/// The reason why a request has no reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// The request may still take effect, and should be sent again.
    Unavailable(String),
    /// The request had no effect, and can succeed later.
    Overloaded(String),
    /// The handler failed, or the entity cannot be loaded. Nothing was stored.
    Failed(String),
    /// Like `Failed`, for a message that no retry can deliver. It is parked at once.
    Final(ParkCause, String),
    /// The request ID was used for another command, or the ID of a saga for another start.
    Conflict,
    /// Like `Overloaded`, for a handler that found no room for a message. The number counts the
    /// full backlogs that wait for each other, beginning with this one.
    Backlogged(u32, String),
    /// The attempt was [meant for](Identity::Call) an earlier owner than the one with this epoch,
    /// and had no effect.
    Outdated(u64),
}

/// Keeps the text of an error from filling the store or the connection.
pub(crate) fn shorten(mut text: String) -> String {
    const MAX_LEN: usize = 2_000;
    text.truncate(text.floor_char_boundary(MAX_LEN));
    text
}

pub(crate) fn not_owned() -> Refusal {
    Refusal::Unavailable("the entity's node has lost its shard".to_owned())
}

pub(crate) fn caller_left() -> Refusal {
    Refusal::Unavailable("the call has timed out before its handler could start".to_owned())
}

impl Refusal {
    pub(crate) fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(shorten(format!("{error:#}")))
    }

    pub(crate) fn text(&self) -> &str {
        match self {
            Self::Unavailable(text) | Self::Failed(text) | Self::Final(_, text) => text,
            Self::Overloaded(text) | Self::Backlogged(_, text) => text,
            Self::Conflict => "the request ID was used for another command",
            Self::Outdated(_) => "the entity has moved",
        }
    }
}

impl From<greenroom::codec::CodecError> for Refusal {
    fn from(error: greenroom::codec::CodecError) -> Self {
        Self::failed(error)
    }
}
