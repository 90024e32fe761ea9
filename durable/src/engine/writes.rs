//! The transitions of the writer: which writes to send, and what follows from their results.

use std::sync::Arc;

use super::Engine;
use crate::shard::table::{Acknowledged, StoreCall};
use crate::store::{Rejection, ShardWrite};
use crate::wall_time::Now;
use crate::wire::{Refusal, not_owned};

/// A shard in which the store lacks writes that it had acknowledged.
pub(crate) struct LostWrites {
    pub(crate) shard: u32,
    pub(crate) gap: Rejection,
}

impl Engine {
    /// Adds the next writes for `partition` to `call`. Returns whether others did not fit, for
    /// which the writer must call it again without being woken.
    pub(crate) fn seal_writes(&mut self, partition: usize, call: &mut StoreCall) -> bool {
        let max_size = self.settings.max_write_size;
        self.shards.seal_writes(partition, call, max_size)
    }

    /// Returns whether a failed `write` is worth repeating, because its shard is still owned.
    pub(crate) fn must_repeat(&self, write: &ShardWrite) -> bool {
        self.shards.owns(write)
    }

    /// Handles the `results` of a call with `writes` to `partition`.
    pub(crate) fn on_written(
        &mut self,
        now: Now,
        partition: usize,
        writes: &[Arc<ShardWrite>],
        results: &[Result<(), Rejection>],
    ) -> Option<LostWrites> {
        self.shards.end_outage(partition);
        self.effects.actions.reserve(writes.len());

        let mut lost = None;
        for (write, result) in writes.iter().zip(results) {
            match *result {
                Ok(()) => self.on_durable(now, write),
                Err(rejection) => lost = self.on_rejected(write, rejection).or(lost),
            }
        }
        lost
    }

    /// Takes back a failed `write` if it was pipelined, so that its shard sends it again in its
    /// turn. Returns whether it was. Otherwise the writer must repeat it.
    pub(crate) fn defer_write(&mut self, write: &ShardWrite) -> bool {
        self.shards.defer(write)
    }

    /// Tells the callers why they have no reply. They ask again, while `write` is repeated.
    pub(crate) fn on_write_failed(&mut self, partition: usize, write: &ShardWrite, error: String) {
        let waiters = self.shards.fail(partition, write, error.clone());
        let refusal = Refusal::Unavailable(error);
        self.effects.answer(waiters, &Err(refusal));
    }

    fn on_durable(&mut self, now: Now, write: &ShardWrite) {
        // Later writes of the shard may have been waiting for this one.
        while let Some(written) = self.shards.acknowledge(write) {
            self.release(now, write.shard, written);
        }
    }

    /// Passes on what had to wait until a write to `shard` was durable.
    fn release(&mut self, now: Now, shard: u32, written: Acknowledged) {
        self.counters.commits += written.commits;
        self.effects.answer(written.waiters, &Ok(()));

        for (route, message) in written.messages {
            self.dispatcher.insert(route, message, false);
        }
        for position in written.timers {
            self.queues.add_timer(shard, position);
        }
        for change in written.task_changes {
            self.on_task_change(now, shard, change);
        }
        if written.has_feed_grown {
            self.on_feed_grown(now, shard);
        }
    }

    fn on_rejected(&mut self, write: &ShardWrite, rejection: Rejection) -> Option<LostWrites> {
        if !self.shards.owns(write) {
            return None;
        }

        // A pipelined write also finds a gap if it has merely overtaken an earlier one.
        let is_gap = matches!(rejection, Rejection::Gap(_));
        if is_gap && self.shards.defer(write) {
            return None;
        }

        self.remove_shards(|shard| shard.ownership().shard == write.shard, not_owned());
        is_gap.then_some(LostWrites {
            shard: write.shard,
            gap: rejection,
        })
    }
}
