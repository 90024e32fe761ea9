//! The events that change the state of several folders, each under one hold of the lock: a commit,
//! a durable write, the outcome of a delivery, a due trim, and a shard that is opened or lost.

use std::sync::Arc;

use super::hosted_type::{HostedType, State};
use crate::durable::attempt::TaskError;
use crate::durable::delivery::dispatcher::{Continuation, DeliveryBatch, Effect};
use crate::durable::schedule::millis;
use crate::durable::shard::claims::LoadedShard;
use crate::durable::shard::commit::{Commit, Committed, TaskChange};
use crate::durable::shard::queue::{Route, is_projection};
use crate::durable::shard::state::{Ownership, Shard, Waiter};
use crate::durable::shard::table::{Acknowledged, Removed};
use crate::durable::store::records::{
    Address, Position, ShardKey, StoredParked, StoredRetry, Trim, encode,
};
use crate::durable::wire::{Receipt, Refusal};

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

    pub(crate) fn commit_locked(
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
        if !commit.exceeds_backlog
            && let Some(route) = routes.find(|it| !state.dispatcher.has_room(it, backlog_factor))
        {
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
        for change in &commit.task_changes {
            if let TaskChange::Stored(task) = change
                && !state
                    .tasks
                    .has_room(task.summary.queue_key(), self.config.max_task_keys)
            {
                state.counters.refusals += 1;
                return Err(Refusal::Overloaded(format!(
                    "tasks `{}` wait for too many keys; use fewer, or raise `max_task_keys`",
                    task.summary.kind
                )));
            }
        }
        let sequence = self.push(state, ownership, commit)?;
        state.shards.count_commit(ownership)?;
        let feed_end = state.shards.owned(ownership)?.feed().end;
        Ok(Committed { sequence, feed_end })
    }

    /// Returns whether the backlog has room for a message from `sender`.
    pub(crate) fn has_backlog_room(&self, shard: u32, sender: &str, to: &Address) -> bool {
        let route = Route {
            shard,
            sender: sender.into(),
            to: to.clone(),
            timer: None,
        };
        self.state.lock().dispatcher.has_room(&route, 1)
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
    pub(crate) fn push(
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
            state.set_retry(&mut commit, ownership.shard, position, None);
        }
        self.stop_cancelled(state, ownership, &mut commit);
        // The retention deletes whole rows of the feed, and must reach the key of a deleted entity.
        let ends_row = commit.trim.as_ref().is_some_and(|it| it.is_deletion);
        if let Some(mut trim) = commit.trim.take() {
            trim.offset = feed_end + commit.feed_len;
            let due = self.trim_due(&trim).unwrap_or(trim.time);
            let size = commit.size;
            self.enqueue_trim(&mut commit, ownership, due, trim);
            // The size was counted when the trim was scheduled.
            commit.size = size;
        }
        let max_size = self.runtime.store().max_write_size();
        if !commit.items.is_empty() {
            let (items, limit) = (
                std::mem::take(&mut commit.items),
                self.config.projection_buffer_size,
            );
            let shards = state.shards.values().len();
            state
                .projections
                .recent
                .push(ownership.shard, feed_end, items, limit, shards);
        }
        let sequence = state
            .shards
            .push(ownership, commit, max_size, self.uptime())?;
        if ends_row || state.shards.owned(ownership)?.is_tail_full(max_size) {
            self.checkpoint(state, ownership);
        }
        if state.shards.take_needs_expiry() {
            self.wake.expiry.notify_one();
        }
        self.wake_writer(state, self.partitions().of_shard(ownership.shard));
        for route in &removed_timers {
            state.dispatcher.remove_first(route);
        }
        Ok(sequence)
    }

    /// Passes on what follows from a durable write to `shard`, and adds those who wait for it to
    /// `waiters`.
    pub(crate) fn acknowledge(
        &self,
        state: &mut State,
        shard: u32,
        written: Acknowledged,
        waiters: &mut Vec<Waiter>,
    ) {
        if written.has_feed_grown {
            self.on_feed_grown(state, shard);
        }
        for position in written.timers {
            if state.queues.add_timer(shard, position) {
                self.wakers(shard).timers.notify_one();
            }
        }
        if !written.task_changes.is_empty() {
            self.on_tasks_written(state, shard, written.task_changes);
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

    /// Stores what follows from the `receipts` for `batch`, and tells the projections that have
    /// sent its messages.
    pub(crate) fn settle(
        &self,
        state: &mut State,
        batch: DeliveryBatch,
        receipts: Option<Vec<Receipt>>,
    ) -> Vec<Effect> {
        let routes = batch.channels.iter().map(|(turn, _)| &turn.route);
        let projected = routes.filter(|it| is_projection(&it.sender));
        let projected: Vec<_> = projected.cloned().collect();
        let effects = state.dispatcher.complete(self.uptime(), batch, receipts);
        for effect in &effects {
            self.store_effect(state, effect);
        }
        for route in projected {
            self.on_projection_delivered(state, &route);
        }
        effects
    }

    fn store_effect(&self, state: &mut State, effect: &Effect) {
        let (route, position) = match effect {
            Effect::Delivered(route, position) => (route, *position),
            Effect::Duplicate(route, message) | Effect::Failed { route, message, .. } => {
                (route, message.position)
            }
        };
        let Some(ownership) = state.shards.get(route.shard).map(Shard::ownership) else {
            return;
        };
        let (mut commit, mut retry) = (Commit::default(), None);
        match effect {
            // The entity's commit has deleted the timer.
            Effect::Delivered(..) if position.is_timer() => {}
            // If this write is lost, the recipient ignores the repeat.
            Effect::Delivered(..) => {
                state.counters.delivered += 1;
                commit.delete_message(&route.to, position);
            }
            Effect::Duplicate(_, message) => {
                let body = message
                    .body
                    .as_ref()
                    .expect("a message is read before it is sent");
                let error = TaskError::Refused(format!("{} exists already", route.to));
                self.enqueue_error(&mut commit, ownership, &route.sender, body, error);
                commit.delete_message(&route.to, position);
            }
            &Effect::Failed {
                attempts,
                delay,
                is_parked: false,
                ..
            } => {
                state.counters.failures += 1;
                let due = self.wall_time().saturating_add(millis(delay));
                retry = Some(StoredRetry { attempts, due });
            }
            Effect::Failed {
                message,
                attempts,
                error,
                ..
            } => {
                state.counters.failures += 1;
                let timer = message.body.as_ref().and_then(|body| body.timer.as_ref());
                let parked = StoredParked {
                    sender: Arc::clone(&route.sender),
                    to: route.to.clone(),
                    timer: timer.map(|timer| timer.name.clone()),
                    parked_at: self.wall_time(),
                    attempts: *attempts,
                    error: error.clone(),
                };
                commit.put(ShardKey::Parked(position).encode(), encode(&parked));
                self.on_projection_parked(state, route, error);
                state.queues.park(route.shard, position);
            }
        }
        state.set_retry(&mut commit, route.shard, position, retry);
        if commit.size > 0 {
            drop(self.push(state, ownership, commit));
        }
    }

    /// Stores `commit`, and lets the channel of a parked message continue.
    pub(crate) fn unpark(
        &self,
        ownership: Ownership,
        commit: Commit,
        position: Position,
        parked: StoredParked,
        continuation: Continuation,
    ) -> Result<u64, Refusal> {
        let mut state = self.state.lock();
        let sequence = self.push(&mut state, ownership, commit)?;
        state.queues.unpark(ownership.shard, position);
        let route = Route {
            shard: ownership.shard,
            sender: parked.sender,
            to: parked.to,
            timer: position.is_timer().then_some(position),
        };
        state.dispatcher.unpark(route.clone(), continuation);
        self.on_projection_unparked(&mut state, &route);
        self.wake.delivery.notify_one();
        Ok(sequence)
    }

    /// Adds as much of `trim` to `commit` as the slowest projection of the shard allows.
    pub(crate) fn on_trim_due(
        &self,
        state: &mut State,
        ownership: Ownership,
        trim: Trim,
        commit: &mut Commit,
    ) -> Result<(), Refusal> {
        let slowest = state.projections.slowest_offset(ownership.shard);
        let feed = state.shards.feed_mut(ownership)?;
        self.trim(ownership, feed, slowest, trim, commit);
        Ok(())
    }

    /// Opens a shard that has been loaded, and gives each folder its part of it.
    pub(crate) fn install(&self, loaded: LoadedShard) -> Result<(), Refusal> {
        let ownership = loaded.shard.ownership();
        let partition = loaded.shard.partition();
        let mut state = self.state.lock();
        state.shards.open(loaded.shard)?;
        state.queues.open(
            ownership,
            partition,
            loaded.parked,
            loaded.retries,
            loaded.next_due,
        );
        for (route, pending) in loaded.messages {
            self.dispatch_stored(&mut state, route, pending);
        }
        state.tasks.open_shard(ownership);
        state
            .projections
            .open_shard(ownership.shard, loaded.cursors);
        self.on_feed_grown(&mut state, ownership.shard);
        // Before the first trim, which must not overtake them.
        self.register_projections(&mut state, ownership);
        drop(state);
        let wakers = &self.wake.partitions[partition];
        wakers.projections.notify_waiters();
        for waker in [
            &self.wake.expiry,
            &wakers.timers,
            &self.wake.delivery,
            &self.wake.tasks,
        ] {
            waker.notify_one();
        }
        self.changed.notify_waiters();
        Ok(())
    }
}

impl State {
    /// Stores or deletes the retry of a message or a timer.
    fn set_retry(
        &mut self,
        commit: &mut Commit,
        shard: u32,
        position: Position,
        retry: Option<StoredRetry>,
    ) {
        let key = || ShardKey::Retry(position).encode();
        match (self.queues.set_retry(shard, position, retry), retry) {
            (_, Some(retry)) => commit.put(key(), encode(&retry)),
            (true, None) => commit.delete(key()),
            (false, None) => {}
        }
    }

    /// Forgets the shards that `is_lost` selects, and returns those who wait for their writes.
    pub(crate) fn remove_shards(&mut self, is_lost: impl Fn(&Shard) -> bool) -> Vec<Waiter> {
        let Removed { shards, waiters } = self.shards.remove(is_lost);
        if !shards.is_empty() {
            let is_removed = |shard| shards.binary_search(&shard).is_ok();
            self.dispatcher.remove_shards(is_removed);
            self.tasks.remove_shards(is_removed);
        }
        for shard in shards {
            self.queues.remove_shard(shard);
            self.projections.remove_shard(shard);
        }
        waiters
    }
}
