//! [`EventStore`]: what events are kept in.

use std::fmt;

use futures::future::BoxFuture;
use greenroom::codec::CodecError;
use greenroom_protocols_core::{Epoch, Fenced, NotAdmitted};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::letter::{Letter, LetterId, Mail};
use crate::journal::JournalError;
use crate::log::ProposeError;

/// So many letters are read at a time.
pub(super) const PAGE: usize = 1_000;

/// Keeps the events of entities of one kind, each in its order: a replicated log, a file, a
/// database.
pub trait EventStore: fmt::Debug + Send + Sync + 'static {
    /// What is kept of an entity. From now on nothing is taken any more that an earlier holder of
    /// its shard wants to append.
    fn load(&self, entity: &str, holder: Epoch<u32>) -> BoxFuture<'_, Result<Story, EventError>>;

    /// Appends to what is kept of an entity, and waits until that is durable. What it says of
    /// letters is done together with that, or not at all.
    fn append(
        &self,
        entity: &str,
        entry: Fenced<Entry, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>>;

    /// Letters to entities of this kind that were not taken, in an order that stays: some of them,
    /// from the first one after this, and none if there are no more.
    fn letters(&self, after: Option<LetterId>) -> BoxFuture<'_, Result<Vec<Letter>, EventError>>;
}

/// An event or a snapshot, as [`codec::encode`](greenroom::codec::encode) wrote it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record(#[serde(with = "serde_bytes")] pub Vec<u8>);

/// What is kept of an entity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Story {
    /// How many events came before those that are here.
    pub before: u64,
    /// What came of them, if there were any.
    pub state: Option<Record>,
    /// The events since then.
    pub events: Vec<Record>,
}

/// What is appended to a [`Story`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// How many events there were before. Others would mean that somebody else has appended some.
    pub after: u64,
    /// What has happened.
    pub events: Vec<Record>,
    /// What came of all of it: then the events themselves are not needed any more.
    pub state: Option<Record>,
    /// The letter that it takes, and those that it writes.
    pub mail: Mail,
}

/// Why an entity's events were not kept, or can't be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EventError {
    /// Another node has the entity by now, or may have it. Or the log of shards has begun anew: see
    /// [there](super#when-all-nodes-are-lost).
    #[error("the entity is at another node by now, or the log of shards has begun anew")]
    Moved,
    /// Somebody else has appended something: load it again.
    #[error("there are other events than this entity knows: load them")]
    Conflict,
    /// An event, a snapshot or an outbox message cannot be encoded or decoded. Nothing was written.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// An event is not there, and later ones are.
    #[error("event {0} is missing")]
    Missing(u64),
    /// The letter that this comes of was taken before.
    #[error("the letter was taken before")]
    Taken,
    /// What had failed left open what is kept.
    #[error("an event before failed: load them again")]
    Failed,
    /// The log that keeps them does not work. They may be kept or not.
    #[error(transparent)]
    Log(#[from] ProposeError),
    /// The journal that keeps them does not work. They may be kept or not.
    #[error(transparent)]
    Journal(#[from] JournalError),
}

impl From<NotAdmitted<u32>> for EventError {
    fn from(_: NotAdmitted<u32>) -> Self {
        Self::Moved
    }
}

impl Story {
    /// How many events there have been.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.before + self.events.len() as u64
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
    pub fn append(&mut self, entry: Entry) -> Result<(), EventError> {
        if entry.after != self.len() {
            return Err(EventError::Conflict);
        }
        self.events.extend(entry.events);
        if let Some(state) = entry.state {
            (self.before, self.state) = (self.len(), Some(state));
            self.events.clear();
        }
        Ok(())
    }
}
