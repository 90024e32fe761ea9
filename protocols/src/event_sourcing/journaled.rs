//! [`Journaled`]: a state that is what its events have made of it.

use std::fmt;
use std::sync::Arc;

use greenroom::codec::{self, CodecError, Stored};
use greenroom_protocols_core::{Epoch, Fenced};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::outbox::OutboxBatch;
use super::store::{AppendRequest, EncodedRecord, EventError, EventStore, EventStream};
#[cfg(feature = "testkit")]
use super::testkit::EventSourcedTestKit;
use crate::sharding::ShardLease;

/// After so many events the state is written down in their place: an entity that wakes reads some
/// kilobytes then, whatever has happened to it.
const SNAPSHOT_INTERVAL: u64 = 100;

/// Bytes of a state and the event before it, which go into a log together: half of what a command
/// of one may have. The events of larger states stay.
const MAX_SNAPSHOT_SIZE: usize = 512 << 10;

/// A state that is what its events have made of it (event sourcing).
pub trait EventSourced: Default + Serialize + DeserializeOwned + Send + 'static {
    /// What can happen.
    type Event: Serialize + DeserializeOwned + Send;

    /// The schema version of events. Raise it for an [incompatible change](codec), and implement
    /// [`migrate`](Self::migrate). Default: 1.
    const VERSION: u32 = 1;

    /// Which version of states this is: every hundred events one is written down in their place.
    const SNAPSHOT_VERSION: u32 = 1;

    /// Something has happened. It can't be refused any more.
    fn apply(&mut self, event: &Self::Event);

    /// Converts an event of another [`VERSION`](Self::VERSION).
    ///
    /// # Errors
    ///
    /// Fails by default. The entity then does not load.
    fn migrate(event: Stored<'_>) -> Result<Self::Event, CodecError> {
        event.unsupported()
    }

    /// Converts a snapshot of another [`STATE_VERSION`](Self::STATE_VERSION).
    ///
    /// # Errors
    ///
    /// Fails by default. The entity then does not load.
    fn migrate_snapshot(snapshot: Stored<'_>) -> Result<Self, CodecError> {
        snapshot.unsupported()
    }
}

/// The state of an entity, which outlives it: each event is kept before it counts.
///
/// The [module](super) has an example.
#[doc(
    alias = "EventSourcedBehavior",
    alias = "PersistentActor",
    alias = "JournaledGrain"
)]
pub struct Journaled<S: EventSourced> {
    state: S,
    /// How many events have made it.
    seq: u64,
    /// Since when all of them are kept one by one.
    snapshot_seq: u64,
    is_recovered: bool,
    entity: String,
    ownership: Ownership,
    store: Arc<dyn EventStore>,
}

enum Ownership {
    Leased(ShardLease),
    /// There is no other.
    Local,
}

impl<S: EventSourced> Journaled<S> {
    /// That of an entity that has this key, and moves from node to node. It has to be
    /// [loaded](Self::load).
    pub fn new(
        store: &Arc<impl EventStore>,
        entity: &(impl ToString + ?Sized),
        lease: ShardLease,
    ) -> Self {
        Self::from_parts(
            Arc::clone(store) as _,
            entity.to_string(),
            Ownership::Leased(lease),
        )
    }

    /// That of an entity that is at one node alone.
    pub fn local(store: &Arc<impl EventStore>, entity: &(impl ToString + ?Sized)) -> Self {
        Self::from_parts(Arc::clone(store) as _, entity.to_string(), Ownership::Local)
    }

    /// For tests: one to which this has happened, with a [`EventSourcedTestKit`] that tells what happens then.
    ///
    /// # Panics
    ///
    /// When an event can't be written.
    #[cfg(feature = "testkit")]
    pub fn given(events: impl IntoIterator<Item = S::Event>) -> (Self, EventSourcedTestKit<S>) {
        let (mut state, kit) = (S::default(), EventSourcedTestKit::default());
        let encode = |event| {
            let (record, event) =
                codec::round_trip(S::VERSION, &event).expect("cannot encode a given event");
            state.apply(&event);
            EncodedRecord(record)
        };
        let events: Vec<_> = events.into_iter().map(encode).collect();
        let count = events.len() as u64;
        let mut journaled = Self::from_parts(kit.store(events), String::new(), Ownership::Local);
        (journaled.state, journaled.seq, journaled.is_recovered) = (state, count, true);
        (journaled, kit)
    }

    fn from_parts(store: Arc<dyn EventStore>, entity: String, ownership: Ownership) -> Self {
        Self {
            state: S::default(),
            seq: 0,
            snapshot_seq: 0,
            is_recovered: false,
            entity,
            ownership,
            store,
        }
    }

    /// Returns a snapshot, unless it could not be read back: it replaces the events.
    fn snapshot(&self) -> Option<EncodedRecord> {
        let snapshot = codec::encode(S::SNAPSHOT_VERSION, &self.state);
        if let Err(error) = &snapshot {
            tracing::error!(entity = self.entity, %error, "snapshot failed; the events are kept");
        }
        snapshot.ok().map(EncodedRecord)
    }

