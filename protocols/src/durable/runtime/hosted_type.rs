//! [`HostedType`]: the shards of one entity type that this node owns.
//!
//! # Design
//!
//! An entity adds its commit to the next write of its shard and continues. One task stores the next
//! writes of all shards in one request (group commit), and then releases their replies. A write
//! whose outcome is unknown is repeated until it is known, which its sequence number makes safe. So
//! the state in memory stays valid until the store names another owner.
//!
//! Each task that waits for the store runs once for each of its partitions, and shares no limit
//! with the others. So a partition that fails or hangs holds up only its own shards.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use greenroom::codec::CodecError;
use greenroom::trace::Tracer;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::EntityRuntime;
use crate::durable::config::DurableConfig;
use crate::durable::delivery::dispatcher::MessageDispatcher;
use crate::durable::entity::instance::{EntityType, MigrateReply};
use crate::durable::partitions::Partitions;
use crate::durable::projection::cursor::RunningProjection;
use crate::durable::schedule::{MAX_MILLIS, unix_millis};
use crate::durable::shard::commit::{Commit, Committed, ResendableCall};
use crate::durable::shard::reads::Read;
use crate::durable::shard::state::{
    AwaitedWrite, Ownership, RememberedCall, Sessions, Shard, WRITE_OVERHEAD, Waiter,
};
use crate::durable::store::records::{MessageId, Position, ShardKey};
use crate::durable::wire::{Command, Refusal, not_owned};
use crate::host::WarningLimiter;

/// The size of a partition's unacknowledged writes at which its entities wait before a command.
pub(in crate::durable) const MAX_UNWRITTEN_SIZE: usize = 32 << 20;

const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct HostedType {
    pub(crate) name: Arc<str>,
    pub(crate) runtime: EntityRuntime,
    pub(in crate::durable) config: DurableConfig,
    pub(in crate::durable) entity_type: EntityType,
    pub(in crate::durable) state: Mutex<State>,
    /// Wakes the entities that wait in [`enter`](Self::enter).
    pub(crate) changed: Notify,
    pub(in crate::durable) wake: Wakers,
    started_at: Instant,
    next_message: AtomicU64,
}

/// Each wakes the task of the same name.
#[derive(Default)]
pub(in crate::durable) struct Wakers {
    pub(in crate::durable) expiry: Notify,
    pub(in crate::durable) delivery: Notify,
    pub(in crate::durable) partitions: Vec<PartitionWakers>,
}

#[derive(Default)]
pub(in crate::durable) struct PartitionWakers {
    pub(in crate::durable) opener: Notify,
    pub(in crate::durable) writer: Notify,
    pub(in crate::durable) reader: Notify,
    pub(in crate::durable) timers: Notify,
    /// Wakes the tasks of all projections.
    pub(in crate::durable) projections: Notify,
}

/// The work that waits for one partition of the store.
#[derive(Default)]
pub(in crate::durable) struct PartitionQueue {
    /// The shards that have unacknowledged writes, in the order in which they are served.
    pub(in crate::durable) dirty: VecDeque<u32>,
    pub(in crate::durable) unwritten_size: usize,
    /// Why the last write failed.
    pub(in crate::durable) outage: Option<String>,
    /// The host's uptime at the first of the claims that the store has not answered yet.
    pub(in crate::durable) claiming_since: Option<Duration>,
    pub(in crate::durable) reads: VecDeque<Read>,
    /// The due time that the timer task waits for, if any. An earlier timer must wake it.
    pub(in crate::durable) timers_wake_at: Option<u64>,
    pub(in crate::durable) timers_need_room: bool,
}

pub(in crate::durable) struct State {
    pub(in crate::durable) shards: BTreeMap<u32, Shard>,
    pub(in crate::durable) partitions: Vec<PartitionQueue>,
    pub(in crate::durable) dispatcher: MessageDispatcher,
    pub(in crate::durable) sessions: Sessions,
    /// The projections that this node runs.
    pub(in crate::durable) projections: BTreeMap<Arc<str>, RunningProjection>,
    pub(in crate::durable) counters: Counters,
    warnings: WarningLimiter<&'static str>,
}

#[derive(Default)]
pub(in crate::durable) struct Counters {
    pub(in crate::durable) commits: u64,
    pub(in crate::durable) duplicates: u64,
    pub(in crate::durable) refusals: u64,
    pub(in crate::durable) delivered: u64,
    pub(in crate::durable) failures: u64,
    /// The handlers that were cancelled at their timeout, by the name of their command.
    pub(in crate::durable) timeouts: BTreeMap<&'static str, u64>,
}

