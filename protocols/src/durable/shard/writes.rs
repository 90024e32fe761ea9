//! How a [`HostedType`] waits for its writes, handles their results, and expires its calls.

use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::commit::Commit;
use super::state::{AwaitedWrite, Ownership, Shard, WRITE_OVERHEAD};
use super::tail::MAX_TAIL_AGE;
use crate::durable::runtime::hosted_type::{HostedType, State};
use crate::durable::store::records::{CallId, Queued, ShardKey, TailEntry, encode};
use crate::durable::store::{Rejection, ShardWrite};
use crate::durable::wire::{Command, Refusal, not_owned};
use crate::journal::{JournalError, StorageError};

pub(crate) const RETRY_DELAYS: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_millis(500);

/// The shortest time between two deletions of expired calls, so that each deletes many.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

impl HostedType {
    pub(crate) fn max_commit_size(&self) -> usize {
        let size = self.runtime.store().max_write_size();
        size.saturating_sub(WRITE_OVERHEAD)
    }

    pub(crate) fn check_size(&self, commit: &Commit) -> Result<(), Refusal> {
        let size = commit.size;
        let limit = self.max_commit_size();
        if size > limit {
            return Err(Refusal::failed(format_args!(
                "the commit takes {size} bytes, but the store's limit is {limit}; store large \
                 values elsewhere, or split the command"
            )));
        }
        Ok(())
    }

    /// Has the record `key` deleted at the wall time `due`, after its `retention`.
    pub(crate) fn add_expiry(
        &self,
        commit: &mut Commit,
        ownership: Ownership,
        key: &[u8],
        due: u64,
        retention: Duration,
    ) {
        // The records of one tail expire with the last of them, which must add little to their
        // time.
        if retention == self.config.request_retention && retention >= 100 * MAX_TAIL_AGE {
            commit.add_to_tail(&TailEntry::Expiry { due, key });
        } else {
            let expiry = Queued::Expiry(vec![Bytes::copy_from_slice(key)]);
            commit.enqueue(self.expiry_position(ownership, due), encode(&expiry));
        }
    }

    /// Calls `waiter` once `write` is durable.
    pub(crate) fn after_write(
        &self,
        ownership: Ownership,
        write: AwaitedWrite,
        waiter: impl FnOnce(Result<(), Refusal>) + Send + 'static,
    ) {
        let mut state = self.state.lock();
        let result = match state.shards.owned_mut(ownership) {
            Ok(shard) => match shard.unacknowledged(write) {
                Some(batch) => return batch.waiters.push(Box::new(waiter)),
                None => Ok(()),
            },
            Err(refusal) => Err(refusal),
        };
        drop(state);
        waiter(result);
    }

    /// Waits like [`after_write`](Self::after_write).
    pub(crate) async fn flush(
        &self,
        ownership: Ownership,
        write: AwaitedWrite,
    ) -> Result<(), Refusal> {
        let (sender, receiver) = oneshot::channel();
        self.after_write(ownership, write, |result| drop(sender.send(result)));
        receiver.await.unwrap_or_else(|_| Err(not_owned()))
    }

    /// Adds this type to the queue of the writer of `partition`, if it has writes for it.
    pub(crate) fn wake_writer(&self, state: &mut State, partition: usize) {
        if state.shards.take_needs_writer(partition) {
            self.runtime.shared.writers[partition].push(self.this.clone());
        }
    }

    /// Adds a [checkpoint](super::tail) to the writes of a shard, unless that has been lost.
    pub(crate) fn checkpoint(&self, state: &mut State, ownership: Ownership) {
        let max_size = self.runtime.store().max_write_size();
        let position = |due| self.expiry_position(ownership, due);
        drop(
            state
                .shards
                .checkpoint(ownership, max_size, self.uptime(), position),
        );
        self.wake_writer(state, self.partitions().of_shard(ownership.shard));
    }

