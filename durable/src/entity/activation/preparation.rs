//! How an [`Activation`] turns the changes of a handler into the records of a commit.

use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::handler::Origin;
use super::pending_tasks::MovedTasks;
use super::snapshots::snapshot_record;
use super::{Activation, run_user_code};
use crate::entity::context::causes::{Cause, Identity};
use crate::entity::context::{Changes, Events, NewMessage, NewTimer, Scope};
use crate::entity::host::EntityHost;
use crate::handle::OwnedShard;
use crate::losses::Losses;
use crate::schedule::Repeat;
use crate::shard::commit::Commit;
use crate::shard::feed::{Content, Item};
use crate::store::records::revision::floor_of;
use crate::store::records::{
    Address, Destination, EntityKeys, FeedEntry, KeySeed, Marks, Position, Queued, ShardKey,
    StoredEvent, digest, encode,
};
use crate::wall_time::WallTime;
use crate::wire::{Refusal, Response, Updates};

/// The least time that a commit is taken to need. With it, the doubt of an endless chain ends.
const MIN_COMMIT_TIME: Duration = Duration::from_millis(1);

/// What changes in memory once a commit has been accepted.
pub(crate) struct Prepared {
    pub(super) revision: u64,
    /// The cluster's [floor](crate::store::records::revision).
    floor: u64,
    pub(super) marks: Marks,
    digest: [u64; 2],
    timers: Vec<(String, Option<Position>)>,
    moved_tasks: MovedTasks,
    updates: Option<Updates>,
}

impl Activation {
    /// Adds the records for the changes of a handler to `commit`.
    pub(crate) fn prepare(
        &mut self,
        host: &EntityHost,
        shard: &OwnedShard,
        key: &Arc<str>,
        origin: Origin<'_>,
        commit: &mut Commit,
    ) -> Result<Prepared, Refusal> {
        let mut prepared = Prepared {
            revision: self.revision,
            floor: shard.ownership.revision_floor(),
            marks: self.marks,
            digest: self.digest,
            timers: Vec::new(),
            moved_tasks: Vec::new(),
            updates: None,
        };

        let changes = self.instance.scope().changes.get_mut();
        let events = take(&mut changes.events);
        let is_deleted = changes.is_deleted;
        let has_messages = !changes.messages.is_empty();
        let starts_work = changes.starts_work();
        let awaits_message = changes.messages.iter().any(|NewMessage { to, body, .. }| {
            let is_to_itself = to.key == *key && *to == Address::entity(host.name(), key);
            // A step of the saga can call this entity.
            let starts_saga = matches!(to.destination, Destination::Sagas(_));
            body.callback.is_some() || is_to_itself || starts_saga
        });
        let mut new_tasks = changes.task_changes.iter().flat_map(|tasks| &tasks.started);
        let can_return = awaits_message || new_tasks.any(|task| task.callback.is_some());

        if changes.is_dirty {
            self.prepare_state(host, key, events, &mut prepared, commit)?;
        }
        let has_new_revision = prepared.revision > self.revision;

        let seed = starts_work.then(|| self.seed_of(origin, shard, key, commit));
        let seed = seed.flatten();
        let cause = &mut Cause::new(host.name(), key, seed);
        let scope = self.instance.scope();
        if seed.is_some() && matches!(origin, Origin::Call { .. }) {
            cause.set_request(identities(scope.changes.get_mut()));
        }

        prepared.moved_tasks = scope.prepare_tasks(shard, key, cause, commit)?;
        prepare_messages(scope, shard, key, cause, commit);
        let has_more_timers = prepare_timers(scope, shard, key, cause, &mut prepared, commit)?;

        let has_tasks = !scope.pending_tasks.is_empty() || !prepared.moved_tasks.is_empty();
        let has_state = prepared.revision > prepared.marks.deleted;
        let marks = &mut prepared.marks;
        if is_deleted {
            // A key that has never been used gets no record.
            if has_new_revision || has_tasks || can_return || marks.first_id.is_some() {
                marks.first_id = Some(shard.next_id());
            }
        } else if can_return && !has_state {
            // Nothing else would tell a deletion that something can still return.
            marks.first_id.get_or_insert_default();
        }
        if *marks != self.marks && host.keeps_marks {
            commit.put(EntityKeys(key).marks(), encode(marks));
        }

        let mut moved = prepared.moved_tasks.iter();
        let has_new_tasks = moved.any(|(_, position)| position.is_some());
        let grows = has_new_revision || has_messages || has_new_tasks || has_more_timers;
        commit.needs_space = grows && !is_deleted;
        Ok(prepared)
    }

