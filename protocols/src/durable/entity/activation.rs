//! [`Activation`]: an entity in memory. It turns records into a state, and changes into records.

use std::future::{poll_fn, ready};
use std::mem::take;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use greenroom::Failure;
use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;
use greenroom_resilience::deadline::Deadline;
use tokio::time::timeout;
use tracing::field::Empty;
use tracing::{Span, info_span};

use super::context::{Events, HostLink, Scope};
use super::definition::Output;
use super::followers::Followers;
use super::host::EntityHost;
use super::instance::AnyInstance;
use super::pending_tasks::MovedTasks;
use crate::durable::handle::OwnedShard;
use crate::durable::schedule::{Tick, system_time};
use crate::durable::shard::commit::Commit;
use crate::durable::shard::feed::{Content, Item};
use crate::durable::store::records::{
    Address, Body, EntityKeys, FeedEntry, Marks, Position, Queued, ShardKey, StateKey, StoredEvent,
    StoredSnapshot, Timer, Trim, decode, digest, encode, successor,
};
use crate::durable::wire::{Refusal, Response, Updates};

/// The most records in one page of a load, besides the events between two snapshots.
pub(super) const PAGE_LEN: u64 = 512;

/// What has caused a command.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    Call {
        /// The request ID that the caller has set.
        request_id: Option<&'a str>,
    },
    Message {
        body: &'a Body,
        timeout: Duration,
    },
    Timer {
        timer: &'a Timer,
        body: &'a Body,
        timeout: Duration,
    },
}

impl Origin<'_> {
    /// Creates the span of a handler. A timer starts a new trace, because it can fire days later.
    pub(crate) fn span(self, host: &EntityHost, key: &str) -> Span {
        let tracer = host.tracer();
        let entity_type = &**host.name();
        if !tracer.is_enabled() {
            return Span::none();
        }
        let span = info_span!(
            "command",
            entity_type,
            key,
            variant = Empty,
            otel.name = Empty
        );
        match self {
            Self::Call { .. } => {}
            Self::Message { body, .. } => tracer.set_parent(&span, body.cause.as_deref().copied()),
            Self::Timer { body, .. } => tracer.add_link(&span, body.cause.as_deref().copied()),
        }
        span
    }
}

pub(crate) struct Activation {
    pub(crate) instance: Box<dyn AnyInstance>,
    /// The number of events, or of changes to a state without events. A deletion counts as one.
    pub(crate) revision: u64,
    pub(crate) marks: Marks,
    /// The hash of the stored state, if it has no events.
    digest: [u64; 2],
    pub(crate) followers: Followers,
}

pub(super) enum Loaded {
    Ready(Box<Activation>),
    /// The snapshot has this version, for which there is no migration.
    Unmigrated {
        version: u32,
    },
}

/// What changes in memory once a commit has been accepted.
pub(crate) struct Prepared {
    revision: u64,
    marks: Marks,
    digest: [u64; 2],
    timers: Vec<(String, Option<Position>)>,
    moved_tasks: MovedTasks,
    updates: Option<Updates>,
}

pub(crate) fn run_user_code<T>(code: impl FnOnce() -> Result<T, CodecError>) -> Result<T, Refusal> {
    Ok(catch_panic(code).map_err(Refusal::failed)??)
}

impl Activation {
    pub(super) fn new(instance: Box<dyn AnyInstance>) -> Box<Self> {
        Box::new(Self {
            instance,
            revision: 0,
            marks: Marks::default(),
            digest: [0; 2],
            followers: Followers::default(),
        })
    }

    /// Reads the entity `key`. Its earlier commits must be acknowledged.
    pub(super) async fn load(
        host: &EntityHost,
        shard: &OwnedShard,
        key: &str,
    ) -> Result<Loaded, Refusal> {
        let keys = EntityKeys(key);
        let limit = PAGE_LEN.saturating_add(host.config().snapshot_interval) as usize;
        let mut range = keys.state();
        let scan = |range: &Range<_>| shard.scan_with_skip(range.clone(), limit, Some(keys.skip()));
        // First, to share a call to the store with the reads that the caller has started.
        let mut next_page = scan(&range);
        let mut this = Self::new(run_user_code(|| (host.factory)(key))?);
        loop {
            let page = next_page.await?;
            for (record, value) in &page.records {
                let record = keys.decode(record)?;
                let joined = match record {
                    StateKey::Snapshot => join_parts(shard, keys, value).await?,
                    _ => None,
                };
                let describe = format_args!("entity {}/{key}", host.name());
                let mut restore = || this.restore(record, joined.as_ref().unwrap_or(value));
                let next = run_user_code(|| restore().map_err(|error| error.in_record(describe)))?;
                if let ControlFlow::Break(version) = next {
                    return Ok(Loaded::Unmigrated { version });
                }
            }
            match page.records.last() {
                Some((last, _)) if page.has_more => range.start = successor(last),
                _ => break,
            }
            if range.start > keys.snapshot() {
                range.start = range.start.max(keys.event(this.revision + 1));
            }
            next_page = scan(&range);
        }
        if !this.instance.has_events() {
            this.digest = digest(&run_user_code(|| this.instance.encode_state())?);
        }
        Ok(Loaded::Ready(this))
    }

