//! [`ProjectionTable`]: the projections of one entity type, and their cursors. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::cursor::Cursor;
use super::recent::RecentItems;
use crate::durable::delivery::dispatcher::MessageDispatcher;
use crate::durable::shard::state::Shard;
use crate::durable::store::records::StoredCursor;

#[derive(Default)]
pub(crate) struct ProjectionTable {
    /// The projections that this node runs.
    running: BTreeMap<Arc<str>, RunningProjection>,
    /// The projections that are registered in each open shard, by name.
    cursors: BTreeMap<u32, BTreeMap<Arc<str>, Cursor>>,
    pub(crate) recent: RecentItems,
}

/// What a node knows about a projection that it runs.
struct RunningProjection {
    failures: u64,
    starts_at_oldest: bool,
    /// The key that sends its messages in each shard. It is empty if it sends none.
    senders: Vec<Arc<str>>,
    /// The shards in which it may have work. The others are not visited.
    active: BTreeSet<u32>,
}

// The projections that this node runs.
impl ProjectionTable {
    /// Adds a projection whose messages have `senders`. Returns `false` if it is already here.
    pub(super) fn add(
        &mut self,
        name: &Arc<str>,
        starts_at_oldest: bool,
        senders: Vec<Arc<str>>,
    ) -> bool {
        if self.is_running(name) {
            return false;
        }
        let running = RunningProjection {
            failures: 0,
            starts_at_oldest,
            senders,
            active: self.cursors.keys().copied().collect(),
        };
        self.running.insert(Arc::clone(name), running);
        true
    }

    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.running.contains_key(name)
    }

    /// Returns whether the projection `name` runs here, and cannot start after deleted events.
    pub(super) fn needs_all_events(&self, name: &str) -> bool {
        self.running
            .get(name)
            .is_some_and(|it| !it.starts_at_oldest)
    }

    /// Returns the key that sends the messages of the projection `name` in `shard`.
    pub(super) fn sender(&self, shard: u32, name: &str) -> Option<&Arc<str>> {
        self.running.get(name)?.senders.get(shard as usize)
    }

    pub(super) fn count_failure(&mut self, name: &str) {
        if let Some(running) = self.running.get_mut(name) {
            running.failures += 1;
        }
    }

    pub(crate) fn failures(&self, name: &str) -> Option<u64> {
        Some(self.running.get(name)?.failures)
    }

    /// Returns the projections of this node that have no cursor in `shard`.
    pub(super) fn unregistered(&self, shard: u32) -> Vec<Arc<str>> {
        let names = self.running.keys();
        let names = names.filter(|name| self.cursor(shard, name).is_none());
        names.cloned().collect()
    }
}

// The cursors.
impl ProjectionTable {
    pub(crate) fn open_shard(&mut self, shard: u32, stored: Vec<(Arc<str>, StoredCursor)>) {
        let cursors = stored.into_iter().map(|(name, it)| (name, Cursor::new(it)));
        self.cursors.insert(shard, cursors.collect());
        self.activate(shard);
    }

    fn activate(&mut self, shard: u32) {
        for running in self.running.values_mut() {
            running.active.insert(shard);
        }
    }

    /// Returns the shards in which the projection `name` has work, in ascending order.
    pub(super) fn active_shards(&mut self, name: &str) -> Vec<u32> {
        let Some(running) = self.running.get_mut(name) else {
            return Vec::new();
        };
        let cursor = |shard: &u32| self.cursors.get(shard)?.get(name);
        running
            .active
            .retain(|shard| cursor(shard).is_some_and(Cursor::has_work));
        running.active.iter().copied().collect()
    }

    /// Frees the recent items of `shard` that all projections of this node have handled.
    pub(super) fn release_handled(&mut self, shard: u32) {
        let running = self
            .cursors(shard)
            .filter(|(name, _)| self.is_running(name));
        if let Some(offset) = running.map(|(_, it)| it.stored.offset).min() {
            self.recent.release(shard, offset);
        }
    }

    pub(crate) fn remove_shard(&mut self, shard: u32) {
        self.cursors.remove(&shard);
        self.recent.remove_shard(shard);
    }

    pub(crate) fn cursors(&self, shard: u32) -> impl Iterator<Item = (&Arc<str>, &Cursor)> {
        self.cursors.get(&shard).into_iter().flatten()
    }

    pub(crate) fn cursor(&self, shard: u32, name: &str) -> Option<&Cursor> {
        self.cursors.get(&shard)?.get(name)
    }

    pub(super) fn cursor_mut(&mut self, shard: u32, name: &str) -> Option<&mut Cursor> {
        self.cursors.get_mut(&shard)?.get_mut(name)
    }

    /// Returns the cursor `name`, which is added at the start of the feed if it is missing.
    pub(super) fn register(&mut self, shard: u32, name: &str) -> &mut Cursor {
        self.activate(shard);
        let cursor = self.cursors.entry(shard).or_default().entry(name.into());
        cursor.or_insert_with(|| Cursor::new(StoredCursor::default()))
    }

    pub(super) fn remove_cursor(&mut self, shard: u32, name: &str) {
        if let Some(cursors) = self.cursors.get_mut(&shard) {
            cursors.remove(name);
        }
    }

    /// Returns the lowest offset at which a projection could continue in `shard`.
    pub(crate) fn slowest_offset(&self, shard: u32) -> Option<u64> {
        let offsets = self
            .cursors(shard)
            .flat_map(|(_, it)| [Some(it.stored.offset), it.unsaved.map(|it| it.offset)]);
        offsets.flatten().min()
    }

    /// Notes that the durable feed of `shard` ends at `end`. Returns whether a cursor has fallen
    /// behind by that. `now` returns the wall time.
    pub(super) fn note_feed_end(&mut self, shard: u32, end: u64, now: impl Fn() -> u64) -> bool {
        let Some(cursors) = self.cursors.get_mut(&shard) else {
            return false;
        };
        let mut has_fallen_behind = false;
        for cursor in cursors.values_mut() {
            if cursor.stored.offset < end && cursor.behind_since.is_none() {
                cursor.behind_since = Some(now());
                has_fallen_behind = true;
            }
        }
        if has_fallen_behind {
            self.activate(shard);
        }
        has_fallen_behind
    }

    /// Notes whether the projection `name` still has undelivered messages in `shard`, and returns
    /// that.
    pub(super) fn update_delivery(
        &mut self,
        shard: &Shard,
        name: &str,
        dispatcher: &MessageDispatcher,
    ) -> bool {
        let number = shard.ownership().shard;
        let cursor = self
            .cursors
            .get_mut(&number)
            .and_then(|it| it.get_mut(name));
        let Some(cursor) = cursor.filter(|it| it.is_delivering) else {
            return false;
        };
        let Some(running) = self.running.get(name) else {
            return false;
        };
        let sender = running.senders.get(number as usize);
        cursor.is_delivering =
            sender.is_some_and(|it| dispatcher.has_sender(it) || shard.has_unwritten_message(it));
        if !cursor.is_delivering {
            cursor.answer_waiters();
        }
        cursor.is_delivering
    }
}
