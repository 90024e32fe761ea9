//! [`Journaled`]: entity state that is persisted as events and rebuilt by replaying them.

use std::fmt;
use std::sync::Arc;

use greenroom::codec::{self, CodecError, Stored};
use greenroom::{Actor, Context, Reply};
use greenroom_protocols_core::{Epoch, Fenced};
use greenroom_resilience::deadline;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::outbox::OutboxBatch;
use super::pipeline::{MAX_BATCH_SIZE, Pipeline};
use super::store::{AppendRequest, EncodedRecord, EventError, EventStore, EventStream};
#[cfg(feature = "testkit")]
use super::testkit::EventSourcedTestKit;
use crate::sharding::ShardLease;

/// The number of events between snapshots. This bounds recovery to a few kilobytes of events,
/// however long the entity's history is.
const SNAPSHOT_INTERVAL: u64 = 100;

/// State that is built by applying a sequence of events (event sourcing).
pub trait EventSourced: Default + Serialize + DeserializeOwned + Send + 'static {
    /// The type of the events that change the state.
    type Event: Serialize + DeserializeOwned + Send;

    /// The schema version of events. Raise it for an [incompatible change](codec), and implement
    /// [`migrate`](Self::migrate). Default: 1.
    const VERSION: u32 = 1;

    /// The schema version of snapshots, which replace the stored events every 100 events. Raise it
    /// for an incompatible change to the state type, and implement
    /// [`migrate_snapshot`](Self::migrate_snapshot). Default: 1.
    const SNAPSHOT_VERSION: u32 = 1;

    /// Applies `event` to the state. An event is a fact and cannot be rejected here, so validate
    /// commands before appending it.
    fn apply(&mut self, event: &Self::Event);

    /// Converts an event of another [`VERSION`](Self::VERSION).
    ///
    /// # Errors
    ///
    /// Fails by default. Recovery of the entity then fails.
    fn migrate(event: Stored<'_>) -> Result<Self::Event, CodecError> {
        event.unsupported()
    }

    /// Converts a snapshot of another [`SNAPSHOT_VERSION`](Self::SNAPSHOT_VERSION).
    ///
    /// # Errors
    ///
    /// Fails by default. Recovery of the entity then fails.
    fn migrate_snapshot(snapshot: Stored<'_>) -> Result<Self, CodecError> {
        snapshot.unsupported()
    }
}

/// The durable state of an event-sourced entity. Each event is persisted before its reply is sent.
///
/// Loads and writes ignore the caller's [deadline](deadline::Deadline). A write that failed because
/// one caller gave up would fail the entity, and with it the messages of all other callers.
///
/// See the [module documentation](super) for an example.
#[doc(
    alias = "EventSourcedBehavior",
    alias = "PersistentActor",
    alias = "JournaledGrain"
)]
pub struct Journaled<S: EventSourced> {
    state: S,
    /// The total number of events applied to `state`.
    seq: u64,
    /// The number of events that the latest snapshot covers.
    snapshot_seq: u64,
    is_recovered: bool,
    entity: String,
    ownership: Ownership,
    store: Arc<dyn EventStore>,
    /// The background writes, once an event has been submitted.
    pipeline: Option<Arc<Pipeline>>,
}

enum Ownership {
    Leased(ShardLease),
    /// The entity is not sharded, so it has no other possible owner.
    Local,
}

impl<S: EventSourced> Journaled<S> {
    /// Creates the state of the sharded entity with key `entity`. Its writes are fenced by `lease`.
    /// Call [`recover`](Self::recover) before using it.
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

    /// Creates the state of the entity with key `entity`, which always runs on the same node. Call
    /// [`recover`](Self::recover) before using it.
    pub fn local(store: &Arc<impl EventStore>, entity: &(impl ToString + ?Sized)) -> Self {
        Self::from_parts(Arc::clone(store) as _, entity.to_string(), Ownership::Local)
    }

