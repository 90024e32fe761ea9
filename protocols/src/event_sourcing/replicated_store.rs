//! [`ReplicatedEventStore`]: an event store in a replicated log.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::{fmt, mem};

use futures::future::BoxFuture;
use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::outbox::{OutboxMessage, OutboxMessageId};
use super::store::{AppendRequest, EventError, EventStore, EventStream, OUTBOX_PAGE_SIZE};
use crate::replicated_log::{ReplicatedLog, StateMachine};

/// The replicated state machine behind [`ReplicatedEventStore`]. Each replica holds all events in
/// memory as well as in its journal.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct EventStoreState(BTreeMap<String, EntityTypeState>);

/// The streams and pending outbox messages of one entity type.
#[derive(Debug, Default, Serialize, Deserialize)]
struct EntityTypeState {
    /// The highest owner epoch (fencing token) recorded for each shard.
    epochs: BTreeMap<u32, u64>,
    streams: BTreeMap<String, EventStream>,
    outbox: BTreeMap<OutboxMessageId, OutboxMessage>,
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

impl EntityTypeState {
    /// Checks a write's fencing token (the epoch of the shard's owner), records it as the shard's
    /// highest epoch, and returns the unwrapped write. Fails if a higher epoch is already recorded.
    fn admit<T>(&mut self, fenced: Fenced<T, u32>) -> Result<T, AppendError> {
        let shard = *fenced.epoch().scope();
        let highest = self.epochs.entry(shard).or_default();
        let mut guard = FenceGuard::new(shard, *highest);
        let value = guard
            .admit(fenced)
            .map_err(|_| AppendError::OwnershipLost)?;
        *highest = guard.highest_epoch();
        Ok(value)
    }

    /// Appends `request` to the event stream of `entity`. Returns the outbox messages that the
    /// request sends, each with its recipient's entity type.
    fn append(
        &mut self,
        entity_type: &str,
        entity: String,
        request: Fenced<AppendRequest, u32>,
    ) -> Result<Vec<(String, OutboxMessage)>, AppendError> {
        let mut request = self.admit(request)?;
        let mut outbox = mem::take(&mut request.outbox);
        let consumes = outbox.consumes.take();
        let is_pending = |id| self.outbox.contains_key(id);
        if !consumes.as_ref().is_none_or(is_pending) {
            return Err(AppendError::AlreadyConsumed);
        }
        let sent = outbox
            .into_messages(entity_type, &entity, request.expected_seq)
            .collect();
        let stream = self.streams.entry(entity).or_default();
        stream
            .append(request)
            .map_err(|_| AppendError::SequenceConflict)?;
        if let Some(id) = consumes {
            self.outbox.remove(&id);
        }
        Ok(sent)
    }
}

impl StateMachine for EventStoreState {
    type Command = EventStoreCommand;
    type Response = Result<(), AppendError>;

    fn apply(&mut self, command: EventStoreCommand) -> Self::Response {
        match command {
            EventStoreCommand::ClaimShard(entity_type, epoch) => {
                let state = self.0.entry(entity_type).or_default();
                state.admit(Fenced::new(epoch, ()))
            }
            EventStoreCommand::Append(entity_type, entity, request) => {
                let source = self.0.entry(entity_type.clone()).or_default();
                for (entity_type, message) in source.append(&entity_type, entity, request)? {
                    let target = self.0.entry(entity_type).or_default();
                    target.outbox.insert(message.id.clone(), message);
                }
                Ok(())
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
                self.propose(EventStoreCommand::ClaimShard(
                    entity_type.clone(),
                    owner_epoch,
                ))
                .await?;
                self.claimed_epochs.lock().insert(shard, epoch);
            }
            let query = move |state: &EventStoreState| {
                state.0.get(&entity_type)?.streams.get(&entity).cloned()
            };
            Ok(self.log.read(query).await?.unwrap_or_default())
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
        let query = move |state: &EventStoreState| {
            let start = after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
            let messages = state
                .0
                .get(&entity_type)?
                .outbox
                .range((start, Bound::Unbounded));
            let messages = messages.map(|(_, message)| message.clone());
            Some(messages.take(OUTBOX_PAGE_SIZE).collect())
        };
        Box::pin(async move { Ok(self.log.read(query).await?.unwrap_or_default()) })
    }
}

impl fmt::Debug for ReplicatedEventStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReplicatedEventStore")
            .field(&self.log)
            .finish()
    }
}
