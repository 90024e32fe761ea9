//! The tasks of a [`HostedType`] that store its writes, and delete the calls that have expired.

use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::commit::Commit;
use super::state::{Waiter, lower};
use crate::durable::runtime::hosted_type::{HostedType, MAX_UNWRITTEN_SIZE, State};
use crate::durable::store::records::{ShardKey, feed_row};
use crate::durable::store::{Rejection, ShardWrite};
use crate::durable::wire::{Refusal, not_owned};
use crate::host::Retry;
use crate::journal::{JournalError, StorageError};

pub(crate) const RETRY_DELAYS: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_millis(500);

/// The shortest time between two deletions of expired calls, so that each deletes many.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// For how long a late attempt of a forgotten call is recognized. A connection that has stalled is
/// closed much earlier.
const SESSION_RETENTION: Duration = Duration::from_secs(3_600);

impl HostedType {
    pub(in crate::durable) async fn run_writer(self: Arc<Self>, partition: usize) -> Infallible {
        let store = self.runtime.store();
        let mut retry = Retry::new(RETRY_DELAYS, self.runtime.system());
        loop {
            let max_size = store.max_write_size();
            let writes = self.state.lock().seal_writes(partition, max_size);
            if writes.is_empty() {
                self.wake.partitions[partition].writer.notified().await;
                // Lets the entities that are about to run join this write.
                tokio::task::yield_now().await;
                continue;
            }
            match store.write(&self.name, &writes).await {
                Ok(results) => {
                    retry.reset();
                    self.on_written(partition, &writes, results);
                }
                Err(error) => {
                    self.on_outage(partition, self.describe_error("write", error));
                    retry.wait().await;
                }
            }
        }
    }

    /// Logs an error of the store, and returns the text for callers. Lost data fails the node.
    pub(in crate::durable) fn describe_error(
        &self,
        action: &'static str,
        error: StorageError,
    ) -> String {
        let text = format!("cannot {action} the entities {:?}: {error}", self.name);
        if error.is_data_loss() {
            self.runtime.system().fail(JournalError::Storage(error));
        } else if let Some(suppressed) = self.admit_warning(action) {
            let entity_type = &*self.name;
            tracing::warn!(entity_type, %error, suppressed, "cannot {action} entities; retrying");
        }
        text
    }

    /// Fails the node, because `shard` lacks acknowledged writes. Returns the text for callers.
    pub(in crate::durable) fn on_lost_writes(
        &self,
        action: &'static str,
        shard: u32,
        gap: Rejection,
    ) -> String {
        let mut error = StorageError::new(format!("shard {shard} of {:?}: {gap}", self.name));
        error.is_data_loss = true;
        self.describe_error(action, error)
    }

    fn on_written(
        &self,
        partition: usize,
        writes: &[Arc<ShardWrite>],
        results: Vec<Result<(), Rejection>>,
    ) {
        let mut durable = Vec::new();
        let mut lost = Vec::new();
        let mut gap = None;
        let mut state = self.state.lock();
        let was_full = state.partitions[partition].unwritten_size >= MAX_UNWRITTEN_SIZE;
        state.partitions[partition].outage = None;
        for (write, result) in writes.iter().zip(results) {
            let Err(rejection) = result else {
                self.acknowledge(&mut state, write, &mut durable);
                continue;
            };
            lost.extend(state.remove_shards(|it| it.ownership.owner == write.owner));
            if matches!(rejection, Rejection::Gap(_)) {
                gap = Some((write.shard, rejection));
            }
            self.wake.partitions[partition].opener.notify_one();
        }
        drop(state);
        if let Some((shard, rejection)) = gap {
            self.on_lost_writes("write", shard, rejection);
        }
        if was_full {
            self.changed.notify_waiters();
        }
        durable.into_iter().for_each(|waiter| waiter(Ok(())));
        lost.into_iter().for_each(|waiter| waiter(Err(not_owned())));
    }

