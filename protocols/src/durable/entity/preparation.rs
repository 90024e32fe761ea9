//! How an [`Activation`] turns the changes of a handler into the records of a commit.

use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;

use super::activation::{Activation, run_user_code};
use super::context::Events;
use super::host::EntityHost;
use super::pending_tasks::MovedTasks;
use super::snapshots::snapshot_record;
use crate::durable::handle::OwnedShard;
use crate::durable::shard::commit::Commit;
use crate::durable::shard::feed::{Content, Item};
use crate::durable::store::records::{
    Address, EntityKeys, FeedEntry, Marks, Position, Queued, ShardKey, StoredEvent, Trim, digest,
    encode,
};
use crate::durable::wire::{Refusal, Response, Updates};

/// What changes in memory once a commit has been accepted.
pub(crate) struct Prepared {
    pub(super) revision: u64,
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
        commit: &mut Commit,
    ) -> Result<Prepared, Refusal> {
        let moved_tasks = self.instance.scope().prepare_tasks(shard, key, commit)?;
        let mut prepared = Prepared {
            revision: self.revision,
            marks: self.marks,
            digest: self.digest,
            timers: Vec::new(),
            moved_tasks,
            updates: None,
        };

        let changes = self.instance.scope().changes.get_mut();
        let events = take(&mut changes.events);
        let is_dirty = changes.is_dirty;
        let is_deleted = changes.is_deleted;
        let has_messages = !changes.messages.is_empty();
        let has_new_tasks = prepared
            .moved_tasks
            .iter()
            .any(|(_, position)| position.is_some());

        let has_more_timers = self.prepare_queue(host, shard, key, &mut prepared, commit)?;
        if is_dirty {
            self.prepare_state(host, key, events, &mut prepared, commit)?;
        }

        let has_new_revision = prepared.revision > self.revision;
        let grows = has_new_revision || has_messages || has_new_tasks || has_more_timers;
        commit.needs_space = grows && !is_deleted;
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

            let Some(body) = body else {
                prepared.timers.push((name, None));
                continue;
            };

            let scheduled = body.timer.as_ref().map_or(0, |timer| timer.scheduled);
            // At least 1, because 0 is the due time of a message.
            let due = scheduled.max(now).max(1);
            let position = enqueue(commit, due, to, body);
            commit.put(keys.timer(&name, position), Vec::new());
            prepared.timers.push((name, Some(position)));
            count += 1;
        }

        // An entity that is above a lowered limit can still replace and cancel its timers.
        if count > host.config().max_timers.max(scope.timers.len()) {
            return Err(Refusal::failed(format_args!(
                "the entity would have {count} timers; cancel some, or raise `max_timers`"
            )));
        }
        Ok(count > scope.timers.len())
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
            let copies = events.iter().cloned().map(Bytes::from).collect();
            prepared.updates = Some(Updates::Events(copies));
        }

        for event in events {
            prepared.revision += 1;
            let record_key = keys.event(prepared.revision);
            commit.insert(record_key, StoredEvent::encode(event, entry.time));
        }

        if !has_events || is_deleted {
            let state = run_user_code(|| self.instance.encode_state())?;
            prepared.digest = digest(&state);

            if entry.is_deletion {
                prepared.delete(key, has_events.then_some(entry.time), commit);
            } else if !is_deleted && prepared.digest != self.digest {
                prepared.revision += 1;
                let record = snapshot_record(prepared.revision, 0, &state);
                commit.put(keys.snapshot(), record);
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
        followers
            .map(|follower| (follower, updates.clone()))
            .collect()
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
    pub(super) fn trim(&mut self, key: &Arc<str>, first: u64, time: u64, commit: &mut Commit) {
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
