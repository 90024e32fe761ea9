//! The transitions of the projectors: which rounds to run, and what follows from their results.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use greenroom_protocols::internal::cluster_id_of;

use super::Engine;
use super::limits::BacklogLimit;
use crate::cursor::progress::Cursor;
use crate::cursor::rounds::{Part, Plan, PlanRequest, RoundConfig};
use crate::cursor::states::keep_latest;
use crate::shard::commit::Commit;
use crate::shard::feed::{FeedKind, Item};
use crate::shard::queue::{Route, is_projection, projection_of};
use crate::shard::state::{Ownership, Shard};
use crate::store::records::StoredCursor;
use crate::wall_time::Now;
use crate::wire::Refusal;

impl Engine {
    /// Sets what the projections get. It must precede the first shard.
    pub(crate) const fn set_feed_kind(&mut self, kind: FeedKind) {
        self.projections.kind = kind;
    }

    pub(crate) const fn feed_kind(&self) -> FeedKind {
        self.projections.kind
    }

    /// Registers a projection in all shards. `senders` has the key that sends its messages in each,
    /// if it sends any. Returns `false` if this node already runs it.
    pub(crate) fn add_projection(
        &mut self,
        now: Now,
        name: &Arc<str>,
        config: RoundConfig,
        senders: Vec<Arc<str>>,
    ) -> bool {
        if !self.projections.add(name, config, senders) {
            return false;
        }

        let open = self.shards.values().filter(|shard| shard.is_open());
        let open: Vec<_> = open.map(Shard::ownership).collect();
        for ownership in open {
            self.register_projections(now, ownership);
        }
        true
    }

    pub(crate) fn runs_projection(&self, name: &str) -> bool {
        self.projections.is_running(name)
    }

    /// Returns the key that sends the messages of the projection `name` in `shard`.
    pub(crate) fn projection_sender(&self, shard: u32, name: &str) -> Option<Arc<str>> {
        self.projections.sender(shard, name).cloned()
    }

    /// Returns the rounds to start. Each part must be passed to
    /// [`on_part_ended`](Self::on_part_ended), and each unchecked shard to
    /// [`check_restore`](Self::check_restore), after which the projector must poll again.
    pub(crate) fn poll_rounds(&mut self, uptime: Duration, request: PlanRequest<'_>) -> Plan {
        let active = self.projections.active_shards(request.name).into_iter();
        let shards = active.filter_map(|shard| self.shards.get(shard));
        let mut shards: Vec<_> = shards
            .filter(|shard| shard.partition() == request.partition)
            .collect();

        let is_unchecked = |shard: &mut &Shard| self.projections.is_unchecked(shard, request.name);
        let unchecked = shards.extract_if(.., is_unchecked);
        let unchecked = unchecked.map(Shard::ownership).collect();

        for shard in &shards {
            self.projections.update_delivery(
                shard,
                request.name,
                &self.dispatcher,
                &mut self.effects,
            );
        }
        Plan {
            unchecked,
            ..self.projections.plan(uptime, request, shards)
        }
    }

    /// Pauses the projection `name` in a shard if an earlier cluster has run it there.
    ///
    /// A cursor that has no cluster ID is new, or the backup lacked it. It is taken for the latter
    /// if the projection `has_started_in_doubt`: before the work was resumed after a restore.
    pub(crate) fn check_restore(
        &mut self,
        now: Now,
        ownership: Ownership,
        name: &str,
        has_started_in_doubt: bool,
    ) {
        let cluster_id = cluster_id_of(ownership.owner.epoch);
        let check = |cursor: &mut Cursor| {
            let is_restored = match cursor.stored.cluster_id.replace(cluster_id) {
                Some(previous) => previous != cluster_id,
                None => cluster_id > 0 && has_started_in_doubt,
            };
            if is_restored {
                cursor.pause_after_restore();
            }
        };

        // The next owner checks a shard that has been lost.
        _ = self.change_cursor(now, ownership, name, check);
    }

    /// Returns the first of the items at `offsets`, or none if they must be read from the store.
    pub(crate) fn recent_items(
        &mut self,
        part: &Part,
        offsets: &Range<u64>,
    ) -> Result<Vec<Item>, Refusal> {
        self.check_owned(part.ownership)?;

        let shard = part.ownership.shard;
        let recent = &self.projections.recent;
        let mut items = recent.get(shard, offsets);
        if items.is_empty() {
            self.counters.projection_reads += 1;
        } else if self.feed_kind() == FeedKind::States {
            let later = offsets.start + items.len() as u64..part.feed.end;
            keep_latest(&mut items, recent.iter(shard, later));
        }
        Ok(items)
    }

    /// Returns whether the projection `name` has been neither paused nor rebuilt during `part`.
    pub(crate) fn may_continue(&self, name: &str, part: &Part) -> Result<bool, Refusal> {
        self.check_owned(part.ownership)?;

        let cursor = self.projections.cursor(part.ownership.shard, name);
        let stored = cursor.map(|cursor| &cursor.stored);
        Ok(stored.is_some_and(|stored| !stored.is_paused && stored.generation == part.generation))
    }