    /// Applies a stored record. Breaks with the version of a snapshot that has no migration.
    pub(super) fn restore(
        &mut self,
        key: StateKey<'_>,
        value: &[u8],
    ) -> Result<ControlFlow<u32>, CodecError> {
        match key {
            StateKey::Timer(name, position) => {
                self.instance
                    .scope()
                    .timers
                    .insert(name.to_owned(), position);
            }
            StateKey::Task(name, position) => {
                self.instance.scope().pending_tasks.insert(name, position);
            }
            StateKey::Marks => {
                self.marks = decode(value)?;
                self.revision = self.marks.deleted;
            }
            StateKey::Snapshot => {
                let StoredSnapshot {
                    revision, state, ..
                } = decode(value)?;
                self.revision = revision;
                let restored = self.instance.restore(state);
                return restored.map_err(|error| {
                    CodecError::new(format!(
                        "the snapshot: {error}; if the state has changed, raise `STATE_VERSION` or \
                         correct `migrate_state`"
                    ))
                });
            }
            StateKey::Skip => {}
            StateKey::Event(number) if number <= self.revision => {}
            StateKey::Event(number) if number == self.revision + 1 => {
                let replayed = self.instance.replay(StoredEvent::decode(value)?.event);
                replayed.map_err(|it| it.in_record(format_args!("event {number}")))?;
                self.revision = number;
            }
            StateKey::Event(_) => return Err(self.missing_event()),
        }
        Ok(ControlFlow::Continue(()))
    }

    pub(super) fn missing_event(&self) -> CodecError {
        let number = self.revision + 1;
        CodecError::new(format!("event {number} is missing from the store"))
    }

