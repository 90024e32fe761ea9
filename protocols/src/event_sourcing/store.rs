//! [`EventStore`]: the storage interface for events, snapshots and outbox messages.

use std::fmt;

use futures::future::{BoxFuture, ready};
use greenroom::TooManyTasks;
use greenroom::codec::CodecError;
use greenroom_protocols_core::{Epoch, FenceError, Fenced};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::outbox::{OutboxBatch, OutboxMessage, OutboxMessageId};
use crate::journal::JournalError;
use crate::replicated_log::ProposeError;

/// The number of outbox messages in a full page.
pub(super) const OUTBOX_PAGE_SIZE: usize = 1_000;

/// Storage for the event streams of one entity type, such as a replicated log, a file or a
/// database.
pub trait EventStore: fmt::Debug + Send + Sync + 'static {
    /// Loads the stream of `entity`, and fences previous owners of its shard: from now on, appends
    /// with an epoch lower than `owner_epoch` must be rejected.
    fn load(
        &self,
        entity: &str,
        owner_epoch: Epoch<u32>,
    ) -> BoxFuture<'_, Result<EventStream, EventError>>;

    /// Appends `request` to the stream of `entity`, and waits until it is durable. The request's
    /// outbox changes must be committed atomically with its events.
    fn append(
        &self,
        entity: &str,
        request: Fenced<AppendRequest, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>>;

    /// Returns a page of the unconsumed outbox messages addressed to this entity type, in a stable
    /// order.
    ///
    /// The page starts after the message `after`, or at the first message if `after` is `None`.
    /// It has at least 1,000 messages, unless there are no more.
    fn pending_messages(
        &self,
        after: Option<OutboxMessageId>,
    ) -> BoxFuture<'_, Result<Vec<OutboxMessage>, EventError>>;

    /// Returns a future that completes when a message may have been added since this call. The
    /// relay awaits it while the outbox is empty. Default: completes at once, so the relay polls.
    fn outbox_changed(&self) -> BoxFuture<'static, ()> {
        Box::pin(ready(()))
    }
}

impl<T: EventStore + ?Sized> EventStore for Box<T> {
    fn load(
        &self,
        entity: &str,
        owner_epoch: Epoch<u32>,
    ) -> BoxFuture<'_, Result<EventStream, EventError>> {
        (**self).load(entity, owner_epoch)
    }

    fn append(
        &self,
        entity: &str,
        request: Fenced<AppendRequest, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>> {
        (**self).append(entity, request)
    }

    fn pending_messages(
        &self,
        after: Option<OutboxMessageId>,
    ) -> BoxFuture<'_, Result<Vec<OutboxMessage>, EventError>> {
        (**self).pending_messages(after)
    }

    fn outbox_changed(&self) -> BoxFuture<'static, ()> {
        (**self).outbox_changed()
    }
}

/// An event or a snapshot, encoded by [`codec::encode`](greenroom::codec::encode).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EncodedRecord(#[serde(with = "serde_bytes")] pub Vec<u8>);

/// The stored history of an entity: its latest snapshot and the events after it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventStream {
    /// The number of the entity's earliest events that the snapshot replaces.
    pub snapshot_seq: u64,
    /// The state after the first `snapshot_seq` events, if a snapshot has been taken.
    pub snapshot: Option<EncodedRecord>,
    /// The events after the snapshot, in order.
    pub events: Vec<EncodedRecord>,
}

/// An atomic append to an [`EventStream`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendRequest {
    /// The expected length of the stream before the append (optimistic concurrency control). Any
    /// other length means that another writer has appended events.
    pub expected_seq: u64,
    /// The encoded events to append to the entity's stream.
    pub events: Vec<EncodedRecord>,
    /// A snapshot of the entity's state after the appended events. If present, it replaces all
    /// events up to and including them.
    pub snapshot: Option<EncodedRecord>,
    /// The outbox changes to commit with the events: the incoming message to mark as consumed, and
    /// the messages to send to other entities.
    pub outbox: OutboxBatch,
}

/// An error from storing or loading an entity's events.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EventError {
    /// Another node owns, or may own, the entity's shard. This also occurs if the shard
    /// coordinator's log was lost and recreated; see [recovering from the loss of all
    /// nodes](super#when-all-nodes-are-lost).
    #[error("this node no longer owns the entity's shard, or the shard coordinator log was reset")]
    OwnershipLost,
    /// Another writer has appended events. Recover the entity before appending again.
    #[error("cannot append: another writer has changed the event stream; call `recover`")]
    SequenceConflict,
    /// An event, a snapshot or an outbox message cannot be encoded or decoded. Nothing was written.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The stream has a gap: the event with this sequence number is missing, but later ones exist.
    #[error("event {0} is missing from the stored event stream")]
    MissingEvent(u64),
    /// The outbox message that the event consumes was already consumed.
    #[error("outbox message was already consumed")]
    AlreadyConsumed,
    /// The state has not been recovered yet, or an earlier operation failed and left the stored
    /// state unknown.
    #[error("entity state is not loaded, or an earlier append failed; call `recover`")]
    RecoveryRequired,
    /// The actor could not start the task that writes a submitted event. Nothing was written.
    #[error(transparent)]
    TooManyTasks(#[from] TooManyTasks),
    /// The replicated log failed. The events may or may not be stored.
    #[error(transparent)]
    Log(#[from] ProposeError),
    /// The journal or database failed. The events may or may not be stored.
    #[error(transparent)]
    Journal(#[from] JournalError),
}

impl From<FenceError<u32>> for EventError {
    fn from(_: FenceError<u32>) -> Self {
        Self::OwnershipLost
    }
}

impl EventStream {
    /// Returns the total number of events, including those covered by the snapshot.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.snapshot_seq + self.events.len() as u64
    }

    /// Returns `true` if no event has ever been appended.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Applies the events and snapshot of `request` to this stream. Ignores its outbox changes.
    ///
    /// # Errors
    ///
    /// Returns [`EventError::SequenceConflict`] if `expected_seq` differs from the stream's length.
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
