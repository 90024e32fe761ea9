//! The requests to a bucket, and its answers. All requests are idempotent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom::remote::RemoteMessage;
use greenroom::trace::TraceParent;
use greenroom_protocols_core::saga::SagaOutcome;
use serde::{Deserialize, Serialize};

use crate::saga::{Aborted, ActiveSaga, HistoryEvent, SagaState};
use crate::store::records::{Address, Position};
use crate::store::task_records::Callback;
use crate::wire::{Message, Response, StartMessage};

/// The encoded result of a saga, which is empty if it could not be stored, or was erased.
pub(crate) type SagaResult = Result<Bytes, Aborted>;

/// The message type of the actor of a bucket. The short names keep it small on the wire.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Order {
    #[serde(rename = "s")]
    pub(super) request: Box<SagaRequest>,
    #[serde(rename = "r")]
    pub(super) reply: Response<Answer>,
}

impl RemoteMessage for Order {
    const NAME: &'static str = "greenroom/sagas@2";
    const IS_LOSS_TOLERANT: bool = true;
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SagaRequest {
    /// The ID of a saga, or the one after which a list begins.
    pub(super) id: String,
    pub(super) action: Action,
    /// How long the caller waits for the answer.
    pub(super) timeout: Duration,
    /// The caller's span.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cause: Option<TraceParent>,
}

/// The entity or the inbox that has started a saga. For a client, the sender is the saga itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Starter {
    pub(super) message: StartMessage,
    /// Set if the entity waits for the outcome.
    pub(super) callback: Option<Box<Callback>>,
}

impl Action {
    /// Returns the start that `message` of the entity `key` stands for.
    pub(super) fn for_entity(entity_type: &Arc<str>, key: &Arc<str>, message: &Message) -> Self {
        let body = &message.body;
        let starter = Starter {
            message: StartMessage {
                sender: Address::entity(entity_type, key),
                id: message.position.id,
                seed: message.seed(entity_type, key),
            },
            callback: body.callback.clone(),
        };
        Self::StartFor(body.payload.clone(), Box::new(starter))
    }
}

impl Starter {
    pub(super) fn is_redelivery_of(&self, earlier: &Self) -> bool {
        let new = &self.message;
        let old = &earlier.message;

        // After a restore, the same cause can send it again. Only the first would get the outcome.
        let has_same_cause = self.callback.is_none() && new.seed.hash == old.seed.hash;
        new.sender == old.sender && (new.id == old.id || has_same_cause)
    }

    /// Returns the start, if it is by an entity that waits for the outcome.
    pub(super) fn awaited_start(&self) -> Option<&StartMessage> {
        self.callback.is_some().then_some(&self.message)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Starts the saga with this input, and answers once that is durable.
    Start(Bytes),
    /// Like `Start`, from an entity.
    StartFor(Bytes, Box<Starter>),
    /// Like `Start`, but answers like `Settled`.
    Run(Bytes),
    /// Answers once the saga has finished or only waits.
    Settled,
    /// Answers once the saga has finished.
    Result,
    Status,
    History,
    /// The name and the value of a signal.
    Signal(String, Bytes),
    Cancel,
    Resume,
    ForceFinish(SagaOutcome),
    /// The timer at this position is due.
    Wake(Position),
    InFlight,
    /// Lists up to this many waiting sagas.
    Waiting(usize),
    /// Reads the records of steps in a keyspace, from an index on.
    Records(u8, u64),
    ClearDoubt,
    /// Answers once the store has caught up with the earlier requests to the node.
    Probe,
    /// Erases the data of a finished saga, and answers once that is durable.
    Erase,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Answer {
    Done,
    /// There is no such saga, or the action does not apply to it.
    Nothing,
    Finished(SagaResult),
    State(Box<SagaState>),
    History(Vec<HistoryEvent>),
    /// A page of a list. The last one is empty.
    Sagas(Vec<ActiveSaga>),
    Records(Vec<(u64, Bytes)>),
    Denied(Denial),
}

/// A [`SagaError`](crate::saga::SagaError) in a form that can be sent to another node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Denial {
    NotFound,
    DuplicateId,
    SignalTimedOut,
    Finished,
    SignalConflict,
    /// The names of the signal and of the definition.
    UnknownSignal(String, String),
    Input(CodecError),
    Suspended(String),
    Overloaded,
    RestoredStep(String),
}

impl From<Denial> for Answer {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}