    /// Runs the handler of `command`. Its changes stay in the scope.
    pub(crate) async fn run(
        &mut self,
        link: HostLink,
        command: &[u8],
        origin: Origin<'_>,
        span: &Span,
    ) -> Result<Output, Refusal> {
        let scope = self.instance.scope();
        scope.now = link.host.engine.wall_time();
        scope.tick = None;
        if let Origin::Message { body, .. } = origin {
            scope.outcome.clone_from(&body.outcome);
        }
        let (limit, setting) = match origin {
            Origin::Call { .. } => (link.host.config().call_timeout, "call_timeout"),
            Origin::Message { timeout, .. } | Origin::Timer { timeout, .. } => {
                (timeout, "attempt_timeout")
            }
        };
        scope.link = Some(link);
        // First, so that the handler can replace or cancel the next tick.
        if let Origin::Timer { timer, body, .. } = origin {
            begin_tick(scope, timer, body)?;
        }
        let instance = &mut *self.instance;
        let (name, mut handler) = match catch_panic(move || instance.handle(command, span)) {
            Ok(Ok(handler)) => handler,
            Ok(Err(error)) => ("", Box::pin(ready(Err(error.into()))) as _),
            Err(panic) => ("", Box::pin(ready(Err(panic))) as _),
        };
        let poll = |cx: &mut std::task::Context<'_>| {
            let poll = catch_panic(|| span.in_scope(|| handler.as_mut().poll(cx)));
            poll.unwrap_or_else(|panic| Poll::Ready(Err(panic)))
        };
        let result = timeout(limit, Deadline::after(limit).scope(poll_fn(poll))).await;
        drop(handler);
        let scope = self.instance.scope();
        scope.outcome = None;
        if let (Err(_), Some(link)) = (&result, &scope.link) {
            link.host.on_handler_timeout(name, limit, setting);
        }
        let changes = scope.changes.get_mut();
        // A panic or a cancellation may have left the fields of the entity inconsistent.
        changes.is_dirty |= result
            .as_ref()
            .map_or(true, |it| it.as_ref().is_err_and(Failure::is_panic));
        let late = || format!("the handler of `{name}` has exceeded `{setting}` ({limit:?})");
        match changes.error.take() {
            // The caller resends it, whereas a message is retried after a failure too.
            Some(error) if changes.lacks_sagas && matches!(origin, Origin::Call { .. }) => {
                Err(Refusal::Unavailable(error.to_string()))
            }
            Some(error) => Err(Refusal::failed(error)),
            None => result
                .unwrap_or_else(|_| Err(Failure::message(late())))
                .map_err(Refusal::failed),
        }
    }

    /// Drops the changes that were not committed, and returns whether the state is still valid.
    pub(crate) fn discard_changes(&mut self) -> bool {
        !take(self.instance.scope().changes.get_mut()).is_dirty
    }

    /// Adds the records for the changes of a handler to `commit`.
    pub(crate) fn prepare(
        &mut self,
        host: &EntityHost,
        shard: &OwnedShard,
        key: &Arc<str>,
        commit: &mut Commit,
    ) -> Result<Prepared, Refusal> {
        let mut prepared = Prepared {
            revision: self.revision,
            marks: self.marks,
            digest: self.digest,
            timers: Vec::new(),
            moved_tasks: self.instance.scope().prepare_tasks(shard, key, commit)?,
            updates: None,
        };
        let changes = self.instance.scope().changes.get_mut();
        let events = take(&mut changes.events);
        let is_dirty = changes.is_dirty;
        let is_deleted = changes.is_deleted;
        let has_work =
            !changes.messages.is_empty() || prepared.moved_tasks.iter().any(|(_, it)| it.is_some());
        let has_more_timers = self.prepare_queue(host, shard, key, &mut prepared, commit)?;
        if is_dirty {
            self.prepare_state(host, key, events, &mut prepared, commit)?;
        }
        commit.needs_space =
            !is_deleted && (prepared.revision > self.revision || has_work || has_more_timers);
        Ok(prepared)
    }

    /// Adds the messages and timers to `commit`, and returns whether the number of timers rises.
    fn prepare_queue(
        &mut self,
        host: &EntityHost,
        shard: &OwnedShard,
        key: &Arc<str>,
        prepared: &mut Prepared,
        commit: &mut Commit,
    ) -> Result<bool, Refusal> {
        let scope = self.instance.scope();
        let now = scope.now;
        let keys = EntityKeys(key);
        let changes = scope.changes.get_mut();
        let messages = take(&mut changes.messages);
        let timers = take(&mut changes.timers);
        let enqueue = |commit: &mut Commit, due, to, body| {
            let id = shard.next_id();
            let sender = Arc::clone(key);
            let body = Arc::new(body);
            let since = now.max(due);
            let entry = Queued::Message {
                sender,
                to,
                since,
                body,
            };
            commit.enqueue_message(shard.number(), Position { due, id }, entry)
        };
        for (to, body) in messages {
            enqueue(commit, 0, to, body);
        }
        let mut count = scope.timers.len();
        for (name, body) in timers {
            let to = Address::entity(host.name(), key);
            if let Some(&position) = scope.timers.get(&name) {
                commit.delete(ShardKey::Queue(position).encode());
                commit.delete(keys.timer(&name, position));
                commit.remove_timer(shard.number(), Arc::clone(key), to.clone(), position);
                count -= 1;
            }
            let position = body.map(|body| {
                let scheduled = body.timer.as_ref().map_or(0, |timer| timer.scheduled);
                let position = enqueue(commit, scheduled.max(now).max(1), to, body);
                commit.put(keys.timer(&name, position), Vec::new());
                count += 1;
                position
            });
            prepared.timers.push((name, position));
        }
        if count > host.config().max_timers.max(scope.timers.len()) {
            return Err(Refusal::failed(format_args!(
                "the entity would have {count} timers; cancel some, or raise `max_timers`"
            )));
        }
        Ok(count > scope.timers.len())
    }

    fn prepare_state(
        &mut self,
        host: &EntityHost,
        key: &Arc<str>,
        events: Events,
        prepared: &mut Prepared,
        commit: &mut Commit,
    ) -> Result<(), Refusal> {
        let keys = EntityKeys(key);
        let scope = self.instance.scope();
        let existed = self.revision > self.marks.deleted;
        let is_deleted = scope.changes.get_mut().is_deleted;
        let entry = FeedEntry {
            provenance: &[],
            entity: key,
            first: self.revision + 1,
            events: events.len() as u64,
            is_deletion: is_deleted && (existed || !events.is_empty()),
            time: scope.now,
        };
        let has_events = self.instance.has_events();
        let has_followers = !self.followers.is_empty();
        if has_events && entry.len() > 0 {
            commit.add_to_feed(&entry);
            if host.registered.has_projections() {
                commit.items = copy_items(key, &entry, &events);
            }
        }
        if has_events && has_followers {
            prepared.updates = Some(Updates::Events(
                events.iter().cloned().map(Bytes::from).collect(),
            ));
        }
        for event in events {
            prepared.revision += 1;
            commit.insert(
                keys.event(prepared.revision),
                StoredEvent::encode(event, entry.time),
            );
        }
        if !has_events || is_deleted {
            let state = run_user_code(|| self.instance.encode_state())?;
            prepared.digest = digest(&state);
            if entry.is_deletion {
                prepared.delete(key, has_events.then_some(entry.time), commit);
            } else if !is_deleted && prepared.digest != self.digest {
                prepared.revision += 1;
                commit.put(
                    keys.snapshot(),
                    snapshot_record(prepared.revision, 0, &state),
                );
            }
            let is_awaited = has_followers && prepared.revision > self.revision;
            prepared.updates = is_awaited.then(|| Updates::State(prepared.revision, state.into()));
        }
        if !existed && prepared.revision > prepared.marks.deleted {
            commit.put(keys.listing(), Vec::new());
        }
        Ok(())
    }

    /// Adds a snapshot to `commit` if one is due. If it does not fit, returns the commits that
    /// store it afterward. Without a snapshot, loading is only slower.
    pub(crate) fn add_snapshot(
        &mut self,
        host: &EntityHost,
        key: &Arc<str>,
        prepared: &mut Prepared,
        commit: &mut Commit,
    ) -> Vec<Commit> {
        let interval = host.config().snapshot_interval;
        let revision = prepared.revision;
        let is_due = revision / interval > self.revision / interval;
        if !is_due || !self.instance.has_events() || revision == prepared.marks.deleted {
            return Vec::new();
        }
        let state = match run_user_code(|| self.instance.encode_state()) {
            Ok(state) => state,
            Err(refusal) => {
                if let Some(suppressed) = host.engine.admit_warning("snapshot") {
                    let entity_type = &**host.name();
                    let key = &**key;
                    let error = refusal.text();
                    tracing::warn!(
                        entity_type,
                        key,
                        error,
                        suppressed,
                        "snapshot failed; the events are kept"
                    );
                }
                return Vec::new();
            }
        };
        let keys = EntityKeys(key);
        let SnapshotCommits {
            parts: mut commits,
            mut last,
        } = SnapshotCommits::new(host, keys, revision, &state);
        if host.config().event_retention.is_some() {
            let first = prepared.marks.trimmed + 1;
            prepared.trim(key, first, self.instance.scope().now, &mut last);
        }
        match commits.is_empty()
            && commit.size + last.size <= host.engine.settings.max_commit_size()
        {
            true => commit.append(last),
            false => commits.push(last),
        }
        commits
    }

    /// Makes an accepted commit part of the state. Returns the responses to subscribers.
    pub(crate) fn finish(&mut self, prepared: Prepared) -> Vec<(Response<Updates>, Updates)> {
        self.revision = prepared.revision;
        self.digest = prepared.digest;
        self.marks = prepared.marks;
        let scope = self.instance.scope();
        scope.changes.get_mut().is_dirty = false;
        scope.pending_tasks.apply(&prepared.moved_tasks);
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
        let followers = self.followers.take();
        followers.map(|it| (it, updates.clone())).collect()
    }
}

