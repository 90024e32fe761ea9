//! [`Activation`]: an entity in memory. It turns records into a state, and changes into records.

use std::future::poll_fn;
use std::mem::take;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use greenroom::Failure;
use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;
use greenroom_resilience::deadline::Deadline;
use siphasher::sip128::SipHasher13;
use tokio::time::timeout;

use super::dispatcher::Route;
use super::entity::Output;
use super::host::Host;
use super::instance::AnyInstance;
use super::records::{
    Address, Body, Destination, EntityKeys, Position, Queued, ShardKey, StateKey, StoredEvent,
    StoredSnapshot, Timer, decode, encode, successor,
};
use super::schedule::{Tick, system_time};
use super::shard::{Commit, Ownership};
use super::wire::{Refusal, Response, Updates};

/// The records in the first and in further pages of a load. The first is short, because it may
/// have events that the snapshot includes.
const PAGE_LENS: [usize; 2] = [16, 512];

/// What has caused a command.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    Call,
    /// A message, and the timeout of its handler.
    Message(Duration),
    /// A timer, its command, and the timeout of its handler.
    Timer(&'a Timer, &'a Bytes, Duration),
}

pub(super) struct Activation {
    pub(super) instance: Box<dyn AnyInstance>,
    /// The number of events, or of changes to a state without events.
    pub(super) revision: u64,
    /// The revision of the stored snapshot.
    snapshot_revision: u64,
    /// The hash of the stored state, if it has no events.
    digest: [u64; 2],
    /// The subscribers that wait for the next change.
    followers: Vec<Response<Updates>>,
}

/// What changes in memory once a commit has been accepted.
pub(super) struct Prepared {
    revision: u64,
    snapshot_revision: u64,
    digest: [u64; 2],
    timers: Vec<(String, Option<Position>)>,
    updates: Option<Updates>,
}

pub(super) fn digest(bytes: &[u8]) -> [u64; 2] {
    let hash = SipHasher13::new().hash(bytes);
    [hash.h1, hash.h2]
}

fn run_user_code<T>(code: impl FnOnce() -> Result<T, CodecError>) -> Result<T, Refusal> {
    Ok(catch_panic(code).map_err(Refusal::failed)??)
}

impl Activation {
    /// Reads the entity `key`. Its earlier commits must be acknowledged.
    pub(super) async fn load(
        host: &Host,
        ownership: Ownership,
        key: &str,
    ) -> Result<Box<Self>, Refusal> {
        let mut this = Box::new(Self {
            instance: run_user_code(|| (host.factory)(key))?,
            revision: 0,
            snapshot_revision: 0,
            digest: [0; 2],
            followers: Vec::new(),
        });
        let (keys, mut limit) = (EntityKeys(key), PAGE_LENS[0]);
        let mut range = keys.state();
        loop {
            let page = host.scan(ownership, range.clone(), limit).await?;
            for (record, value) in &page.records {
                let describe = format_args!("entity {}/{key}", host.name);
                let mut restore = || this.restore(keys.decode(record)?, value);
                run_user_code(|| restore().map_err(|error| error.in_record(describe)))?;
            }
            match page.records.last() {
                Some((last, _)) if page.has_more => range.start = successor(last),
                _ => break,
            }
            if this.revision > 0 {
                range.start = range.start.max(keys.event(this.revision + 1));
            }
            limit = PAGE_LENS[1];
        }
        if !this.instance.has_events() {
            this.digest = digest(&run_user_code(|| this.instance.encode_state())?);
        }
        Ok(this)
    }

