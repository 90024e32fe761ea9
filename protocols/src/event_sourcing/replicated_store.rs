//! [`ReplicatedEventStore`]: an event store in a replicated log.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::path::Path;
use std::{fmt, io};

use futures::future::BoxFuture;
use greenroom::codec::CodecError;
use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::outbox::{OutboxMessage, OutboxMessageId};
use super::store::{
    AppendRequest, EncodedRecord, EventError, EventStore, EventStream, OUTBOX_PAGE_SIZE,
};
use crate::disk_map::{DiskMap, encode};
use crate::journal::{JournalError, StorageError};
use crate::replicated_log::{ReplicatedLog, SnapshotReader, SnapshotWriter, StateMachine};

/// The replicated state machine behind [`ReplicatedEventStore`]. A replica keeps the events in a
/// temporary file in its
/// [scratch directory](crate::replicated_log::ReplicatedLogBuilder::scratch_directory).
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct EventStoreState(DiskMap);

/// A key in the map. Each starts with the entity type. No encoded key is a prefix of another, so
/// those that are followed by a suffix stay together.
#[derive(Serialize)]
enum Key<'a> {
    /// The highest owner epoch (fencing token) of a shard.
    Epoch(&'a str, u32),
    /// The [`StreamHead`] of an entity, and the prefix of each [`record_key`].
    Stream(&'a str, &'a str),
    /// Followed by the ID of a pending outbox message: that message.
    Outbox(&'a str),
}

impl Key<'_> {
    fn with_suffix(&self, suffix: &[u8]) -> Vec<u8> {
        [&encode(self), suffix].concat()
    }
}

/// Returns the key of an event in `stream`. Events are numbered from 1, and 0 is the snapshot.
fn record_key(stream: &[u8], number: u64) -> Vec<u8> {
    [stream, &number.to_be_bytes()].concat()
}

/// The numbers of events in a stream.
#[derive(Default, Serialize, Deserialize)]
struct StreamHead {
    snapshot_seq: u64,
    len: u64,
}

/// A command for [`EventStoreState`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum EventStoreCommand {
    /// Records the epoch of a shard's owner for the given entity type, which fences previous
    /// owners.
    ClaimShard(String, Epoch<u32>),
    /// Appends to the stream of the entity with the given type and key.
    Append(String, String, Fenced<AppendRequest, u32>),
}

/// The reason why an [`EventStoreCommand`] was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendError {
    /// A newer owner has claimed the entity's shard with a higher epoch.
    OwnershipLost,
    /// The request's `expected_seq` differs from the length of the stream.
    SequenceConflict,
    /// The outbox message that the append would consume was consumed by an earlier event.
    AlreadyConsumed,
}

impl EventStoreState {
    /// Checks a write's fencing token (the epoch of the shard's owner), records it as the shard's
    /// highest epoch, and returns the unwrapped write. Fails if a higher epoch is already recorded.
    fn admit<T>(&mut self, entity_type: &str, fenced: Fenced<T, u32>) -> Result<T, AppendError> {
        let shard = *fenced.epoch().scope();
        let key = encode(&Key::Epoch(entity_type, shard));
        let highest = self.0.get(&key).unwrap_or(0);
        let mut guard = FenceGuard::new(shard, highest);
        let value = guard
            .admit(fenced)
            .map_err(|_| AppendError::OwnershipLost)?;
        if guard.highest_epoch() != highest {
            self.0.insert(&key, &encode(&guard.highest_epoch()));
        }
        Ok(value)
    }

    /// Appends `request` to the event stream of `entity`, and changes the outbox.
    fn append(
        &mut self,
        entity_type: &str,
        entity: &str,
        mut request: AppendRequest,
    ) -> Result<(), AppendError> {
        let consumed = request.outbox.consumes.take();
        let consumed = consumed.map(|id| Key::Outbox(entity_type).with_suffix(id.0.as_bytes()));
        if consumed.as_ref().is_some_and(|key| !self.0.contains(key)) {
            return Err(AppendError::AlreadyConsumed);
        }
        let stream = encode(&Key::Stream(entity_type, entity));
        let mut head: StreamHead = self.0.get(&stream).unwrap_or_default();
        if request.expected_seq != head.len {
            return Err(AppendError::SequenceConflict);
        }
        head.len += request.events.len() as u64;
        if let Some(snapshot) = &request.snapshot {
            for number in head.snapshot_seq + 1..=request.expected_seq {
                self.0.remove(&record_key(&stream, number));
            }
            self.0.insert(&record_key(&stream, 0), &snapshot.0);
            head.snapshot_seq = head.len;
        } else {
            for (event, number) in request.events.iter().zip(request.expected_seq + 1..) {
                self.0.insert(&record_key(&stream, number), &event.0);
            }
        }
        self.0.insert(&stream, &encode(&head));
        if let Some(key) = consumed {
            self.0.remove(&key);
        }
        let outbox = request.outbox;
        for (to_type, message) in outbox.into_messages(entity_type, entity, request.expected_seq) {
            let key = Key::Outbox(&to_type).with_suffix(message.id.0.as_bytes());
            self.0.insert(&key, &encode(&message));
        }
        Ok(())
    }