    /// Returns the seed of a command, if it has a [cause](crate::entity::context::causes) that
    /// cannot happen twice. For a request, it adds the trace that ensures this to `commit`.
    fn seed_of(
        &mut self,
        origin: Origin<'_>,
        shard: &OwnedShard,
        key: &str,
        commit: &mut Commit,
    ) -> Option<KeySeed> {
        let now = self.instance.scope().now;
        match origin {
            Origin::Call { request_use, .. } => {
                let request_use = request_use?;
                request_use.add_trace(shard, key, now, commit);
                Some(request_use.seed(Losses::of(&shard.engine.node.sharding).earliest_time(now)))
            }
            // A timer that is set again after a restore has other times, unless they are by cron.
            Origin::Timer { timer, seed, .. } => Some(match timer.repeat {
                Some(Repeat::Cron(..)) => {
                    // The other half counts the ticks.
                    let tick = ("tick", seed.hash[0], timer.scheduled);
                    KeySeed::new(&tick, timer.scheduled)
                }
                Some(Repeat::Every(_)) | None => seed,
            }),
            Origin::Message { mut seed, .. } | Origin::Step { mut seed } => {
                // The lost cluster may have been faster than this one, so only its commit counts.
                let sharding = &shard.engine.node.sharding;
                seed.earliest = if Losses::of(sharding).may_include(seed.earliest) {
                    seed.earliest + MIN_COMMIT_TIME
                } else {
                    now
                };
                Some(seed)
            }
        }
    }

    /// Adds the events, the changed state or the deletion to `commit`.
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
            first: prepared.next_revision(),
            events: events.len() as u64,
            is_deletion: is_deleted && (existed || !events.is_empty()),
            time: scope.now,
        };

        let has_events = self.instance.has_events();
        let has_followers = !self.followers.is_empty();
        if has_events && (entry.is_deletion || !events.is_empty()) {
            commit.add_to_feed(&entry);
            if host.registered.has_projections() {
                commit.items = copy_items(key, &entry, &events);
            }
        }

        if has_events && has_followers {
            let copies = events.iter().cloned().map(Bytes::from).collect();
            prepared.updates = Some(Updates::Events(copies));
        }

        let jumps = !events.is_empty() && self.revision < prepared.floor;
        if jumps && existed && !is_deleted {
            commit.put(keys.jump(prepared.floor), encode(&self.revision));
        }

        for event in events {
            self.size.add_event(event.len());
            self.snapshot.on_event(event.len());
            prepared.revision = prepared.next_revision();
            let record_key = keys.event(prepared.revision);
            commit.insert(record_key, StoredEvent::encode(event, entry.time));
        }

        if !has_events || is_deleted {
            let state = run_user_code(|| self.instance.encode_state())?;
            prepared.digest = digest(&state);
            self.size.set_state(state.len());

            // A new state is stored even if it equals the default, which a release can change.
            let has_changed = !existed || prepared.digest != self.digest;
            if entry.is_deletion {
                prepared.delete(key, has_events.then_some(entry.time), commit);
                self.snapshot.on_stored(prepared.revision, 0);
            } else if !is_deleted && has_changed {
                prepared.revision = prepared.next_revision();
                let record = snapshot_record(prepared.revision, 0, &state);
                commit.put(keys.snapshot(), record);
            }

            if !has_events && prepared.revision > self.revision {
                let state = (!entry.is_deletion).then_some(&state[..]);
                commit.note_state_change(state_item(
                    host,
                    key,
                    prepared.revision,
                    entry.time,
                    state,
                ));
            }

            let is_awaited = has_followers && prepared.revision > self.revision;
            prepared.updates = is_awaited.then(|| Updates::State(prepared.revision, state.into()));
        }

        if !existed && prepared.revision > prepared.marks.deleted {
            commit.put(keys.listing(), Vec::new());
        }
        Ok(())
    }

    /// Makes an accepted commit part of the state. Returns the responses to subscribers.
    pub(crate) fn finish(&mut self, prepared: Prepared) -> Vec<(Response<Updates>, Updates)> {
        self.revision = prepared.revision;
        self.digest = prepared.digest;
        let previous_marks = replace(&mut self.marks, prepared.marks);

        let scope = self.instance.scope();
        scope.changes.get_mut().is_dirty = false;
        scope.pending_tasks.apply(&prepared.moved_tasks);
        if previous_marks.first_id != self.marks.first_id {
            scope.pending_tasks.forget_outlived(self.marks);
        }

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
        followers
            .map(|follower| (follower, updates.clone()))
            .collect()
    }
}

/// Returns the identities of the new tasks and messages.
fn identities(changes: &Changes) -> impl Iterator<Item = Identity<'_>> {
    let tasks = changes.task_changes.iter().flat_map(|tasks| &tasks.started);
    let tasks = tasks.map(|task| Identity::of_task(&task.summary));

    let messages = changes.messages.iter();
    tasks.chain(messages.map(|message| Identity::Message(&message.to, message.hash)))
}