/// The commits that store a snapshot, in their order.
pub(super) struct SnapshotCommits {
    /// Empty unless the state is too large for `last`.
    pub(super) parts: Vec<Commit>,
    pub(super) last: Commit,
}

impl SnapshotCommits {
    pub(super) fn new(
        host: &EntityHost,
        keys: EntityKeys<'_>,
        revision: u64,
        state: &[u8],
    ) -> Self {
        let mut last = Commit::default();
        let mut commits = Vec::new();
        // Half, which leaves room for the keys.
        let part_size = (host.engine.settings.max_commit_size() / 2).max(1);
        let (inline, parts): (&[u8], &[u8]) = match state.len() <= part_size {
            true => (state, &[]),
            false => (&[], state),
        };
        for (index, part) in (0..).zip(parts.chunks(part_size)) {
            let mut commit = Commit::default();
            commit.put(keys.part(revision, index), part.to_vec());
            commits.push(commit);
        }
        // The writes of a shard are applied in order, so the parts are there before this record.
        last.put(
            keys.snapshot(),
            snapshot_record(revision, commits.len() as u32, inline),
        );
        last.put(keys.skip(), keys.event(revision + 1));
        last.delete_range(keys.part(0, 0)..keys.part(revision, 0));
        Self {
            parts: commits,
            last,
        }
    }
}