    /// Logs an error of the store, and returns the text for callers. Lost data fails the node.
    pub(crate) fn describe_error(&self, action: &'static str, error: StorageError) -> String {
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
    pub(crate) fn on_lost_writes(
        &self,
        action: &'static str,
        shard: u32,
        gap: Rejection,
    ) -> String {
        let mut error = StorageError::new(format!("shard {shard} of {:?}: {gap}", self.name));
        error.is_data_loss = true;
        self.describe_error(action, error)
    }

    pub(super) fn on_written(
        &self,
        partition: usize,
        writes: &[Arc<ShardWrite>],
        results: &[Result<(), Rejection>],
    ) {
        let mut durable = Vec::with_capacity(writes.len());
        let mut lost = Vec::new();
        let mut gap = None;
        let mut state = self.state.lock();
        let mut was_full = state.shards.is_full(partition);
        state.shards.end_outage(partition);
        for (write, result) in writes.iter().zip(results) {
            was_full |= state.shards.get(write.shard).is_some_and(Shard::is_full);
            let Err(rejection) = *result else {
                while let Some(written) = state.shards.acknowledge(write) {
                    self.acknowledge(&mut state, write.shard, written, &mut durable);
                }
                continue;
            };
            let is_gap = matches!(rejection, Rejection::Gap(_));
            if state.shards.shard_of(write).is_none() || (is_gap && state.shards.defer(write)) {
                continue;
            }
            lost.extend(state.remove_shards(|it| it.ownership.owner == write.owner));
            if is_gap {
                gap = Some((write.shard, rejection));
            }
            self.wake.partitions[partition].opener.notify_one();
        }
        self.wake_writer(&mut state, partition);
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

    /// Returns whether the failed `write` was pipelined, so that its shard sends it again.
    pub(super) fn defer(&self, partition: usize, write: &ShardWrite) -> bool {
        let mut state = self.state.lock();
        let is_deferred = state.shards.defer(write);
        self.wake_writer(&mut state, partition);
        is_deferred
    }

    /// Tells the callers why they have no reply. They ask again, while the writes are repeated.
    pub(super) fn on_write_failed(
        &self,
        partition: usize,
        write: &ShardWrite,
        error: StorageError,
    ) {
        let error = self.describe_error("write", error);
        let waiters = self
            .state
            .lock()
            .shards
            .fail(partition, write, error.clone());
        self.changed.notify_waiters();
        let refusal = Refusal::Unavailable(error);
        waiters.into_iter().for_each(|it| it(Err(refusal.clone())));
    }

    pub(crate) async fn run_expiry(self: Arc<Self>) -> Infallible {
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
        let mut state = self.state.lock();
        let deletions = state.shards.expire_calls(now);
        for (ownership, commit) in deletions {
            drop(self.push(&mut state, ownership, commit));
        }
        let is_old = |shard: &&Shard| shard.tail.deadline().is_some_and(|it| it <= now);
        let old = state.shards.values().filter(is_old).map(Shard::ownership);
        for ownership in old.collect::<Vec<_>>() {
            self.checkpoint(&mut state, ownership);
        }
        state.shards.values().any(Shard::can_expire)
    }

    /// Returns the reply that an attempt of `call` has stored.
    pub(crate) async fn read_reply(
        &self,
        ownership: Ownership,
        call: CallId,
    ) -> Result<Bytes, Refusal> {
        let expired = || Refusal::Unavailable("the call has timed out".to_owned());
        let find = |entries: &[u8]| {
            for entry in TailEntry::decode_all(entries) {
                if let TailEntry::Reply { id, reply, .. } = entry?
                    && id == call
                {
                    return Ok(Bytes::copy_from_slice(reply));
                }
            }
            Err(expired())
        };
        let number = {
            let state = self.state.lock();
            let shard = state.shards.owned(ownership)?;
            match shard.calls.get(&call).and_then(|it| it.record) {
                Some(number) if number == shard.tail.number() => return find(shard.tail.bytes()),
                number => number.ok_or_else(expired)?,
            }
        };
        let record = self.get(ownership, ShardKey::Replies(number).encode());
        find(&record.await?.unwrap_or_default())
    }

    /// Notes an attempt of a call, and returns whether an earlier one has stored its reply.
    /// `remaining` is `None` for a call that is not remembered in memory.
    pub(crate) fn check_call(
        &self,
        ownership: Ownership,
        command: &Command,
        remaining: Option<Duration>,
    ) -> Result<bool, Refusal> {
        let now = self.uptime();
        let mut state = self.state.lock();
        let is_stored = state.shards.check_call(ownership, command, remaining, now);
        if state.shards.take_needs_expiry() {
            self.wake.expiry.notify_one();
        }
        is_stored
    }
}