    /// Creates an in-memory state with `events` already applied, for tests. The returned
    /// [`EventSourcedTestKit`] records the events and outbox messages appended afterward.
    ///
    /// # Panics
    ///
    /// Panics if an event cannot be encoded.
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
            pipeline: None,
        }
    }

    /// Encodes a snapshot of the state. Returns `None` if it could not be decoded again: a snapshot
    /// replaces the events, so the state would be lost.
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

    /// Rebuilds the state from the latest snapshot and the events after it. Call this in the
    /// actor's `started` hook, before any other method.
    ///
    /// # Errors
    ///
    /// Returns an [`EventError`] if the store fails, this node no longer owns the entity, or a
    /// record cannot be decoded. A decoding error names the event.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the state is unusable until a later call to `recover` succeeds.
    pub async fn recover(&mut self) -> Result<(), EventError> {
        self.is_recovered = false;
        // Whether or not the submitted events were stored, the stream tells.
        drop(self.finish_writes().await);
        self.pipeline = None;
        let load = self.store.load(&self.entity, self.owner_epoch()?);
        let stream = deadline::none(load).await?;
        self.seq = stream.len();
        self.snapshot_seq = stream.snapshot_seq;
        self.state = replay(&stream, &self.entity)?;
        self.is_recovered = true;
        Ok(())
    }

    /// Persists and applies `event`, and returns the new state once the event is durable.
    ///
    /// The event is applied in its decoded form, so the state is the same after a restart. For
    /// example, a field with `#[serde(skip)]` has its default.
    ///
    /// # Errors
    ///
    /// After [`EventError::Codec`], nothing has changed. After any other [`EventError`], the event
    /// may or may not be stored. Fail the actor in that case, so that the next instance
    /// [recovers](Self::recover) the stored state.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the event may or may not be stored, and the state must be
    /// recovered as after an error.
    pub async fn append(&mut self, event: S::Event) -> Result<&S, EventError> {
        self.append_with_outbox(event, OutboxBatch::default()).await
    }

    /// Like [`append`](Self::append), but also commits `outbox` atomically with the event
    /// (transactional outbox).
    ///
    /// Messages that `outbox` sends are delivered until they are consumed. If `outbox` consumes a
    /// message that was already consumed, the event is discarded and the stored state is returned,
    /// so a redelivered message takes effect only once.
    ///
    /// # Errors
    ///
    /// See [`append`](Self::append).
    ///
    /// # Cancel safety
    ///
    /// See [`append`](Self::append).
    pub async fn append_with_outbox(
        &mut self,
        event: S::Event,
        outbox: OutboxBatch,
    ) -> Result<&S, EventError> {
        self.finish_writes().await?;
        let (owner_epoch, request) = self.begin_append(&event, outbox)?;
        let request = Fenced::new(owner_epoch, request);
        match deadline::none(self.store.append(&self.entity, request)).await {
            // A duplicate delivery: the first one is already stored. Reload to discard the event
            // applied above.
            Err(EventError::AlreadyConsumed) => self.recover().await?,
            result => result?,
        }
        self.is_recovered = true;
        Ok(&self.state)
    }

    /// Applies `event` at once, persists it in the background, and sends `reply` once it is
    /// durable. `respond` computes the reply from the state right after the event.
    ///
    /// The actor handles further messages in the meantime, and the events that it submits during
    /// one write share the next one. Use this for a busy entity, which [`append`](Self::append)
    /// limits to one event per round trip to the store. Waits only while the next write is full, at
    /// 100 events or 512 KiB.
    ///
    /// [`state`](Self::state) includes submitted events that are not durable yet, which is what the
    /// next command must be validated against. Call [`flush`](Self::flush) before revealing that
    /// state in any other way. See [busy entities](super#busy-entities) for an example.
    ///
    /// # Errors
    ///
    /// Same as [`append`](Self::append). If a background write fails, the replies of its events and
    /// of all later ones are dropped, and the next call of any method but
    /// [`recover`](Self::recover) returns the error.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the event is not stored, and the state must be recovered.
    pub async fn submit<A: Actor, R: Send + 'static>(
        &mut self,
        event: S::Event,
        reply: Reply<R>,
        respond: impl FnOnce(&S) -> R,
        ctx: &mut Context<A>,
    ) -> Result<(), EventError> {
        let (owner_epoch, request) = self.begin_append(&event, OutboxBatch::default())?;
        let response = respond(&self.state);
        let pipeline = self.pipeline.get_or_insert_default();
        let pushed = pipeline.push(request, Box::new(move || reply.send(response)));
        if let Some(writer) = pushed.await? {
            let write = writer.run(Arc::clone(&self.store), self.entity.clone(), owner_epoch);
            // A task of the actor, so that passivation and a handoff wait for it.
            ctx.spawn_task(write)?;
        }
        self.is_recovered = true;
        Ok(())
    }

    /// Waits until all [submitted](Self::submit) events are durable, and returns the state.
    ///
    /// # Errors
    ///
    /// Same as [`state`](Self::state).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the writes continue.
    pub async fn flush(&mut self) -> Result<&S, EventError> {
        self.finish_writes().await?;
        self.state()
    }

    async fn finish_writes(&mut self) -> Result<(), EventError> {
        match &self.pipeline {
            Some(pipeline) => pipeline.flush().await,
            None => Ok(()),
        }
    }

    /// Applies `event`, and returns the request that stores it. The state is unusable until the
    /// caller sets `is_recovered`.
    fn begin_append(
        &mut self,
        event: &S::Event,
        outbox: OutboxBatch,
    ) -> Result<(Epoch<u32>, AppendRequest), EventError> {
        let record = outbox
            .validate()
            .and_then(|()| codec::round_trip(S::VERSION, event));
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
            // A larger state gets no snapshot, and its events are retained.
            snapshot: snapshot.filter(|it| it.0.len() + record.0.len() <= MAX_BATCH_SIZE),
            events: vec![record],
            outbox,
        };
        self.seq += 1;
        if request.snapshot.is_some() {
            self.snapshot_seq = self.seq;
        }
        Ok((owner_epoch, request))
    }

    /// Returns the current state, provided that no other node can have appended an event. It
    /// includes [submitted](Self::submit) events that are not durable yet.
    ///
    /// Each call checks the shard lease against the clock. If the process pauses right after the
    /// call, the state can be stale by the length of the pause.
    ///
    /// # Errors
    ///
    /// Returns [`EventError::OwnershipLost`] if the lease is no longer valid,
    /// [`EventError::RecoveryRequired`] if the state has not been recovered, or the error of a
    /// background write.
    pub fn state(&self) -> Result<&S, EventError> {
        self.pipeline.as_deref().map_or(Ok(()), Pipeline::check)?;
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