impl Commit {
    pub(super) fn delete_snapshot(&mut self, keys: EntityKeys<'_>) {
        self.delete(keys.snapshot());
        self.delete(keys.skip());
        self.delete_range(keys.part(0, 0)..keys.part(u64::MAX, 0));
    }
}

impl Prepared {
    /// Adds the deletion of the entity `key` to `commit`. `time` is set if the entity has events.
    fn delete(&mut self, key: &Arc<str>, time: Option<u64>, commit: &mut Commit) {
        let keys = EntityKeys(key);
        let first = self.marks.deleted + 1;
        self.revision += 1;
        self.marks.deleted = self.revision;
        commit.delete(keys.listing());
        commit.delete_snapshot(keys);
        match time {
            Some(time) => self.trim(key, first, time, commit),
            None => commit.put(keys.marks(), encode(&self.marks)),
        }
    }

    /// Schedules the deletion of the events from `first` on.
    fn trim(&mut self, key: &Arc<str>, first: u64, time: u64, commit: &mut Commit) {
        self.marks.trimmed = self.revision;
        commit.put(EntityKeys(key).marks(), encode(&self.marks));
        commit.schedule_trim(Trim {
            entity: Arc::clone(key),
            events: first..self.revision + 1,
            offset: 0,
            time,
            is_deletion: self.revision == self.marks.deleted,
        });
    }
}

/// Sets the tick of `timer` in `scope`, and replaces the timer by its next tick, if it has one.
fn begin_tick(scope: &mut Scope, timer: &Timer, body: &Body) -> Result<(), Refusal> {
    let (next, missed) = match &timer.repeat {
        Some(repeat) => repeat
            .advance(timer.scheduled, scope.now)
            .map_err(Refusal::failed)?,
        None => (None, 0),
    };
    let next = next.map(|scheduled| Body {
        timer: Some(Box::new(Timer {
            scheduled,
            ..timer.clone()
        })),
        cause: body.cause.clone(),
        ..Body::message(body.payload.clone())
    });
    scope.changes.get_mut().set_timer(&timer.name, next);
    scope.tick = Some(Box::new(Tick {
        name: timer.name.clone(),
        due: system_time(timer.scheduled),
        missed,
    }));
    Ok(())
}

/// Returns the items of `entry`, with their `events`.
fn copy_items(entity: &Arc<str>, entry: &FeedEntry<'_>, events: &[Vec<u8>]) -> Vec<Item> {
    let events = events.iter().map(|it| Content::Event(it[..].into()));
    let contents = events.chain(entry.is_deletion.then_some(Content::Deletion));
    let item = |(content, number)| Item {
        provenance: None,
        entity: Arc::clone(entity),
        number,
        time: entry.time,
        content,
    };
    contents.zip(entry.first..).map(item).collect()
}

fn snapshot_record(revision: u64, parts: u32, state: &[u8]) -> Vec<u8> {
    encode(&StoredSnapshot {
        revision,
        parts,
        state,
    })
}

/// Returns the record `snapshot` with the state from its parts, if it has any.
async fn join_parts(
    shard: &OwnedShard,
    keys: EntityKeys<'_>,
    snapshot: &[u8],
) -> Result<Option<Vec<u8>>, Refusal> {
    let StoredSnapshot {
        revision, parts, ..
    } = decode(snapshot)?;
    let mut state = Vec::new();
    for index in 0..parts {
        let part = shard.get(keys.part(revision, index)).await?;
        state.extend(part.ok_or_else(|| {
            let entity = format_args!("{}/{}", shard.engine.name(), keys.0);
            Refusal::failed(format_args!(
                "part {index} of the snapshot of {entity} is missing"
            ))
        })?);
    }
    Ok((parts > 0).then(|| snapshot_record(revision, 0, &state)))
}
