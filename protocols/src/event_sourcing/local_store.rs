//! [`LocalEventStore`]: an event store in a node's own journals.

use std::mem;
use std::ops::Bound;

use futures::future::BoxFuture;
use greenroom_protocols_core::sharding::stable_hash;
use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};

use super::outbox::{OutboxMessage, OutboxMessageId};
use super::store::{
    AppendRequest, EncodedRecord, EventError, EventStore, EventStream, OUTBOX_PAGE_SIZE,
};
use crate::journal::{Journal, JournalError, JournalStore, RecordKey, StorageError, WriteBatch};

/// The keyspaces (sections) of an entity's journal. They store its name, its latest snapshot, and
/// the later events, indexed by sequence number.
const KEY_KEYSPACE: u8 = 0;
const SNAPSHOT_KEYSPACE: u8 = 1;
const EVENTS_KEYSPACE: u8 = 2;

/// The keyspace (journal section) that stores outbox messages until they are consumed. Each
/// recipient entity type has one outbox journal, indexed by the hash of the message ID.
const OUTBOX_KEYSPACE: u8 = 3;

/// An event store in the journals of one node, for entities that are not sharded. Other nodes
/// cannot read the events, and they are lost if the node's disk is lost.
///
/// Concurrent appends from different entities share one disk write (group commit).
#[derive(Debug, Clone)]
pub struct LocalEventStore {
    journals: JournalStore,
    entity_type: String,
}

impl LocalEventStore {
    /// Creates an event store that keeps the events of `entity_type` entities in `journals`. Use a
    /// `JournalStore` that is dedicated to event stores.
    #[must_use]
    pub fn new(journals: &JournalStore, entity_type: impl Into<String>) -> Self {
        Self {
            journals: journals.clone(),
            entity_type: entity_type.into(),
        }
    }

    /// Returns the name of an entity's journal. The journal's ID is a hash of this name.
    fn journal_name(&self, entity: &str) -> String {
        format!("greenroom/events/{}/{entity}", self.entity_type)
    }

    fn outbox_journal(&self, entity_type: &str) -> Journal {
        self.journals
            .journal(format_args!("greenroom/outbox/{entity_type}"))
    }

    async fn read(&self, name: String) -> Result<EventStream, EventError> {
        let journal = self.journals.journal(&name);
        match &journal.read(KEY_KEYSPACE, ..).await?[..] {
            [] => return Ok(EventStream::default()),
            [(_, stored_name)] if *stored_name == name.as_bytes() => {}
            // Two entity names have the same 64-bit hash, which is extremely unlikely.
            _ => return Err(EventError::SequenceConflict),
        }
        let mut stream = EventStream::default();
        for (snapshot_seq, snapshot) in journal.read(SNAPSHOT_KEYSPACE, ..).await? {
            (stream.snapshot_seq, stream.snapshot) = (snapshot_seq, Some(EncodedRecord(snapshot)));
        }
        for (seq, event) in journal.read_all(EVENTS_KEYSPACE).await? {
            if seq != stream.len() {
                return Err(EventError::MissingEvent(stream.len()));
            }
            stream.events.push(EncodedRecord(event));
        }
        Ok(stream)
    }

    async fn write(&self, entity: String, mut request: AppendRequest) -> Result<(), EventError> {
        let (outbox, name) = (mem::take(&mut request.outbox), self.journal_name(&entity));
        let mut batches = Vec::new();
        if let Some(message) = &outbox.consumes {
            let (journal, index) = (
                self.outbox_journal(&self.entity_type),
                stable_hash(&message.0),
            );
            if journal
                .read(OUTBOX_KEYSPACE, index..=index)
                .await?
                .is_empty()
            {
                return Err(EventError::AlreadyConsumed);
            }
            let mut batch = WriteBatch::default();
            batch.delete_range(OUTBOX_KEYSPACE, index..=index);
            batches.push((journal, batch));
        }
        for (entity_type, message) in
            outbox.into_messages(&self.entity_type, &entity, request.expected_seq)
        {
            let record = postcard::to_allocvec(&message).expect("outbox messages always serialize");
            let mut batch = WriteBatch::default();
            batch.put(OUTBOX_KEYSPACE, stable_hash(&message.id.0), record);
            batches.push((self.outbox_journal(&entity_type), batch));
        }
        let journal = self.journals.journal(&name);
        // Another handle to the same entity may have appended since this one loaded.
        let range_from = |keyspace, index| {
            RecordKey::new(&name, keyspace, index)..=RecordKey::new(&name, keyspace, u64::MAX)
        };
        let must_be_vacant = vec![
            range_from(EVENTS_KEYSPACE, request.expected_seq),
            range_from(SNAPSHOT_KEYSPACE, request.expected_seq.saturating_add(1)),
        ];
        batches.push((journal, event_batch(name, &request)));
        match self
            .journals
            .write_if_vacant(must_be_vacant, batches)
            .await?
        {
            true => Ok(()),
            false => Err(EventError::SequenceConflict),
        }
    }
}

/// Returns the writes that apply `request` to an entity's journal.
fn event_batch(name: String, request: &AppendRequest) -> WriteBatch {
    let mut batch = WriteBatch::default();
    if request.expected_seq == 0 {
        batch.put(KEY_KEYSPACE, 0, name.into_bytes());
    }
    let end_seq = request.expected_seq + request.events.len() as u64;
    if let Some(snapshot) = &request.snapshot {
        batch.delete_range(SNAPSHOT_KEYSPACE, ..);
        batch.put(SNAPSHOT_KEYSPACE, end_seq, snapshot.0.clone());
        batch.delete_range(EVENTS_KEYSPACE, ..);
    } else {
        for (seq, event) in (request.expected_seq..).zip(&request.events) {
            batch.put(EVENTS_KEYSPACE, seq, event.0.clone());
        }
    }
    batch
}

impl EventStore for LocalEventStore {
    fn load(&self, entity: &str, _: Epoch<u32>) -> BoxFuture<'_, Result<EventStream, EventError>> {
        Box::pin(self.read(self.journal_name(entity)))
    }

    fn append(
        &self,
        entity: &str,
        request: Fenced<AppendRequest, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>> {
        let entity = entity.to_owned();
        // Local entities have a single owner, so there is no epoch to enforce.
        let request = FenceGuard::new(*request.epoch().scope(), 0).admit(request);
        Box::pin(async move { self.write(entity, request?).await })
    }

    fn pending_messages(
        &self,
        after: Option<OutboxMessageId>,
    ) -> BoxFuture<'_, Result<Vec<OutboxMessage>, EventError>> {
        let mut start = after.map_or(Bound::Unbounded, |id| Bound::Excluded(stable_hash(&id.0)));
        Box::pin(async move {
            let (journal, mut page) = (self.outbox_journal(&self.entity_type), Vec::new());
            while page.len() < OUTBOX_PAGE_SIZE {
                let records = journal.read(OUTBOX_KEYSPACE, (start, Bound::Unbounded));
                let records = records.await?;
                let Some((last, _)) = records.last() else {
                    break;
                };
                start = Bound::Excluded(*last);
                for (_, record) in records {
                    let corrupt = |_| StorageError::new("cannot decode a stored outbox message");
                    let message = postcard::from_bytes(&record).map_err(corrupt);
                    page.push(message.map_err(JournalError::from)?);
                }
            }
            Ok(page)
        })
    }
}