    fn owner_epoch(&self) -> Result<Epoch<u32>, EventError> {
        match &self.ownership {
            Ownership::Leased(lease) => lease.epoch().ok_or(EventError::OwnershipLost),
            Ownership::Local => Ok(Epoch::first(0)),
        }
    }

    /// Reads all that has happened: in `started`, before anything else.
    ///
    /// # Errors
    ///
    /// [`EventError`], which names an event that can't be read.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it is not loaded.
    pub async fn recover(&mut self) -> Result<(), EventError> {
        self.is_recovered = false;
        let stream = self.store.load(&self.entity, self.owner_epoch()?).await?;
        self.seq = stream.len();
        self.snapshot_seq = stream.snapshot_seq;
        self.state = replay(&stream, &self.entity)?;
        self.is_recovered = true;
        Ok(())
    }

    /// Lets something happen: once it is kept, it is part of the state.
    ///
    /// The event is applied as it reads back, so the state is the same after a restart. For example,
    /// a field with `#[serde(skip)]` has its default.
    ///
    /// # Errors
    ///
    /// [`EventError`]: it may be kept or not. Fail then, so that the next instance
    /// [loads](Self::load) what is. After [`EventError::Codec`] nothing has changed.
    ///
    /// # Cancel safety
    ///
    /// Dropped, as on an error.
    pub async fn append(&mut self, event: S::Event) -> Result<&S, EventError> {
        self.append_with_outbox(event, OutboxBatch::default()).await
    }

    /// Lets something happen that others are told for certain, or that comes of what this one was
    /// told: that happens once, however often the letter comes.
    ///
    /// # Errors
    ///
    /// As of [`append`](Self::append).
    ///
    /// # Cancel safety
    ///
    /// As of [`append`](Self::append).
    pub async fn append_with_outbox(
        &mut self,
        event: S::Event,
        outbox: OutboxBatch,
    ) -> Result<&S, EventError> {
        let record = outbox
            .validate()
            .and_then(|()| codec::round_trip(S::VERSION, &event));
        let (record, event) =
            record.map_err(|error| with_event_context(error, self.seq, &self.entity))?;
        let record = EncodedRecord(record);
        if !std::mem::replace(&mut self.is_recovered, false) {
            return Err(EventError::RecoveryRequired);
        }
        let owner_epoch = self.owner_epoch()?;
        self.state.apply(&event);
        let is_snapshot_due = (self.seq + 1 - self.snapshot_seq).is_multiple_of(SNAPSHOT_INTERVAL);
        let snapshot = is_snapshot_due.then(|| self.snapshot()).flatten();
        let request = AppendRequest {
            expected_seq: self.seq,
            snapshot: snapshot
                .filter(|snapshot| snapshot.0.len() + record.0.len() <= MAX_SNAPSHOT_SIZE),
            events: vec![record],
            outbox,
        };
        let has_snapshot = request.snapshot.is_some();
        let request = Fenced::new(owner_epoch, request);
        match self.store.append(&self.entity, request).await {
            // It has happened before, and is part of the state without this.
            Err(EventError::AlreadyConsumed) => {
                self.recover().await?;
                return Ok(&self.state);
            }
            result => result?,
        }
        self.seq += 1;
        if has_snapshot {
            self.snapshot_seq = self.seq;
        }
        self.is_recovered = true;
        Ok(&self.state)
    }

    /// What came of all events, if no other node can have added one.
    ///
    /// The clock is read at each use. Who stands still right after it gives an answer that is as
    /// old as that.
    ///
    /// # Errors
    ///
    /// [`EventError::OwnershipLost`], and [`Failed`](EventError::Failed) if it is not loaded.
    pub fn state(&self) -> Result<&S, EventError> {
        match self.is_recovered {
            true => self.owner_epoch().map(|_| &self.state),
            false => Err(EventError::RecoveryRequired),
        }
    }
}

fn with_event_context(error: CodecError, seq: u64, entity: &str) -> CodecError {
    error.in_record(format_args!("event {seq} of entity {entity:?}"))
}

/// Rebuilds the state from the snapshot and the events after it.
fn replay<S: EventSourced>(stream: &EventStream, entity: &str) -> Result<S, CodecError> {
    let mut state = match &stream.snapshot {
        Some(EncodedRecord(snapshot)) => {
            codec::decode(snapshot, S::SNAPSHOT_VERSION, S::migrate_snapshot)
                .map_err(|error| error.in_record(format_args!("snapshot of entity {entity:?}")))?
        }
        None => S::default(),
    };
    for (seq, EncodedRecord(event)) in (stream.snapshot_seq..).zip(&stream.events) {
        let event = codec::decode(event, S::VERSION, S::migrate);
        state.apply(&event.map_err(|error| with_event_context(error, seq, entity))?);
    }
    Ok(state)
}

impl<S: EventSourced> fmt::Debug for Journaled<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journaled")
            .field("entity", &self.entity)
            .field("seq", &self.seq)
            .finish_non_exhaustive()
    }
}
