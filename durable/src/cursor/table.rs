//! [`ProjectionTable`]: the projections of one entity type, and their cursors. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_protocols::internal::cluster_id_of;

use super::progress::Cursor;
use super::recent::RecentItems;
use super::rounds::{Part, Plan, PlanRequest, Planner, RoundConfig};
use crate::delivery::dispatcher::MessageDispatcher;
use crate::effects::Effects;
use crate::invariant::{Violation, ensure};
use crate::shard::commit::Commit;
use crate::shard::feed::FeedKind;
use crate::shard::state::Shard;
use crate::shard::table::ShardTable;
use crate::store::records::StoredCursor;
use crate::wall_time::{Now, WallTime};
use crate::wire::Refusal;

pub(crate) struct ProjectionTable {
    /// The projections that this node runs.
    running: BTreeMap<Arc<str>, RunningProjection>,
    /// The projections that are registered in each open shard, by name.
    cursors: BTreeMap<u32, BTreeMap<Arc<str>, Cursor>>,
    pub(crate) recent: RecentItems,
    pub(crate) kind: FeedKind,
    jitter: SeededRng,
}

/// What a node knows about a projection that it runs.
struct RunningProjection {
    config: RoundConfig,
    failures: u64,
    /// The key that sends its messages in each shard. It is empty if it sends none.
    senders: Vec<Arc<str>>,
    /// The shards in which it may have work. The others are not visited.
    active: BTreeSet<u32>,
}