    fn acknowledge(&self, state: &mut State, write: &ShardWrite, waiters: &mut Vec<Waiter>) {
        let shard = state.shards.get_mut(&write.shard);
        let Some(shard) = shard.filter(|it| it.ownership.owner == write.owner) else {
            return;
        };
        let Some(batch) = shard.batches.pop_front() else {
            return;
        };
        let partition = &mut state.partitions[shard.partition];
        shard.acknowledged = write.sequence;
        if shard.feed.durable < batch.feed_end {
            shard.feed.durable = batch.feed_end;
            let key = (!shard.cursors.is_empty()).then(|| feed_row(batch.feed_end));
            if let Some(key) = key
                && let Some(Some(row)) = write.changes.get(&key)
            {
                shard.feed.remember(key, row);
            }
            self.on_feed_grown(shard);
        }
        if let Some(position) = batch.first_due {
            lower(&mut shard.next_due, position);
            if partition.timers_wake_at.is_none_or(|it| position.due < it) {
                self.wake.partitions[shard.partition].timers.notify_one();
            }
        }
        // The writes were taken from the front. A shard with more goes to the back.
        if let Some(index) = partition.dirty.iter().position(|it| *it == write.shard) {
            partition.dirty.remove(index);
        }
        if !shard.batches.is_empty() {
            partition.dirty.push_back(write.shard);
        }
        partition.unwritten_size -= batch.size;
        state.counters.commits += batch.commits;
        waiters.extend(batch.waiters);
        if !batch.messages.is_empty() {
            self.wake.delivery.notify_one();
        }
        for (route, pending) in batch.messages {
            state.dispatcher.insert(route, pending, false);
        }
    }

    /// Tells the callers why they have no reply. They ask again, while the writes are repeated.
    fn on_outage(&self, partition: usize, error: String) {
        let mut state = self.state.lock();
        let shards = state
            .shards
            .values_mut()
            .filter(|it| it.partition == partition);
        let batches = shards.flat_map(|it| &mut it.batches);
        let waiters: Vec<_> = batches.flat_map(|it| it.waiters.drain(..)).collect();
        state.partitions[partition].outage = Some(error.clone());
        drop(state);
        self.changed.notify_waiters();
        let refusal = Refusal::Unavailable(error);
        waiters.into_iter().for_each(|it| it(Err(refusal.clone())));
    }

    pub(in crate::durable) async fn run_expiry(self: Arc<Self>) -> Infallible {
        loop {
            self.wake.expiry.notified().await;
            loop {
                sleep(EXPIRY_INTERVAL).await;
                if !self.expire_calls() {
                    break;
                }
            }
        }
    }

    /// Deletes the calls that can no longer be resent, and returns whether others remain.
    fn expire_calls(&self) -> bool {
        let now = self.uptime();
        let mut expired = Vec::new();
        let state = &mut *self.state.lock();
        for shard in state.shards.values_mut() {
            let ownership = shard.ownership;
            let calls = shard.expire_calls(now, &mut state.sessions);
            expired.extend(calls.into_iter().map(|ids| (ownership, ids)));
        }
        for (ownership, (first, last)) in expired {
            let mut commit = Commit::default();
            commit.delete_range(ShardKey::calls(first, last));
            drop(self.push(state, ownership, commit));
        }
        let sessions = &mut state.sessions;
        sessions.retain(|_, it| now - *it.idle_since.get_or_insert(now) < SESSION_RETENTION);
        state.shards.values().any(|shard| !shard.calls.is_empty())
    }
}

impl State {
    /// Returns the next write of as many shards of `partition` as fit into `max_size`.
    fn seal_writes(&mut self, partition: usize, max_size: usize) -> Vec<Arc<ShardWrite>> {
        let mut writes = Vec::new();
        let mut size = 0;
        for shard in &self.partitions[partition].dirty {
            let shard = self.shards.get_mut(shard);
            let Some(batch) = shard.and_then(|shard| shard.batches.front_mut()) else {
                continue;
            };
            size += batch.size;
            if size > max_size && !writes.is_empty() {
                break;
            }
            writes.push(batch.seal());
        }
        writes
    }
}
