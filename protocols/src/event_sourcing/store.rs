//! [`EventStore`]: what events are kept in.

use std::fmt;

use futures::future::BoxFuture;
use greenroom::codec::CodecError;
use greenroom_protocols_core::{Epoch, FenceError, Fenced};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::outbox::{OutboxBatch, OutboxMessage, OutboxMessageId};
use crate::journal::JournalError;
use crate::replicated_log::ProposeError;

/// So many letters are read at a time.
pub(super) const OUTBOX_PAGE_SIZE: usize = 1_000;

/// Keeps the events of entities of one kind, each in its order: a replicated log, a file, a
/// database.
pub trait EventStore: fmt::Debug + Send + Sync + 'static {
    /// What is kept of an entity. From now on nothing is taken any more that an earlier holder of
    /// its shard wants to append.
    fn load(
        &self,
        entity: &str,
        owner_epoch: Epoch<u32>,
    ) -> BoxFuture<'_, Result<EventStream, EventError>>;

    /// Appends to what is kept of an entity, and waits until that is durable. What it says of
    /// letters is done together with that, or not at all.
    fn append(
        &self,
        entity: &str,
        request: Fenced<AppendRequest, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>>;

    /// Letters to entities of this kind that were not taken, in an order that stays: some of them,
    /// from the first one after this, and none if there are no more.
    fn pending_messages(
        &self,
        after: Option<OutboxMessageId>,
    ) -> BoxFuture<'_, Result<Vec<OutboxMessage>, EventError>>;
}

/// An event or a snapshot, as [`codec::encode`](greenroom::codec::encode) wrote it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EncodedRecord(#[serde(with = "serde_bytes")] pub Vec<u8>);

/// What is kept of an entity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventStream {
    /// How many events came before those that are here.
    pub snapshot_seq: u64,
    /// What came of them, if there were any.
    pub snapshot: Option<EncodedRecord>,
    /// The events since then.
    pub events: Vec<EncodedRecord>,
}

/// What is appended to a [`EventStream`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendRequest {
    /// How many events there were before. Others would mean that somebody else has appended some.
    pub expected_seq: u64,
    /// What has happened.
    pub events: Vec<EncodedRecord>,
    /// What came of all of it: then the events themselves are not needed any more.
    pub snapshot: Option<EncodedRecord>,
    /// The letter that it takes, and those that it writes.
    pub outbox: OutboxBatch,
}

/// Why an entity's events were not kept, or can't be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EventError {
    /// Another node has the entity by now, or may have it. Or the log of shards has begun anew: see
    /// [there](super#when-all-nodes-are-lost).
    #[error("the entity is at another node by now, or the log of shards has begun anew")]
    OwnershipLost,
    /// Somebody else has appended something: load it again.
    #[error("there are other events than this entity knows: load them")]
    SequenceConflict,
    /// An event, a snapshot or an outbox message cannot be encoded or decoded. Nothing was written.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// An event is not there, and later ones are.
    #[error("event {0} is missing")]
    MissingEvent(u64),
    /// The letter that this comes of was taken before.
    #[error("the letter was taken before")]
    AlreadyConsumed,
    /// What had failed left open what is kept.
    #[error("an event before failed: load them again")]
    RecoveryRequired,
    /// The log that keeps them does not work. They may be kept or not.
    #[error(transparent)]
    Log(#[from] ProposeError),
    /// The journal that keeps them does not work. They may be kept or not.
    #[error(transparent)]
    Journal(#[from] JournalError),
}

impl From<FenceError<u32>> for EventError {
    fn from(_: FenceError<u32>) -> Self {
        Self::OwnershipLost
    }
}

impl EventStream {
    /// How many events there have been.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.snapshot_seq + self.events.len() as u64
    }

    /// Whether nothing has happened yet.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds what comes next.
    ///
    /// # Errors
    ///
    /// [`EventError::Conflict`], if something else does.
    pub fn append(&mut self, request: AppendRequest) -> Result<(), EventError> {
        if request.expected_seq != self.len() {
            return Err(EventError::SequenceConflict);
        }
        self.events.extend(request.events);
        if let Some(snapshot) = request.snapshot {
            (self.snapshot_seq, self.snapshot) = (self.len(), Some(snapshot));
            self.events.clear();
        }
        Ok(())
    }
}
