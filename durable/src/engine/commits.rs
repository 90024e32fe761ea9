//! How a commit joins the next write of its shard.

use std::mem::take;

use super::Engine;
use crate::effects::Action;
use crate::shard::commit::Commit;
use crate::shard::context::CommitContext;
use crate::shard::state::{AwaitedWrite, Ownership, Waiter};
use crate::store::records::{Position, ShardKey, StoredRetry, encode};
use crate::wall_time::Now;
use crate::wire::Refusal;

impl Engine {
    /// Adds `commit` to the next write without regard to the limits of [`commit`](Self::commit),
    /// and returns the sequence number of that write.
    pub(crate) fn add_to_write(
        &mut self,
        now: Now,
        ownership: Ownership,
        mut commit: Commit,
    ) -> Result<u64, Refusal> {
        let feed_end = self.shards.owned(ownership)?.feed().end;

        self.remove_timers(ownership, &mut commit);
        self.stop_cancelled_tasks(now, ownership, &mut commit);
        commit.feed_state_change(|| self.projections.cursors(ownership.shard).next().is_some());
        self.keep_recent_items(ownership, feed_end, &mut commit);
        self.latest_outcome = self.latest_outcome.max(commit.latest_outcome);

        // The retention deletes whole rows of the feed, and must reach the key of a deleted entity.
        let ends_row = commit.trim.as_ref().is_some_and(|trim| trim.is_deletion);
        let context = self.context(now, ownership);
        context.enqueue_scheduled_trim(&mut commit, feed_end);

        let begun = self.begin_new_tasks(now, ownership, &mut commit);
        let max_size = self.settings.max_write_size;
        let sequence = self.shards.push(ownership, commit, max_size, now.uptime)?;
        for task in begun {
            self.tasks.begin_new(ownership, task, sequence);
        }

        if ends_row || self.shards.owned(ownership)?.is_tail_full(max_size) {
            self.checkpoint(now, ownership);
        }
        Ok(sequence)
    }

    /// Like [`add_to_write`](Self::add_to_write), for the engine's own records in a shard that it
    /// has just found to be owned.
    pub(super) fn store(&mut self, now: Now, ownership: Ownership, commit: Commit) {
        let added = self.add_to_write(now, ownership, commit);
        debug_assert!(added.is_ok(), "the shard must be owned");
    }

    pub(crate) fn is_durable(&self, ownership: Ownership, write: AwaitedWrite) -> bool {
        self.shards.is_durable(ownership, write)
    }

    /// Has `waiter` called once `write` is durable, or may have failed.
    pub(crate) fn after_write(
        &mut self,
        ownership: Ownership,
        write: AwaitedWrite,
        waiter: Waiter,
    ) {
        if let Some((waiter, result)) = self.shards.add_waiter(ownership, write, waiter) {
            self.effects.push(Action::Answer(waiter, result));
        }
    }

    /// Adds a [checkpoint](crate::shard::tail) to the writes of an owned shard.
    pub(super) fn checkpoint(&mut self, now: Now, ownership: Ownership) {
        let context = CommitContext::new(&self.settings, &self.ids, ownership, now.wall);
        let position = |due| context.expiry_position(due);

        let max_size = self.settings.max_write_size;
        let added = self
            .shards
            .checkpoint(ownership, max_size, now.uptime, position);
        debug_assert!(added.is_ok(), "the shard must be owned");
    }

    /// Stores or deletes the retry of a message or a timer.
    pub(super) fn set_retry(
        &mut self,
        commit: &mut Commit,
        shard: u32,
        position: Position,
        retry: Option<StoredRetry>,
    ) {
        let had_retry = self.queues.set_retry(shard, position, retry);

        let key = ShardKey::Retry(position);
        match retry {
            Some(retry) => commit.put(key.encode(), encode(&retry)),
            None if had_retry => commit.delete(key.encode()),
            None => {}
        }
    }

    /// Forgets the timers that `commit` cancels or consumes, and deletes the records of their
    /// failures.
    fn remove_timers(&mut self, ownership: Ownership, commit: &mut Commit) {
        for route in take(&mut commit.removed_timers) {
            let position = route.timer.expect("the route of a timer has its position");
            if self.queues.unpark(ownership.shard, position) {
                commit.delete(ShardKey::Parked(position).encode());
            }

            self.set_retry(commit, ownership.shard, position, None);
            self.dispatcher.remove_first(&route);
        }
    }

    /// Stops the tasks that `commit` cancels, and adds their records, whose size it already has.
    fn stop_cancelled_tasks(&mut self, now: Now, ownership: Ownership, commit: &mut Commit) {
        let size = commit.size;
        for (task, earlier) in take(&mut commit.cancelled_tasks) {
            let position = task.summary.position;
            let progress = earlier.max(self.tasks.progress(ownership, position));
            self.tasks.stop(ownership, position, &mut self.effects);

            let context = self.context(now, ownership);
            context.cancel_task(commit, &task, progress);
        }
        commit.size = size;
    }

    /// Keeps the items of `commit` for the projections, which then need not read them.
    fn keep_recent_items(&mut self, ownership: Ownership, feed_end: u64, commit: &mut Commit) {
        if commit.items.is_empty() {
            return;
        }

        let items = take(&mut commit.items);
        let limit = self.settings.config.projection_buffer_size;
        let shards = self.shards.values().len();
        let recent = &mut self.projections.recent;
        recent.push(ownership.shard, feed_end, items, limit, shards);
    }
}