    fn stream(&self, entity_type: &str, entity: &str) -> Result<EventStream, StorageError> {
        let key = encode(&Key::Stream(entity_type, entity));
        let mut stream = EventStream::default();
        if let Some(head) = self.0.get::<StreamHead>(&key) {
            stream.snapshot_seq = head.snapshot_seq;
            let (first, last) = (record_key(&key, 0), record_key(&key, head.len));
            self.0.scan(&first, Bound::Included(&last), |key, record| {
                let record = EncodedRecord(record.to_vec());
                match key == first {
                    true => stream.snapshot = Some(record),
                    false => stream.events.push(record),
                }
                ControlFlow::Continue(())
            });
        }
        self.0.check().map(|()| stream)
    }

    fn pending_messages(
        &self,
        entity_type: &str,
        after: Option<&OutboxMessageId>,
    ) -> Result<Vec<OutboxMessage>, StorageError> {
        let outbox = Key::Outbox(entity_type);
        let first = after.map_or_else(Vec::new, |id| [id.0.as_bytes(), &[0]].concat());
        // UTF-8 has no byte 0xff.
        let (first, end) = (outbox.with_suffix(&first), outbox.with_suffix(&[0xff]));
        let mut page = Vec::new();
        self.0.scan(&first, Bound::Excluded(&end), |_, message| {
            page.extend(self.0.decode::<OutboxMessage>(message));
            match page.len() < OUTBOX_PAGE_SIZE {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        });
        self.0.check().map(|()| page)
    }
}

impl StateMachine for EventStoreState {
    type Command = EventStoreCommand;
    type Response = Result<(), AppendError>;

    fn create(scratch_directory: &Path) -> Self {
        Self(DiskMap::new(scratch_directory))
    }

    fn check(&self) -> io::Result<()> {
        self.0.check().map_err(io::Error::other)
    }

    fn fork(&self) -> Option<Self> {
        Some(Self(self.0.fork()))
    }

    fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        self.0.write_snapshot(writer)
    }

    fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        DiskMap::read_snapshot(reader).map(Self)
    }

    fn apply(&mut self, command: EventStoreCommand) -> Self::Response {
        match command {
            EventStoreCommand::ClaimShard(entity_type, epoch) => {
                self.admit(&entity_type, Fenced::new(epoch, ()))
            }
            EventStoreCommand::Append(entity_type, entity, request) => {
                let request = self.admit(&entity_type, request)?;
                self.append(&entity_type, &entity, request)
            }
        }
    }
}

/// An event store in a replicated log. Events survive the loss of a node.
pub struct ReplicatedEventStore {
    log: ReplicatedLog<EventStoreState>,
    entity_type: String,
    /// The shard epochs that this store has already claimed in the log.
    claimed_epochs: Mutex<BTreeMap<u32, u64>>,
}

impl ReplicatedEventStore {
    /// Creates a store in `log` for entities of type `entity_type`.
    #[must_use]
    pub fn new(log: &ReplicatedLog<EventStoreState>, entity_type: impl Into<String>) -> Self {
        Self {
            log: log.clone(),
            entity_type: entity_type.into(),
            claimed_epochs: Mutex::default(),
        }
    }

    /// Returns the stream of `entity`. Unlike [`load`](EventStore::load), it does not fence the
    /// entity's owner.
    ///
    /// # Errors
    ///
    /// Returns [`EventError`] if the log cannot be read.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn read(&self, entity: &str) -> Result<EventStream, EventError> {
        let (entity_type, entity) = (self.entity_type.clone(), entity.to_owned());
        let query = move |state: &EventStoreState| state.stream(&entity_type, &entity);
        Ok(self.log.read(query).await?.map_err(JournalError::from)?)
    }

    async fn propose(&self, command: EventStoreCommand) -> Result<(), EventError> {
        let result = self.log.propose(&command).await?;
        result.map_err(|error| match error {
            AppendError::OwnershipLost => EventError::OwnershipLost,
            AppendError::SequenceConflict => EventError::SequenceConflict,
            AppendError::AlreadyConsumed => EventError::AlreadyConsumed,
        })
    }
}

impl EventStore for ReplicatedEventStore {
    fn load(
        &self,
        entity: &str,
        owner_epoch: Epoch<u32>,
    ) -> BoxFuture<'_, Result<EventStream, EventError>> {
        let (entity_type, entity) = (self.entity_type.clone(), entity.to_owned());
        Box::pin(async move {
            let (shard, epoch) = (*owner_epoch.scope(), owner_epoch.number());
            let is_claimed = self.claimed_epochs.lock().get(&shard) == Some(&epoch);
            if !is_claimed {
                self.propose(EventStoreCommand::ClaimShard(entity_type, owner_epoch))
                    .await?;
                self.claimed_epochs.lock().insert(shard, epoch);
            }
            self.read(&entity).await
        })
    }

    fn append(
        &self,
        entity: &str,
        request: Fenced<AppendRequest, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>> {
        let append =
            EventStoreCommand::Append(self.entity_type.clone(), entity.to_owned(), request);
        Box::pin(self.propose(append))
    }

    fn pending_messages(
        &self,
        after: Option<OutboxMessageId>,
    ) -> BoxFuture<'_, Result<Vec<OutboxMessage>, EventError>> {
        let entity_type = self.entity_type.clone();
        let query =
            move |state: &EventStoreState| state.pending_messages(&entity_type, after.as_ref());
        Box::pin(async move { Ok(self.log.read(query).await?.map_err(JournalError::from)?) })
    }

    fn outbox_changed(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.log.changed())
    }
}

impl fmt::Debug for ReplicatedEventStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReplicatedEventStore")
            .field(&self.log)
            .finish()
    }
}
