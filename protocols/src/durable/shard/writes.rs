//! The tasks of a [`HostedType`] that store its writes, and delete the calls that have expired.
//!
//! # Design
//!
//! An entity adds its commit to the next write of its shard and continues. One task stores the next
//! writes of all shards in one request (group commit), and then releases their replies. A write
//! whose outcome is unknown is repeated until it is known, which its sequence number makes safe. So
//! the state in memory stays valid until the store names another owner.

use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::sleep;

use super::commit::Commit;
use super::state::{AwaitedWrite, Ownership, WRITE_OVERHEAD};
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::store::{Rejection, ShardWrite};
use crate::durable::wire::{Command, Refusal, not_owned};
use crate::host::Retry;
use crate::journal::{JournalError, StorageError};

pub(crate) const RETRY_DELAYS: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_millis(500);

/// The shortest time between two deletions of expired calls, so that each deletes many.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

impl HostedType {
    pub(in crate::durable) fn max_commit_size(&self) -> usize {
        let size = self.runtime.store().max_write_size();
        size.saturating_sub(WRITE_OVERHEAD)
    }

    pub(in crate::durable) fn check_size(&self, commit: &Commit) -> Result<(), Refusal> {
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

    /// Calls `waiter` once `write` is durable.
    pub(in crate::durable) fn after_write(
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

    pub(in crate::durable) async fn run_writer(self: Arc<Self>, partition: usize) -> Infallible {
        let store = self.runtime.store();
        let mut retry = Retry::new(RETRY_DELAYS, self.runtime.system());
        loop {
            let max_size = store.max_write_size();
            let writes = self.state.lock().shards.seal_writes(partition, max_size);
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
        let was_full = state.shards.is_full(partition);
        state.shards.end_outage(partition);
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

    /// Tells the callers why they have no reply. They ask again, while the writes are repeated.
    fn on_outage(&self, partition: usize, error: String) {
        let waiters = self
            .state
            .lock()
            .shards
            .begin_outage(partition, error.clone());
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
        let mut state = self.state.lock();
        let deletions = state.shards.expire_calls(now);
        for (ownership, commit) in deletions {
            drop(self.push(&mut state, ownership, commit));
        }
        state.shards.has_calls()
    }

    /// Notes an attempt of a call, and returns whether an earlier one has stored its reply.
    /// `remaining` is `None` for a call that is not remembered in memory.
    pub(in crate::durable) fn check_call(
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
