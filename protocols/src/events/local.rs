//! [`LocalEvents`]: events in the journals of a node.

use std::mem;
use std::ops::Bound;

use futures::future::BoxFuture;
use greenroom_protocols_core::placement::hash_of;
use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};

use super::letter::{Letter, LetterId};
use super::store::{Entry, EventError, EventStore, Record, Story};
use crate::journal::{Batch, Journal, JournalError, Journals, Place, StorageError};

/// Of an entity's journal: its key, what came of the events that are not kept any more, and the
/// others by their numbers.
const KEY: u8 = 0;
const STATE: u8 = 1;
const EVENTS: u8 = 2;

/// Of the journal of a kind: letters to its entities, by hashes of their names.
const LETTERS: u8 = 3;

/// Events in the journals of one node: for entities that never leave it, since no other node can
/// read them. They are lost with its disk.
///
/// What many entities append at the same time goes to the disk together.
#[derive(Debug, Clone)]
pub struct LocalEvents {
    journals: Journals,
    kind: String,
}

impl LocalEvents {
    /// Those of entities of this kind, in journals that keep events alone.
    #[must_use]
    pub fn new(journals: &Journals, kind: impl Into<String>) -> Self {
        Self {
            journals: journals.clone(),
            kind: kind.into(),
        }
    }

    /// What an entity is called in its journal, which has a hash of that as its number.
    fn name(&self, entity: &str) -> String {
        format!("greenroom/events/{}/{entity}", self.kind)
    }

    fn letters_to(&self, kind: &str) -> Journal {
        self.journals
            .journal(format_args!("greenroom/outbox/{kind}"))
    }

    async fn read(&self, name: String) -> Result<Story, EventError> {
        let journal = self.journals.journal(&name);
        match &journal.read(KEY, ..).await?[..] {
            [] => return Ok(Story::default()),
            [(_, known)] if *known == name.as_bytes() => {}
            // One in billions of billions.
            _ => return Err(EventError::Conflict),
        }
        let mut story = Story::default();
        for (before, state) in journal.read(STATE, ..).await? {
            (story.before, story.state) = (before, Some(Record(state)));
        }
        for (number, event) in journal.read_all(EVENTS).await? {
            if number != story.len() {
                return Err(EventError::Missing(story.len()));
            }
            story.events.push(Record(event));
        }
        Ok(story)
    }

    async fn write(&self, entity: String, mut entry: Entry) -> Result<(), EventError> {
        let (mail, name) = (mem::take(&mut entry.mail), self.name(&entity));
        let mut batches = Vec::new();
        if let Some(letter) = &mail.takes {
            let (journal, place) = (self.letters_to(&self.kind), hash_of(&letter.0));
            if journal.read(LETTERS, place..=place).await?.is_empty() {
                return Err(EventError::Taken);
            }
            let mut batch = Batch::default();
            batch.remove(LETTERS, place..=place);
            batches.push((journal, batch));
        }
        for (kind, letter) in mail.letters(&self.kind, &entity, entry.after) {
            let written = postcard::to_allocvec(&letter).expect("a letter has a form");
            let mut batch = Batch::default();
            batch.put(LETTERS, hash_of(&letter.id.0), written);
            batches.push((self.letters_to(&kind), batch));
        }
        let journal = self.journals.journal(&name);
        // Another handle to the same entity may have appended since this one loaded.
        let from =
            |shelf, index| Place::new(&name, shelf, index)..=Place::new(&name, shelf, u64::MAX);
        let later = vec![
            from(EVENTS, entry.after),
            from(STATE, entry.after.saturating_add(1)),
        ];
        batches.push((journal, events(name, &entry)));
        match self.journals.write_if_vacant(later, batches).await? {
            true => Ok(()),
            false => Err(EventError::Conflict),
        }
    }
}

/// What an entry changes in the journal of an entity.
fn events(name: String, entry: &Entry) -> Batch {
    let mut batch = Batch::default();
    if entry.after == 0 {
        batch.put(KEY, 0, name.into_bytes());
    }
    let after = entry.after + entry.events.len() as u64;
    if let Some(state) = &entry.state {
        batch.remove(STATE, ..);
        batch.put(STATE, after, state.0.clone());
        batch.remove(EVENTS, ..);
    } else {
        for (number, event) in (entry.after..).zip(&entry.events) {
            batch.put(EVENTS, number, event.0.clone());
        }
    }
    batch
}

impl EventStore for LocalEvents {
    fn load(&self, entity: &str, _: Epoch<u32>) -> BoxFuture<'_, Result<Story, EventError>> {
        Box::pin(self.read(self.name(entity)))
    }

    fn append(
        &self,
        entity: &str,
        entry: Fenced<Entry, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>> {
        let entity = entity.to_owned();
        // There is no other holder.
        let entry = FenceGuard::new(*entry.epoch().scope(), 0).admit(entry);
        Box::pin(async move { self.write(entity, entry?).await })
    }

    fn letters(&self, after: Option<LetterId>) -> BoxFuture<'_, Result<Vec<Letter>, EventError>> {
        let from = after.map_or(Bound::Unbounded, |it| Bound::Excluded(hash_of(&it.0)));
        Box::pin(async move {
            let journal = self.letters_to(&self.kind);
            let records = journal.read(LETTERS, (from, Bound::Unbounded)).await?;
            let letter = |(_, record): (u64, Vec<u8>)| {
                let damaged = || StorageError("a letter can't be read".to_owned());
                postcard::from_bytes(&record).map_err(|_| JournalError::from(damaged()).into())
            };
            records.into_iter().map(letter).collect()
        })
    }
}
