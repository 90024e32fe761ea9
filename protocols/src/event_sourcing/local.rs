//! [`LocalEventStore`]: events in the journals of a node.

use std::mem;
use std::ops::Bound;

use futures::future::BoxFuture;
use greenroom_protocols_core::sharding::stable_hash;
use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};

use super::outbox::{OutboxMessage, OutboxMessageId};
use super::store::{AppendRequest, EncodedRecord, EventError, EventStore, EventStream};
use crate::journal::{Batch, Journal, JournalError, JournalStore, RecordKey, StorageError};

/// Of an entity's journal: its key, what came of the events that are not kept any more, and the
/// others by their numbers.
const KEY_KEYSPACE: u8 = 0;
const SNAPSHOT_KEYSPACE: u8 = 1;
const EVENTS_KEYSPACE: u8 = 2;

/// Of the journal of a kind: letters to its entities, by hashes of their names.
const OUTBOX_KEYSPACE: u8 = 3;

/// Events in the journals of one node: for entities that never leave it, since no other node can
/// read them. They are lost with its disk.
///
/// What many entities append at the same time goes to the disk together.
#[derive(Debug, Clone)]
pub struct LocalEventStore {
    journals: JournalStore,
    entity_type: String,
}

impl LocalEventStore {
    /// Those of entities of this kind, in journals that keep events alone.
    #[must_use]
    pub fn new(journals: &JournalStore, entity_type: impl Into<String>) -> Self {
        Self {
            journals: journals.clone(),
            entity_type: entity_type.into(),
        }
    }

    /// What an entity is called in its journal, which has a hash of that as its number.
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
            // One in billions of billions.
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
            let mut batch = Batch::default();
            batch.delete_range(OUTBOX_KEYSPACE, index..=index);
            batches.push((journal, batch));
        }
        for (entity_type, message) in
            outbox.into_messages(&self.entity_type, &entity, request.expected_seq)
        {
            let record = postcard::to_allocvec(&message).expect("a letter has a form");
            let mut batch = Batch::default();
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

/// What an entry changes in the journal of an entity.
fn event_batch(name: String, request: &AppendRequest) -> Batch {
    let mut batch = Batch::default();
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
        // There is no other holder.
        let request = FenceGuard::new(*request.epoch().scope(), 0).admit(request);
        Box::pin(async move { self.write(entity, request?).await })
    }

    fn pending_messages(
        &self,
        after: Option<OutboxMessageId>,
    ) -> BoxFuture<'_, Result<Vec<OutboxMessage>, EventError>> {
        let start = after.map_or(Bound::Unbounded, |id| Bound::Excluded(stable_hash(&id.0)));
        Box::pin(async move {
            let journal = self.outbox_journal(&self.entity_type);
            let records = journal
                .read(OUTBOX_KEYSPACE, (start, Bound::Unbounded))
                .await?;
            let decode = |(_, record): (u64, Vec<u8>)| {
                let corrupt = || StorageError("a letter can't be read".to_owned());
                postcard::from_bytes(&record).map_err(|_| JournalError::from(corrupt()).into())
            };
            records.into_iter().map(decode).collect()
        })
    }
}
