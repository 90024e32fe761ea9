//! [`Journaled`]: a state that is what its events have made of it.

use std::fmt;
use std::sync::Arc;

use greenroom::codec::{self, CodecError, Stored};
use greenroom_protocols_core::{Epoch, Fenced};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::kit::Kit;
use super::letter::Mail;
use super::store::{Entry, EventError, EventStore, Record, Story};
use crate::entities::Seat;

/// After so many events the state is written down in their place: an entity that wakes reads some
/// kilobytes then, whatever has happened to it.
const EVENTS: u64 = 100;

/// Bytes of a state and the event before it, which go into a log together: half of what a command
/// of one may have. The events of larger states stay.
const STATE_MAX: usize = 512 << 10;

/// A state that is what its events have made of it (event sourcing).
pub trait EventSourced: Default + Serialize + DeserializeOwned + Send + 'static {
    /// What can happen.
    type Event: Serialize + DeserializeOwned + Send;

    /// The schema version of events. Raise it for an [incompatible change](codec), and implement
    /// [`migrate`](Self::migrate). Default: 1.
    const VERSION: u32 = 1;

    /// Which version of states this is: every hundred events one is written down in their place.
    const STATE_VERSION: u32 = 1;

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
    fn migrate_state(state: Stored<'_>) -> Result<Self, CodecError> {
        state.unsupported()
    }
}

/// The state of an entity, which outlives it: each event is kept before it counts.
///
/// The [module](super) has an example.
pub struct Journaled<S: EventSourced> {
    state: S,
    /// How many events have made it.
    events: u64,
    /// Since when all of them are kept one by one.
    before: u64,
    is_loaded: bool,
    entity: String,
    holder: Holder,
    store: Arc<dyn EventStore>,
}

enum Holder {
    Seat(Seat),
    /// There is no other.
    Only,
}

impl<S: EventSourced> Journaled<S> {
    /// That of an entity that has this key, and moves from node to node. It has to be
    /// [loaded](Self::load).
    pub fn new(
        store: &Arc<impl EventStore>,
        entity: &(impl ToString + ?Sized),
        seat: Seat,
    ) -> Self {
        Self::of(
            Arc::clone(store) as _,
            entity.to_string(),
            Holder::Seat(seat),
        )
    }

    /// That of an entity that is at one node alone.
    pub fn local(store: &Arc<impl EventStore>, entity: &(impl ToString + ?Sized)) -> Self {
        Self::of(Arc::clone(store) as _, entity.to_string(), Holder::Only)
    }

    /// For tests: one to which this has happened, with a [`Kit`] that tells what happens then.
    ///
    /// # Panics
    ///
    /// When an event can't be written.
    pub fn given(events: impl IntoIterator<Item = S::Event>) -> (Self, Kit<S>) {
        let (mut state, kit) = (S::default(), Kit::default());
        let write = |event| {
            let (record, event) =
                codec::round_trip(S::VERSION, &event).expect("cannot encode a given event");
            state.apply(&event);
            Record(record)
        };
        let events: Vec<_> = events.into_iter().map(write).collect();
        let count = events.len() as u64;
        let mut journaled = Self::of(kit.store(events), String::new(), Holder::Only);
        (journaled.state, journaled.events, journaled.is_loaded) = (state, count, true);
        (journaled, kit)
    }

    fn of(store: Arc<dyn EventStore>, entity: String, holder: Holder) -> Self {
        Self {
            state: S::default(),
            events: 0,
            before: 0,
            is_loaded: false,
            entity,
            holder,
            store,
        }
    }

    /// Returns a snapshot, unless it could not be read back: it replaces the events.
    fn snapshot(&self) -> Option<Record> {
        let snapshot = codec::encode(S::STATE_VERSION, &self.state);
        if let Err(error) = &snapshot {
            tracing::error!(entity = self.entity, %error, "snapshot failed; the events are kept");
        }
        snapshot.ok().map(Record)
    }

    fn holder(&self) -> Result<Epoch<u32>, EventError> {
        match &self.holder {
            Holder::Seat(seat) => seat.epoch().ok_or(EventError::Moved),
            Holder::Only => Ok(Epoch::first(0)),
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
    pub async fn load(&mut self) -> Result<(), EventError> {
        self.is_loaded = false;
        let story = self.store.load(&self.entity, self.holder()?).await?;
        self.events = story.len();
        self.before = story.before;
        self.state = replay(&story, &self.entity)?;
        self.is_loaded = true;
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
        self.append_with(event, Mail::default()).await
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
    pub async fn append_with(&mut self, event: S::Event, mail: Mail) -> Result<&S, EventError> {
        let written = mail
            .check()
            .and_then(|()| codec::round_trip(S::VERSION, &event));
        let (written, event) =
            written.map_err(|error| in_event(error, self.events, &self.entity))?;
        let written = Record(written);
        if !std::mem::replace(&mut self.is_loaded, false) {
            return Err(EventError::Failed);
        }
        let holder = self.holder()?;
        self.state.apply(&event);
        let is_time = (self.events + 1 - self.before).is_multiple_of(EVENTS);
        let state = is_time.then(|| self.snapshot()).flatten();
        let entry = Entry {
            after: self.events,
            state: state.filter(|it| it.0.len() + written.0.len() <= STATE_MAX),
            events: vec![written],
            mail,
        };
        let is_state = entry.state.is_some();
        let entry = Fenced::new(holder, entry);
        match self.store.append(&self.entity, entry).await {
            // It has happened before, and is part of the state without this.
            Err(EventError::Taken) => {
                self.load().await?;
                return Ok(&self.state);
            }
            kept => kept?,
        }
        self.events += 1;
        if is_state {
            self.before = self.events;
        }
        self.is_loaded = true;
        Ok(&self.state)
    }

    /// What came of all events, if no other node can have added one.
    ///
    /// The clock is read at each use. Who stands still right after it gives an answer that is as
    /// old as that.
    ///
    /// # Errors
    ///
    /// [`EventError::Moved`], and [`Failed`](EventError::Failed) if it is not loaded.
    pub fn state(&self) -> Result<&S, EventError> {
        match self.is_loaded {
            true => self.holder().map(|_| &self.state),
            false => Err(EventError::Failed),
        }
    }
}

fn in_event(error: CodecError, number: u64, entity: &str) -> CodecError {
    error.in_record(format_args!("event {number} of entity {entity:?}"))
}

/// Rebuilds the state from the snapshot and the events after it.
fn replay<S: EventSourced>(story: &Story, entity: &str) -> Result<S, CodecError> {
    let mut state = match &story.state {
        Some(Record(snapshot)) => codec::decode(snapshot, S::STATE_VERSION, S::migrate_state)
            .map_err(|error| error.in_record(format_args!("snapshot of entity {entity:?}")))?,
        None => S::default(),
    };
    for (number, Record(event)) in (story.before..).zip(&story.events) {
        let event = codec::decode(event, S::VERSION, S::migrate);
        state.apply(&event.map_err(|error| in_event(error, number, entity))?);
    }
    Ok(state)
}

impl<S: EventSourced> fmt::Debug for Journaled<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journaled")
            .field("entity", &self.entity)
            .field("events", &self.events)
            .finish_non_exhaustive()
    }
}