    fn restore(&mut self, key: StateKey<'_>, value: &[u8]) -> Result<(), CodecError> {
        match key {
            StateKey::Timer(name) => {
                self.instance
                    .scope()
                    .timers
                    .insert(name.to_owned(), decode(value)?);
            }
            StateKey::Snapshot => {
                let StoredSnapshot { revision, state } = decode(value)?;
                (self.revision, self.snapshot_revision) = (revision, revision);
                self.instance
                    .restore(state)
                    .map_err(|it| it.in_record("the snapshot"))?;
            }
            StateKey::Event(number) if number <= self.revision => {}
            StateKey::Event(number) if number == self.revision + 1 => {
                let replayed = self
                    .instance
                    .replay(decode::<StoredEvent<'_>>(value)?.event);
                replayed.map_err(|it| it.in_record(format_args!("event {number}")))?;
                self.revision = number;
            }
            StateKey::Event(_) => {
                let text = format!("event {} is missing from the store", self.revision + 1);
                return Err(CodecError::new(text));
            }
        }
        Ok(())
    }

    /// Runs the handler of `command`. Its changes stay in the scope.
    pub(super) async fn run(
        &mut self,
        host: (Arc<Host>, Ownership, u64),
        command: &[u8],
        origin: Origin<'_>,
    ) -> Result<Output, Refusal> {
        let scope = self.instance.scope();
        (scope.now, scope.tick) = (host.0.wall_time(), None);
        scope.host = Some(host);
        // First, so that the handler can replace or cancel the next tick.
        if let Origin::Timer(timer, command, _) = origin {
            let advanced = timer
                .repeat
                .as_ref()
                .map(|it| it.advance(timer.scheduled, scope.now));
            let (next, missed) = advanced
                .transpose()
                .map_err(Refusal::failed)?
                .unwrap_or_default();
            let next = next.map(|scheduled| Timer {
                scheduled,
                ..timer.clone()
            });
            let next = next.map(|next| Body(command.clone(), Some(Box::new(next))));
            scope.changes.get_mut().set_timer(&timer.name, next);
            let (name, due) = (timer.name.clone(), system_time(timer.scheduled));
            scope.tick = Some(Box::new(Tick { name, due, missed }));
        }
        let mut handler = self.instance.handle(command);
        let poll = |cx: &mut std::task::Context<'_>| match catch_panic(|| handler.as_mut().poll(cx))
        {
            Ok(poll) => poll,
            Err(panic) => Poll::Ready(Err(panic)),
        };
        let result = match origin {
            Origin::Call => Ok(poll_fn(poll).await),
            // No caller gives up on these, so a handler that hangs would block its entity forever.
            Origin::Message(limit) | Origin::Timer(.., limit) => {
                let result = timeout(limit, Deadline::after(limit).scope(poll_fn(poll))).await;
                result
                    .map_err(|_| format!("the handler has exceeded `delivery_timeout` ({limit:?})"))
            }
        };
        drop(handler);
        let changes = self.instance.scope().changes.get_mut();
        // A panic or a cancellation may have left the fields of the entity inconsistent.
        changes.is_dirty |= result
            .as_ref()
            .map_or(true, |it| it.as_ref().is_err_and(Failure::is_panic));
        let result = result.unwrap_or_else(|late| Err(Failure::message(late)));
        let invalid = changes.error.take().map_or(Ok(()), Err);
        invalid.and(result).map_err(Refusal::failed)
    }

    /// Drops the changes that were not committed, and returns whether the state is still valid.
    pub(super) fn discard_changes(&mut self) -> bool {
        !take(self.instance.scope().changes.get_mut()).is_dirty
    }

    /// Adds the records for the changes of a handler to `commit`.
    pub(super) fn prepare(
        &mut self,
        host: &Host,
        ownership: Ownership,
        key: &Arc<str>,
        commit: &mut Commit,
    ) -> Result<Prepared, Refusal> {
        let mut prepared = Prepared {
            revision: self.revision,
            snapshot_revision: self.snapshot_revision,
            digest: self.digest,
            timers: Vec::new(),
            updates: None,
        };
        let scope = self.instance.scope();
        let (now, keys, changes) = (scope.now, EntityKeys(key), scope.changes.get_mut());
        let (events, messages) = (take(&mut changes.events), take(&mut changes.messages));
        let (timers, is_dirty) = (take(&mut changes.timers), changes.is_dirty);
        let enqueue = |commit: &mut Commit, due, to, body| {
            let id = host.next_id(ownership);
            let (sender, body, since) = (Arc::clone(key), Arc::new(body), now.max(due));
            let entry = Queued::Message {
                sender,
                to,
                since,
                body,
            };
            commit.enqueue_message(ownership.shard, Position { due, id }, entry)
        };
        for (to, body) in messages {
            enqueue(commit, 0, to, body);
        }
        let mut count = scope.timers.len();
        for (name, body) in timers {
            let to = Address(
                Destination::Entities(Arc::clone(&host.name)),
                Arc::clone(key),
            );
            if let Some(&position) = scope.timers.get(&name) {
                commit.delete(ShardKey::Queue(position).encode());
                commit.delete(keys.timer(&name));
                let (shard, sender, timer) = (ownership.shard, Arc::clone(key), Some(position));
                commit.removed_timers.push(Route {
                    shard,
                    sender,
                    to: to.clone(),
                    timer,
                });
                count -= 1;
            }
            let position = body.map(|body| {
                let scheduled = body.1.as_ref().map_or(0, |timer| timer.scheduled);
                let position = enqueue(commit, scheduled.max(now).max(1), to, body);
                commit.put(keys.timer(&name), encode(&position));
                count += 1;
                position
            });
            prepared.timers.push((name, position));
        }
        if count > host.config.max_timers.max(scope.timers.len()) {
            return Err(Refusal::failed(format_args!(
                "the entity would have {count} timers; cancel some, or raise `max_timers`"
            )));
        }
        if is_dirty {
            self.prepare_state(keys, events, &mut prepared, commit)?;
        }
        Ok(prepared)
    }

    fn prepare_state(
        &mut self,
        keys: EntityKeys<'_>,
        events: Vec<Vec<u8>>,
        prepared: &mut Prepared,
        commit: &mut Commit,
    ) -> Result<(), Refusal> {
        if self.instance.has_events() {
            let time = self.instance.scope().now;
            for event in &events {
                prepared.revision += 1;
                commit.put(
                    keys.event(prepared.revision),
                    encode(&StoredEvent { time, event }),
                );
            }
            let events = || Updates::Events(events.into_iter().map(Bytes::from).collect());
            prepared.updates = (!self.followers.is_empty()).then(events);
            return Ok(());
        }
        let state = run_user_code(|| self.instance.encode_state())?;
        prepared.digest = digest(&state);
        if prepared.digest != self.digest {
            prepared.revision += 1;
            let snapshot = StoredSnapshot {
                revision: prepared.revision,
                state: &state,
            };
            commit.put(keys.snapshot(), encode(&snapshot));
            let updates = || Updates::State(prepared.revision, state.into());
            prepared.updates = (!self.followers.is_empty()).then(updates);
        }
        Ok(())
    }

    /// Adds a snapshot to `commit` if one is due. Without it, loading is only slower.
    pub(super) fn add_snapshot(
        &mut self,
        host: &Host,
        key: &str,
        prepared: &mut Prepared,
        commit: &mut Commit,
    ) {
        let (interval, revision) = (host.config.snapshot_interval, prepared.revision);
        if !self.instance.has_events() || revision / interval == self.revision / interval {
            return;
        }
        let (keys, mut snapshot) = (EntityKeys(key), Commit::default());
        let error = match run_user_code(|| self.instance.encode_state()) {
            Ok(state) => {
                snapshot.put(
                    keys.snapshot(),
                    encode(&StoredSnapshot {
                        revision,
                        state: &state,
                    }),
                );
                // The events since the previous snapshot stay for subscribers that are behind.
                snapshot.delete_range(keys.event(0)..keys.event(self.snapshot_revision + 1));
                if commit.size + snapshot.size <= host.max_commit_size() {
                    prepared.snapshot_revision = revision;
                    return commit.append(snapshot);
                }
                format!("its {} bytes exceed the size of a commit", state.len())
            }
            Err(refusal) => refusal.text().to_owned(),
        };
        if let Some(suppressed) = host.admit_warning("snapshot") {
            let entity_type = &*host.name;
            tracing::warn!(
                entity_type,
                key,
                error,
                suppressed,
                "snapshot failed; the events are kept"
            );
        }
    }

    /// Makes an accepted commit part of the state. Returns the responses to subscribers.
    pub(super) fn finish(&mut self, prepared: Prepared) -> Vec<(Response<Updates>, Updates)> {
        (self.revision, self.digest) = (prepared.revision, prepared.digest);
        self.snapshot_revision = prepared.snapshot_revision;
        let scope = self.instance.scope();
        scope.changes.get_mut().is_dirty = false;
        for (name, position) in prepared.timers {
            match position {
                Some(position) => scope.timers.insert(name, position),
                None => scope.timers.remove(&name),
            };
        }
        if scope.timers.is_empty() {
            // An emptied map keeps its node.
            drop(take(&mut scope.timers));
        }
        let Some(updates) = prepared.updates else {
            return Vec::new();
        };
        take(&mut self.followers)
            .into_iter()
            .map(|it| (it, updates.clone()))
            .collect()
    }

    pub(super) fn add_follower(&mut self, follower: Response<Updates>) {
        if self.followers.len() == self.followers.capacity() {
            self.followers.retain(Response::is_awaited);
        }
        self.followers.push(follower);
    }
}