impl State {
    /// Returns the shard, unless it has been lost or claimed again since `ownership` began.
    pub(in crate::durable) fn shard(
        &mut self,
        ownership: Ownership,
    ) -> Result<&mut Shard, Refusal> {
        let shard = self.shards.get_mut(&ownership.shard);
        let shard = shard.filter(|shard| shard.ownership.owner == ownership.owner);
        shard.ok_or_else(not_owned)
    }

    /// Forgets the shards that `is_lost` selects, and returns those who wait for their writes.
    pub(in crate::durable) fn remove_shards(
        &mut self,
        is_lost: impl Fn(&Shard) -> bool,
    ) -> Vec<Waiter> {
        let lost: BTreeMap<_, _> = self.shards.extract_if(.., |_, it| is_lost(it)).collect();
        if !lost.is_empty() {
            for partition in &mut self.partitions {
                partition.dirty.retain(|shard| !lost.contains_key(shard));
            }
            self.dispatcher.remove_shards(|it| lost.contains_key(&it));
        }
        let mut waiters = Vec::new();
        for shard in lost.into_values() {
            for batch in shard.batches {
                self.partitions[shard.partition].unwritten_size -= batch.size;
                waiters.extend(batch.waiters);
            }
        }
        waiters
    }
}

impl HostedType {
    pub(in crate::durable) fn new(
        runtime: &EntityRuntime,
        name: &str,
        config: DurableConfig,
        entity_type: EntityType,
    ) -> Self {
        let partitions = runtime.partitions();
        Self {
            name: name.into(),
            runtime: runtime.clone(),
            entity_type,
            state: Mutex::new(State {
                shards: BTreeMap::new(),
                partitions: partitions.defaults(),
                dispatcher: MessageDispatcher::new(
                    config.clone(),
                    partitions,
                    runtime.system().random(),
                ),
                sessions: BTreeMap::new(),
                projections: BTreeMap::new(),
                counters: Counters::default(),
                warnings: WarningLimiter::new(WARNING_INTERVAL),
            }),
            config,
            changed: Notify::new(),
            wake: Wakers {
                partitions: partitions.defaults(),
                ..Wakers::default()
            },
            started_at: Instant::now(),
            next_message: AtomicU64::new(1),
        }
    }

    /// Creates a type that has shards, writes and timers, but whose actors are not entities.
    pub(crate) fn without_entities(
        runtime: &EntityRuntime,
        name: &str,
        config: DurableConfig,
    ) -> Self {
        let entity_type = EntityType {
            factory: Box::new(|_| Err(CodecError::new("sagas have no entities"))),
            is_repeat: |_, _| Ok(false),
            migrate_reply: |_, reply| Ok(reply),
            handler_name: |_| None,
        };
        Self::new(runtime, name, config, entity_type)
    }

    pub(crate) const fn reply_migration(&self) -> MigrateReply {
        self.entity_type.migrate_reply
    }

    /// Fails if the shard has been lost or claimed again since `ownership` began.
    pub(crate) fn check_owned(&self, ownership: Ownership) -> Result<(), Refusal> {
        self.state.lock().shard(ownership).map(|_| ())
    }

    pub(crate) fn tracer(&self) -> &Tracer {
        self.runtime.system().tracer()
    }

    pub(in crate::durable) fn partitions(&self) -> &Partitions {
        self.runtime.partitions()
    }

    /// Returns the wakers of the tasks that serve `shard`.
    pub(in crate::durable) fn wakers(&self, shard: u32) -> &PartitionWakers {
        &self.wake.partitions[self.partitions().of_shard(shard)]
    }