/// Adds the messages of a command to `commit`.
fn prepare_messages(
    scope: &mut Scope,
    shard: &OwnedShard,
    key: &Arc<str>,
    cause: &mut Cause<'_>,
    commit: &mut Commit,
) {
    for NewMessage { to, mut body, hash } in take(&mut scope.changes.get_mut().messages) {
        let id = shard.next_id();
        body.seed = cause.derive(|| Identity::Message(&to, hash));
        if let Some(callback) = &mut body.callback {
            let seed = body.seed.unwrap_or_else(|| cause.unique(id, scope.now));
            callback.bind(id, seed);
        }

        let entry = Queued::Message {
            sender: Arc::clone(key),
            to,
            since: scope.now,
            body: Arc::new(body),
        };
        commit.enqueue_message(shard.number(), Position::of_message(id), entry);
    }
}

/// Adds the changed timers to `commit`, and returns whether the number of timers rises.
fn prepare_timers(
    scope: &mut Scope,
    shard: &OwnedShard,
    key: &Arc<str>,
    cause: &mut Cause<'_>,
    prepared: &mut Prepared,
    commit: &mut Commit,
) -> Result<bool, Refusal> {
    let keys = EntityKeys(key);
    let mut count = scope.timers.len();

    for (name, timer) in take(&mut scope.changes.get_mut().timers) {
        let to = Address::entity(shard.engine.name(), key);
        if let Some(&position) = scope.timers.get(&name) {
            commit.delete(ShardKey::Queue(position).encode());
            commit.delete(keys.timer(&name, position));
            commit.remove_timer(shard.number(), Arc::clone(key), to.clone(), position);
            count -= 1;
        }

        let Some(NewTimer {
            mut body,
            fixed_time,
        }) = timer
        else {
            prepared.timers.push((name, None));
            continue;
        };

        let scheduled = body
            .timer
            .as_ref()
            .map_or(scope.now, |timer| timer.scheduled);
        let due = scheduled.max(scope.now);

        // The next tick of a periodic timer has the seed of that timer already.
        if body.seed.is_none() {
            body.seed = cause.derive(|| Identity::Timer(&name, fixed_time));
            if let Some(seed) = &mut body.seed {
                seed.earliest += due.since(scope.now);
            }
        }

        let entry = Queued::Message {
            sender: Arc::clone(key),
            to,
            since: due,
            body: Arc::new(body),
        };
        let id = shard.next_id();
        let position = commit.enqueue_message(shard.number(), Position::due_at(due, id), entry);
        commit.put(keys.timer(&name, position), Vec::new());
        prepared.timers.push((name, Some(position)));
        count += 1;
    }

    // An entity that is above a lowered limit can still replace and cancel its timers.
    if count > shard.engine.config().max_timers.max(scope.timers.len()) {
        return Err(Refusal::failed(format_args!(
            "the entity would have {count} timers; cancel some, or raise `max_timers`"
        )));
    }
    Ok(count > scope.timers.len())
}

impl Prepared {
    fn next_revision(&self) -> u64 {
        self.revision.max(self.floor) + 1
    }

    /// Adds the deletion of the entity `key` to `commit`. `time` is set if the entity has events.
    fn delete(&mut self, key: &Arc<str>, time: Option<WallTime>, commit: &mut Commit) {
        let keys = EntityKeys(key);
        let may_have_jumps = time.is_some() && floor_of(self.revision) > 0;
        if may_have_jumps {
            commit.delete_range(keys.jumps());
        }

        let first = self.marks.deleted + 1;
        self.revision = self.next_revision();
        self.marks.deleted = self.revision;

        commit.delete(keys.listing());
        commit.delete_snapshot(keys);
        if let Some(time) = time {
            self.marks.trim(key, first..=self.revision, time, commit);
        }
    }
}

/// Returns the items of `entry`, with their `events`.
fn copy_items(entity: &Arc<str>, entry: &FeedEntry<'_>, events: &[Vec<u8>]) -> Vec<Item> {
    let events = events.iter().map(|event| Content::Event(event[..].into()));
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

/// Returns the item for a `revision` of an entity without events. Its `state`, which is `None`
/// after a deletion, is copied only for a projection of this node.
fn state_item(
    host: &EntityHost,
    key: &Arc<str>,
    revision: u64,
    time: WallTime,
    state: Option<&[u8]>,
) -> Item {
    let content = if host.registered.has_projections() {
        let state = state.map(Arc::from);
        Content::State { revision, state }
    } else {
        Content::UnreadState
    };

    Item {
        provenance: None,
        entity: Arc::clone(key),
        number: revision,
        time,
        content,
    }
}