    /// Stores the `messages` of `part` in one commit with the cursor `stored`. Returns `false`, and
    /// commits nothing, if the projection was paused or rebuilt meanwhile.
    pub(crate) fn commit_projected(
        &mut self,
        now: Now,
        name: &str,
        part: &Part,
        mut messages: Commit,
        stored: StoredCursor,
    ) -> Result<bool, Refusal> {
        if !self.may_continue(name, part)? {
            return Ok(false);
        }

        messages.append(Commit::of_cursor(name, &stored));
        self.commit(now, part.ownership, messages, BacklogLimit::Normal, None)?;

        // At once, so that a pause cannot store the earlier offset again.
        if let Some(cursor) = self.projections.cursor_mut(part.ownership.shard, name) {
            cursor.on_messages_committed(stored);
        }
        self.trim_states(now, part.ownership);
        Ok(true)
    }

    /// Advances the cursor past `part`. Returns how many attempts in a row have failed, or `None`
    /// if the shard is lost.
    pub(crate) fn on_part_ended(&mut self, now: Now, name: &str, part: &Part) -> Option<u32> {
        let ownership = part.ownership;
        let feed_end = self.shards.owned(ownership).ok()?.feed().durable;
        if let Some(commit) = self.projections.finish_part(now, name, part, feed_end) {
            self.store(now, ownership, commit);
            self.trim_states(now, ownership);
        }

        let cursor = self.projections.cursor_mut(ownership.shard, name)?;
        cursor.answer_waiters(&mut self.effects);
        let pausers = cursor.take_pausers();
        let failures = cursor.failures();

        let delivered = self.check_delivered(ownership, name);
        for reply in pausers {
            self.reply_after_write(ownership, reply, delivered.clone());
        }
        Some(failures)
    }

    /// Stores the cursors of the projection `name` in `partition` that have waited for the timer.
    pub(crate) fn save_cursors(&mut self, now: Now, name: &str, partition: usize) {
        let shards = self
            .shards
            .values()
            .filter(|shard| shard.partition() == partition);
        let shards: Vec<_> = shards.map(Shard::ownership).collect();

        for ownership in shards {
            if let Some(cursor) = self.projections.cursor_mut(ownership.shard, name)
                && cursor.unsaved.is_some()
            {
                cursor.unsaved = None;
                let commit = cursor.to_commit(name);
                self.store(now, ownership, commit);
                self.trim_states(now, ownership);
            }
        }
    }

    /// Deletes the changes of states that no cursor needs, after one has been stored or removed.
    pub(super) fn trim_states(&mut self, now: Now, ownership: Ownership) {
        if self.feed_kind() != FeedKind::States {
            return;
        }
        let Ok(feed) = self.shards.feed_mut(ownership) else {
            return;
        };

        let slowest = self.projections.slowest_offset(ownership.shard);
        let mut commit = Commit::default();
        feed.delete_rows(slowest.unwrap_or(u64::MAX).min(feed.rows_end), &mut commit);
        if commit.size > 0 {
            self.store(now, ownership, commit);
        }
    }

    /// Gives each projection of this node a cursor in an open shard, unless it has one.
    pub(super) fn register_projections(&mut self, now: Now, ownership: Ownership) {
        for name in self.projections.unregistered(ownership.shard) {
            let cursor = self.projections.register(ownership.shard, &name);
            let commit = cursor.to_commit(&name);
            self.store(now, ownership, commit);
            self.on_feed_grown(now, ownership.shard);
        }
    }

    /// Wakes the projections that are behind in `shard`.
    pub(super) fn on_feed_grown(&mut self, now: Now, shard: u32) {
        let Some(end) = self.shards.get(shard).map(|shard| shard.feed().durable) else {
            return;
        };
        if self.projections.note_feed_end(shard, end, now.wall) {
            self.wake_projectors(shard);
        }
    }
}

// The messages that projections send.
impl Engine {
    /// Fails while the projection `name` has undelivered messages in a shard.
    pub(super) fn check_delivered(
        &mut self,
        ownership: Ownership,
        name: &str,
    ) -> Result<(), Refusal> {
        let shard = self.shards.owned(ownership)?;
        let is_delivering =
            self.projections
                .update_delivery(shard, name, &self.dispatcher, &mut self.effects);
        if is_delivering {
            return Err(undelivered(name));
        }

        Ok(())
    }

    /// Wakes the projections if the sender of `route` has no further messages.
    pub(super) fn on_projection_delivered(&mut self, route: &Route) {
        if !self.dispatcher.has_sender(&route.sender) {
            self.wake_projectors(route.shard);
        }
    }

    /// Marks the sender of `route` as failing, if it is a projection.
    pub(super) fn on_projection_parked(&mut self, now: Now, route: &Route, error: &str) {
        let to = &route.to;
        let error = format!("a message to {to} is parked: {error}; see `greenroom parked list`");
        self.set_delivery_error(now, route, Some(error));
    }

    pub(super) fn on_projection_unparked(&mut self, now: Now, route: &Route) {
        if is_projection(&route.sender) && !self.dispatcher.has_parked(&route.sender) {
            self.set_delivery_error(now, route, None);
            self.on_projection_delivered(route);
        }
    }

    fn set_delivery_error(&mut self, now: Now, route: &Route, error: Option<String>) {
        if let Some(name) = projection_of(&route.sender)
            && let Some(ownership) = self.ownership_of(route.shard)
            && let Some(cursor) = self.projections.cursor_mut(route.shard, name)
        {
            cursor.stored.error = error;
            cursor.answer_waiters(&mut self.effects);

            let commit = cursor.to_commit(name);
            self.store(now, ownership, commit);
        }
    }
}

/// Returns why the projection `name` must wait for its messages.
pub(crate) fn undelivered(name: &str) -> Refusal {
    Refusal::Unavailable(format!(
        "the projection {name:?} has undelivered messages; see `greenroom parked list`"
    ))
}