    pub(in crate::durable) fn uptime(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns the wall clock in milliseconds since the Unix epoch.
    pub(crate) fn wall_time(&self) -> u64 {
        unix_millis(self.runtime.sharding().wall_time())
    }

    pub(crate) fn next_id(&self, ownership: Ownership) -> MessageId {
        let counter = self.next_message.fetch_add(1, Ordering::Relaxed);
        MessageId {
            generation: ownership.generation,
            counter,
        }
    }

    pub(in crate::durable) fn max_commit_size(&self) -> usize {
        let size = self.runtime.store().max_write_size();
        size.saturating_sub(WRITE_OVERHEAD)
    }

    pub(in crate::durable) fn check_size(&self, commit: &Commit) -> Result<(), Refusal> {
        let size = commit.size;
        let limit = self.max_commit_size();
        if size > limit {
            return Err(Refusal::failed(format_args!(
                "the commit takes {size} bytes, but the store's limit is {limit}; store large \
                 values elsewhere, or split the command"
            )));
        }
        Ok(())
    }

    /// Returns a new position in the queue for a record that expires at the wall time `at`.
    pub(crate) fn expiry_position(&self, ownership: Ownership, at: u64) -> Position {
        Position {
            // Whole seconds, so that many expire in one read.
            due: at.clamp(1, MAX_MILLIS).next_multiple_of(1_000),
            id: self.next_id(ownership),
        }
    }

    /// Returns the number of suppressed warnings of this `kind`, if one may be logged now.
    pub(crate) fn admit_warning(&self, kind: &'static str) -> Option<u64> {
        self.state.lock().warnings.admit_key(kind)
    }

    /// Returns the epoch of `shard`, provided that no other node can own it.
    pub(crate) fn leased_epoch(&self, shard: u32) -> Result<u64, Refusal> {
        let epoch = self.runtime.sharding().owned_epoch(&self.name, shard);
        epoch.ok_or_else(not_owned)
    }

    /// Waits until an entity of `shard` can handle a request.
    pub(crate) async fn enter(&self, shard: u32) -> Result<Ownership, Refusal> {
        loop {
            let changed = self.changed.notified();
            if let Some(result) = self.try_enter(shard, self.leased_epoch(shard)?) {
                return result;
            }
            changed.await;
        }
    }

    pub(crate) fn try_enter(&self, shard: u32, epoch: u64) -> Option<Result<Ownership, Refusal>> {
        let state = self.state.lock();
        let shard = state.shards.get(&shard);
        let shard = shard.filter(|shard| shard.ownership.owner.epoch == epoch)?;
        let partition = &state.partitions[shard.partition];
        let has_room = partition.unwritten_size < MAX_UNWRITTEN_SIZE;
        let error = match shard.is_open {
            true if has_room => return Some(Ok(shard.ownership)),
            true => partition.outage.clone(),
            false => shard.error.clone(),
        };
        error.map(|error| Err(Refusal::Unavailable(error)))
    }

    /// Notes an attempt of the call `id`, and returns whether an earlier one has stored its reply.
    /// `remaining` is `None` for a call that is not remembered in memory.
    pub(in crate::durable) fn check_call(
        &self,
        ownership: Ownership,
        command: &Command,
        remaining: Option<Duration>,
    ) -> Result<bool, Refusal> {
        let late = || Refusal::Unavailable("the request was delayed for too long".to_owned());
        let mut state = self.state.lock();
        let id = command.id;
        let attempt = command.attempt;
        let session = state.sessions.entry(id.session).or_insert_with(|| {
            // Also forgets the sessions that have stored no call.
            self.wake.expiry.notify_one();
            Default::default()
        });
        session.finished.extend(command.finished);
        session.idle_since = None;
        let finished = session.finished;
        if finished.deadline > 0 && id.deadline <= finished.deadline {
            return Err(late());
        }
        let shard = state.shard(ownership)?;
        match shard.calls.get(&id) {
            Some(call) if call.is_stored => return Ok(true),
            // The caller may have been told that the later attempt changed nothing.
            Some(call) if call.attempt > attempt => return Err(late()),
            _ => {}
        }
        if let Some(remaining) = remaining.filter(|_| attempt > 1) {
            self.remember_call(shard, ResendableCall { id, remaining }, attempt, false);
        }
        Ok(false)
    }

    pub(in crate::durable) fn remember_call(
        &self,
        shard: &mut Shard,
        ResendableCall { id, remaining }: ResendableCall,
        attempt: u32,
        is_stored: bool,
    ) {
        if shard.calls.is_empty() {
            self.wake.expiry.notify_one();
        }
        let call = RememberedCall {
            expires_at: self.uptime().saturating_add(remaining),
            attempt,
            is_stored,
        };
        shard.calls.insert(id, call);
    }

    /// Adds the commit of an entity to the next write. The handler of a message has twice the limit
    /// of undelivered messages.
    pub(crate) fn commit(
        &self,
        ownership: Ownership,
        commit: Commit,
        is_message: bool,
    ) -> Result<Committed, Refusal> {
        self.commit_locked(&mut self.state.lock(), ownership, commit, is_message)
    }

    pub(in crate::durable) fn commit_locked(
        &self,
        state: &mut State,
        ownership: Ownership,
        commit: Commit,
        is_message: bool,
    ) -> Result<Committed, Refusal> {
        if commit.needs_space
            && let Some(reason) = self.runtime.store().space_alarm()
        {
            state.counters.refusals += 1;
            return Err(Refusal::Blocked(format!(
                "the store is nearly full: {reason}; enlarge the disk or delete data"
            )));
        }
        let backlog_factor = 1 + usize::from(is_message);
        let mut routes = commit.messages.iter().map(|(route, _)| route);
        if let Some(route) = routes.find(|it| !state.dispatcher.has_room(it, backlog_factor)) {
            state.counters.refusals += 1;
            let refusal = match is_message && state.dispatcher.is_unavailable(&route.to) {
                true => Refusal::Blocked,
                false => Refusal::Overloaded,
            };
            return Err(refusal(format!(
                "the backlog has no room for a message from {}/{} to {}; look for slow recipients \
                 and parked messages, or raise `max_backlog`",
                self.name, route.sender, route.to
            )));
        }
        let sequence = self.push(state, ownership, commit)?;
        let shard = state.shard(ownership)?;
        if let Some(batch) = shard.batches.back_mut() {
            batch.commits += 1;
        }
        Ok(Committed {
            sequence,
            feed_end: shard.feed.end,
        })
    }

    /// Adds `commit` to the next write without regard to the limits of [`commit`](Self::commit),
    /// and returns its sequence number.
    pub(crate) fn add_to_write(
        &self,
        ownership: Ownership,
        commit: Commit,
    ) -> Result<u64, Refusal> {
        self.push(&mut self.state.lock(), ownership, commit)
    }

    /// Like [`add_to_write`](Self::add_to_write), for a caller that holds the lock.
    pub(in crate::durable) fn push(
        &self,
        state: &mut State,
        ownership: Ownership,
        mut commit: Commit,
    ) -> Result<u64, Refusal> {
        let shard = state.shard(ownership)?;
        let removed_timers = std::mem::take(&mut commit.removed_timers);
        for position in removed_timers.iter().filter_map(|route| route.timer) {
            if shard.parked.remove(&position) {
                commit.delete(ShardKey::Parked(position).encode());
            }
        }
        if let Some(mut trim) = commit.trim.take() {
            trim.offset = shard.feed.end + commit.feed_entry.as_ref().map_or(0, |it| it.items);
            let due = self.trim_due(&trim).unwrap_or(trim.time);
            let size = commit.size;
            self.enqueue_trim(&mut commit, ownership, due, trim);
            // The size was counted when the trim was scheduled.
            commit.size = size;
        }
        if let Some(call) = commit.call {
            self.remember_call(shard, call, 0, true);
        }
        let was_clean = shard.batches.is_empty();
        let growth = shard.push(commit, self.runtime.store().max_write_size(), self.uptime());
        let sequence = shard.last_sequence();
        let partition = shard.partition;
        state.partitions[partition].unwritten_size += growth;
        if was_clean {
            state.partitions[partition].dirty.push_back(ownership.shard);
            self.wake.partitions[partition].writer.notify_one();
        }
        for route in &removed_timers {
            state.dispatcher.remove_first(route);
        }
        Ok(sequence)
    }

    /// Calls `waiter` once `write` is durable.
    pub(in crate::durable) fn after_write(
        &self,
        ownership: Ownership,
        write: AwaitedWrite,
        waiter: impl FnOnce(Result<(), Refusal>) + Send + 'static,
    ) {
        let mut state = self.state.lock();
        let result = match state.shard(ownership) {
            Ok(shard) => match shard.unacknowledged(write) {
                Some(batch) => return batch.waiters.push(Box::new(waiter)),
                None => Ok(()),
            },
            Err(refusal) => Err(refusal),
        };
        drop(state);
        waiter(result);
    }

    /// Waits like [`after_write`](Self::after_write).
    pub(crate) async fn flush(
        &self,
        ownership: Ownership,
        write: AwaitedWrite,
    ) -> Result<(), Refusal> {
        let (sender, receiver) = oneshot::channel();
        self.after_write(ownership, write, |result| drop(sender.send(result)));
        receiver.await.unwrap_or_else(|_| Err(not_owned()))
    }
}