// The projections that this node runs.
impl ProjectionTable {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            running: BTreeMap::new(),
            cursors: BTreeMap::new(),
            recent: RecentItems::default(),
            kind: FeedKind::Events,
            jitter: SeededRng::new(seed),
        }
    }

    /// Adds a projection whose messages have `senders`. Returns `false` if it is already here.
    pub(crate) fn add(
        &mut self,
        name: &Arc<str>,
        config: RoundConfig,
        senders: Vec<Arc<str>>,
    ) -> bool {
        if self.is_running(name) {
            return false;
        }

        let running = RunningProjection {
            config,
            failures: 0,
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
    pub(crate) fn needs_all_events(&self, name: &str) -> bool {
        let running = self.running.get(name);
        running.is_some_and(|running| !running.config.starts_at_oldest)
    }

    /// Returns whether the projection `name` has yet to check `shard` for a restore.
    pub(crate) fn is_unchecked(&self, shard: &Shard, name: &str) -> bool {
        let ownership = shard.ownership();
        let cluster_id = Some(cluster_id_of(ownership.owner.epoch));

        let running = self.running.get(name);
        let cursor = self.cursor(ownership.shard, name);
        running.is_some_and(|running| running.config.pauses_after_restore)
            && cursor.is_some_and(|cursor| cursor.stored.cluster_id != cluster_id)
    }

    /// Returns the key that sends the messages of the projection `name` in `shard`.
    pub(crate) fn sender(&self, shard: u32, name: &str) -> Option<&Arc<str>> {
        self.running.get(name)?.senders.get(shard as usize)
    }

    pub(crate) fn failures(&self, name: &str) -> Option<u64> {
        Some(self.running.get(name)?.failures)
    }

    /// Returns the projections of this node that have no cursor in `shard`.
    pub(crate) fn unregistered(&self, shard: u32) -> Vec<Arc<str>> {
        let names = self.running.keys();
        let names = names.filter(|name| self.cursor(shard, name).is_none());
        names.cloned().collect()
    }
}

// The cursors.
impl ProjectionTable {
    pub(crate) fn open_shard(&mut self, shard: u32, stored: Vec<(Arc<str>, StoredCursor)>) {
        let cursors = stored.into_iter().map(|(name, mut cursor)| {
            // An import does not know whether the entities have events.
            if self.kind == FeedKind::Events {
                cursor.scanned = None;
            }
            (name, Cursor::new(cursor))
        });
        self.cursors.insert(shard, cursors.collect());
        self.activate(shard);
    }

    fn activate(&mut self, shard: u32) {
        for running in self.running.values_mut() {
            running.active.insert(shard);
        }
    }

    /// Returns the shards in which the projection `name` has work, in ascending order.
    pub(crate) fn active_shards(&mut self, name: &str) -> Vec<u32> {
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
    fn release_handled(&mut self, shard: u32) {
        let running = self
            .cursors(shard)
            .filter(|(name, _)| self.is_running(name));
        if let Some(offset) = running.map(|(_, cursor)| cursor.stored.offset).min() {
            self.recent.release(shard, offset);
        }
    }

    pub(crate) fn remove_shard(&mut self, shard: u32, effects: &mut Effects) {
        for (_, cursor) in self.cursors.remove(&shard).unwrap_or_default() {
            cursor.close(effects);
        }
        self.recent.remove_shard(shard);
    }

    pub(crate) fn cursors(&self, shard: u32) -> impl Iterator<Item = (&Arc<str>, &Cursor)> {
        self.cursors.get(&shard).into_iter().flatten()
    }

    pub(crate) fn cursor(&self, shard: u32, name: &str) -> Option<&Cursor> {
        self.cursors.get(&shard)?.get(name)
    }

    pub(crate) fn cursor_mut(&mut self, shard: u32, name: &str) -> Option<&mut Cursor> {
        self.cursors.get_mut(&shard)?.get_mut(name)
    }

    /// Returns the cursor `name`, which is added at the start if it is missing.
    pub(crate) fn register(&mut self, shard: u32, name: &str) -> &mut Cursor {
        self.activate(shard);
        let cursor = self.cursors.entry(shard).or_default().entry(name.into());
        cursor.or_insert_with(|| Cursor::new(StoredCursor::new(self.kind)))
    }

    pub(crate) fn remove_cursor(&mut self, shard: u32, name: &str, effects: &mut Effects) {
        let cursors = self.cursors.get_mut(&shard);
        if let Some(cursor) = cursors.and_then(|cursors| cursors.remove(name)) {
            cursor.close(effects);
        }
    }

    /// Returns the lowest offset at which a projection could continue in `shard`.
    pub(crate) fn slowest_offset(&self, shard: u32) -> Option<u64> {
        let offsets = self.cursors(shard).flat_map(|(_, cursor)| {
            let unsaved = cursor.unsaved.map(|unsaved| unsaved.offset);
            [Some(cursor.stored.offset), unsaved]
        });
        offsets.flatten().min()
    }

    /// Notes that the durable feed of `shard` ends at `end`. Returns whether a cursor has fallen
    /// behind by that. `now` is the wall time.
    pub(crate) fn note_feed_end(&mut self, shard: u32, end: u64, now: WallTime) -> bool {
        let Some(cursors) = self.cursors.get_mut(&shard) else {
            return false;
        };

        let mut has_fallen_behind = false;
        for cursor in cursors.values_mut() {
            if cursor.stored.offset < end && cursor.behind_since.is_none() {
                cursor.behind_since = Some(now);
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
    pub(crate) fn update_delivery(
        &mut self,
        shard: &Shard,
        name: &str,
        dispatcher: &MessageDispatcher,
        effects: &mut Effects,
    ) -> bool {
        let number = shard.ownership().shard;
        let cursors = self.cursors.get_mut(&number);
        let cursor = cursors.and_then(|cursors| cursors.get_mut(name));
        let Some(cursor) = cursor.filter(|cursor| cursor.is_delivering) else {
            return false;
        };
        let Some(running) = self.running.get(name) else {
            return false;
        };

        let sender = running.senders.get(number as usize);
        cursor.is_delivering = sender.is_some_and(|sender| {
            dispatcher.has_sender(sender) || shard.has_unwritten_message(sender)
        });
        if !cursor.is_delivering {
            cursor.answer_waiters(effects);
        }
        cursor.is_delivering
    }
}

// The rounds.
impl ProjectionTable {
    /// Returns the next rounds in `shards`, which are in ascending order.
    pub(crate) fn plan(
        &mut self,
        uptime: Duration,
        request: PlanRequest<'_>,
        mut shards: Vec<&Shard>,
    ) -> Plan {
        let name = request.name;
        let is_retrying = |shard: &&&Shard| {
            let cursor = self.cursor(shard.ownership().shard, name);
            cursor.is_some_and(|cursor| cursor.is_running && cursor.failures > 0)
        };
        let retrying = shards.iter().filter(is_retrying).count();

        let served = shards.partition_point(|shard| shard.ownership().shard <= request.last_shard);
        shards.rotate_left(served);

        let config = &self.running[name].config;
        let mut planner = Planner::new(config, uptime, request.room, retrying);
        for shard in shards {
            let cursors = self.cursors.get_mut(&shard.ownership().shard);
            if let Some(cursor) = cursors.and_then(|cursors| cursors.get_mut(name))
                && !planner.add(shard, cursor)
            {
                break;
            }
        }
        planner.plan
    }

    /// Applies the result of `part`, in a durable feed that ends at `feed_end`. Returns the commit
    /// that stores the cursor, unless that can wait.
    pub(crate) fn finish_part(
        &mut self,
        now: Now,
        name: &str,
        part: &Part,
        feed_end: u64,
    ) -> Option<Commit> {
        let shard = part.ownership.shard;
        let running = self.running.get_mut(name)?;
        let cursor = self.cursors.get_mut(&shard)?.get_mut(name)?;
        debug_assert!(cursor.is_running, "a part must end once");

        let before = cursor.stored.clone();
        cursor.is_running = false;
        // After a rebuild, the part belongs to a read model that is gone.
        if before.generation == part.generation {
            cursor.advance(part, feed_end, now);
            match part.error {
                None => cursor.on_success(part),
                Some(_) => cursor.on_failure(&running.config, part, now, self.jitter.next_u64()),
            }
        }
        if let Some(Refusal::Failed(_)) = part.error {
            running.failures += 1;
        }

        let must_save = cursor.must_save(&running.config, &before, part);
        let commit = must_save.then(|| cursor.to_commit(name));
        self.release_handled(shard);
        commit
    }
}

impl ProjectionTable {
    pub(crate) fn check_invariants(&self, shards: &ShardTable) -> Result<(), Violation> {
        let open = shards.values().filter(|shard| shard.is_open());
        let numbers = open.clone().map(|shard| shard.ownership().shard);
        ensure(
            numbers.eq(self.cursors.keys().copied()),
            "exactly the open shards have cursors",
        )?;

        for (name, running) in &self.running {
            for shard in open.clone() {
                let number = shard.ownership().shard;
                let missing = Violation("a projection has a cursor in each open shard");
                let cursor = self.cursor(number, name).ok_or(missing)?;

                ensure(
                    cursor.stored.offset <= shard.feed().end,
                    "no cursor is beyond the end of its feed",
                )?;
                ensure(
                    !cursor.has_work() || running.active.contains(&number),
                    "a projection visits each shard in which it has work",
                )?;
            }
        }

        self.recent.check_invariants()
    }
}
