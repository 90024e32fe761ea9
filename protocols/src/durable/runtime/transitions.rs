//! The events that change the state of several folders, each under one hold of the lock: a commit,
//! a durable write, and a shard that is opened or lost.

use super::hosted_type::{HostedType, State};
use crate::durable::shard::claims::LoadedShard;
use crate::durable::shard::commit::{Commit, Committed};
use crate::durable::shard::state::{Ownership, Shard, Waiter};
use crate::durable::shard::table::Removed;
use crate::durable::store::ShardWrite;
use crate::durable::store::records::ShardKey;
use crate::durable::wire::Refusal;

impl HostedType {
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
        state.shards.count_commit(ownership)?;
        let feed_end = state.shards.owned(ownership)?.feed().end;
        Ok(Committed { sequence, feed_end })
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
        let feed_end = state.shards.owned(ownership)?.feed().end;
        let removed_timers = std::mem::take(&mut commit.removed_timers);
        for position in removed_timers.iter().filter_map(|route| route.timer) {
            if state.queues.unpark(ownership.shard, position) {
                commit.delete(ShardKey::Parked(position).encode());
            }
        }
        if let Some(mut trim) = commit.trim.take() {
            trim.offset = feed_end + commit.feed_entry.as_ref().map_or(0, |it| it.items);
            let due = self.trim_due(&trim).unwrap_or(trim.time);
            let size = commit.size;
            self.enqueue_trim(&mut commit, ownership, due, trim);
            // The size was counted when the trim was scheduled.
            commit.size = size;
        }
        let max_size = self.runtime.store().max_write_size();
        let pushed = state
            .shards
            .push(ownership, commit, max_size, self.uptime())?;
        if state.shards.take_needs_expiry() {
            self.wake.expiry.notify_one();
        }
        if pushed.was_clean {
            self.wakers(ownership.shard).writer.notify_one();
        }
        for route in &removed_timers {
            state.dispatcher.remove_first(route);
        }
        Ok(pushed.sequence)
    }

    /// Passes on what follows from the durable `write`, and adds those who wait for it to
    /// `waiters`.
    pub(in crate::durable) fn acknowledge(
        &self,
        state: &mut State,
        write: &ShardWrite,
        waiters: &mut Vec<Waiter>,
    ) {
        let has_cursors = state.projections.cursors(write.shard).next().is_some();
        let Some(written) = state.shards.acknowledge(write, has_cursors) else {
            return;
        };
        if written.has_feed_grown {
            self.on_feed_grown(state, write.shard);
        }
        if let Some(position) = written.first_due
            && state.queues.add_timer(write.shard, position)
        {
            self.wakers(write.shard).timers.notify_one();
        }
        state.counters.commits += written.commits;
        waiters.extend(written.waiters);
        if !written.messages.is_empty() {
            self.wake.delivery.notify_one();
        }
        for (route, pending) in written.messages {
            state.dispatcher.insert(route, pending, false);
        }
    }

    /// Opens a shard that has been loaded, and gives each folder its part of it.
    pub(in crate::durable) fn install(&self, loaded: LoadedShard) -> Result<(), Refusal> {
        let ownership = loaded.shard.ownership();
        let partition = loaded.shard.partition();
        let mut state = self.state.lock();
        state.shards.open(loaded.shard)?;
        for (route, pending) in loaded.messages {
            let is_parked = loaded.parked.contains(&pending.position);
            state.dispatcher.insert(route, pending, is_parked);
        }
        state
            .queues
            .open(ownership, partition, loaded.parked, loaded.next_due);
        state
            .projections
            .open_shard(ownership.shard, loaded.cursors);
        self.on_feed_grown(&mut state, ownership.shard);
        // Before the first trim, which must not overtake them.
        self.register_projections(&mut state, ownership);
        drop(state);
        let wakers = &self.wake.partitions[partition];
        wakers.projections.notify_waiters();
        for waker in [&self.wake.expiry, &wakers.timers, &self.wake.delivery] {
            waker.notify_one();
        }
        self.changed.notify_waiters();
        Ok(())
    }
}

impl State {
    /// Forgets the shards that `is_lost` selects, and returns those who wait for their writes.
    pub(in crate::durable) fn remove_shards(
        &mut self,
        is_lost: impl Fn(&Shard) -> bool,
    ) -> Vec<Waiter> {
        let Removed { shards, waiters } = self.shards.remove(is_lost);
        if !shards.is_empty() {
            self.dispatcher
                .remove_shards(|it| shards.binary_search(&it).is_ok());
        }
        for shard in shards {
            self.queues.remove_shard(shard);
            self.projections.remove_shard(shard);
        }
        waiters
    }
}
