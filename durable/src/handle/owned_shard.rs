//! [`OwnedShard`]: reads from and commits to one shard, under one claim.

use std::ops::Range;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::shared_engine::SharedEngine;
use crate::engine::{BacklogLimit, Lookup, PendingPage};
use crate::shard::commit::{Commit, Committed};
use crate::shard::context::CommitContext;
use crate::shard::settings::Settings;
use crate::shard::state::{AwaitedWrite, Ownership};
use crate::store::Page;
use crate::store::records::MessageId;
use crate::wire::{Refusal, not_owned};

/// One claim of a shard. All its reads and commits fail once that has ended. Cheap to clone.
#[derive(Clone)]
pub(crate) struct OwnedShard {
    pub(crate) engine: Arc<SharedEngine>,
    pub(crate) ownership: Ownership,
}

impl OwnedShard {
    pub(crate) fn new(engine: &Arc<SharedEngine>, ownership: Ownership) -> Self {
        let engine = Arc::clone(engine);
        Self { engine, ownership }
    }

    /// Returns the current claim of the shard `number`, even if that is not open yet.
    pub(crate) fn current(engine: &Arc<SharedEngine>, number: u32) -> Result<Self, Refusal> {
        let ownership = engine.read(|engine| engine.ownership_of(number));
        Ok(Self::new(engine, ownership.ok_or_else(not_owned)?))
    }

    pub(crate) const fn number(&self) -> u32 {
        self.ownership.shard
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.engine.settings
    }
}

// Reads. Each starts when it is called, so that several share one call to the store.
impl OwnedShard {
    /// Starts to read a page with all acknowledged writes. It has a record, or is complete.
    pub(crate) fn scan(
        &self,
        keys: Range<Vec<u8>>,
        limit: usize,
    ) -> impl Future<Output = Result<Page, Refusal>> + use<> {
        self.scan_with_skip(keys, limit, None, None)
    }

    /// Like [`scan`](Self::scan), with a [`skip`](crate::store::Scan::skip). It fails
    /// if the store has not been asked by the `deadline`.
    pub(crate) fn scan_with_skip(
        &self,
        keys: Range<Vec<u8>>,
        limit: usize,
        skip: Option<Vec<u8>>,
        deadline: Option<Instant>,
    ) -> impl Future<Output = Result<Page, Refusal>> + use<> {
        let ownership = self.ownership;
        let page = self
            .engine
            .update(|engine| engine.scan(ownership, keys, limit, skip, deadline));
        async move { receive(page?).await }
    }

    /// Starts to read the value of `key`, including the writes that are not acknowledged yet.
    pub(crate) fn get(
        &self,
        key: Vec<u8>,
    ) -> impl Future<Output = Result<Option<Vec<u8>>, Refusal>> + use<> {
        let lookup = self.engine.update(|engine| engine.get(self.ownership, key));
        async move {
            match lookup? {
                Lookup::Unwritten(value) => Ok(value),
                Lookup::Stored(page) => {
                    let record = receive(page).await?.records.pop();
                    Ok(record.map(|(_, value)| value))
                }
            }
        }
    }
}

async fn receive(page: PendingPage) -> Result<Page, Refusal> {
    page.await.unwrap_or_else(|_| Err(not_owned()))
}

// Commits.
impl OwnedShard {
    /// Returns the context for building a commit now.
    pub(crate) fn context(&self) -> CommitContext<'_> {
        let engine = &self.engine;
        CommitContext::new(
            &engine.settings,
            &engine.ids,
            self.ownership,
            engine.wall_time(),
        )
    }

    /// Returns the ID for a new message, timer or task.
    pub(crate) fn next_id(&self) -> MessageId {
        self.engine.ids.next(self.ownership)
    }

    /// Adds the commit of a command, a message or a timer to the next write, if it is within the
    /// limits.
    pub(crate) fn commit(&self, commit: Commit, limit: BacklogLimit) -> Result<Committed, Refusal> {
        let store = &self.engine.node.store;
        let alarm = commit.needs_space.then(|| store.space_alarm()).flatten();

        let now = self.engine.now();
        self.engine
            .update(|engine| engine.commit(now, self.ownership, commit, limit, alarm))
    }

    /// Adds `commit` to the next write without regard to those limits, and returns the sequence
    /// number of that write.
    pub(crate) fn add_to_write(&self, commit: Commit) -> Result<u64, Refusal> {
        let now = self.engine.now();
        self.engine
            .update(|engine| engine.add_to_write(now, self.ownership, commit))
    }

    /// Calls `waiter` once `write` is durable, or may have failed.
    pub(crate) fn after_write(
        &self,
        write: AwaitedWrite,
        waiter: impl FnOnce(Result<(), Refusal>) + Send + 'static,
    ) {
        // This is the case for most reads, which then need no box and no effects.
        let is_durable = self
            .engine
            .read(|engine| engine.is_durable(self.ownership, write));
        if is_durable {
            return waiter(Ok(()));
        }

        let waiter = Box::new(waiter);
        self.engine
            .update(|engine| engine.after_write(self.ownership, write, waiter));
    }

    /// Waits like [`after_write`](Self::after_write).
    pub(crate) async fn flush(&self, write: AwaitedWrite) -> Result<(), Refusal> {
        let (sender, receiver) = oneshot::channel();
        self.after_write(write, |result| drop(sender.send(result)));
        receiver.await.unwrap_or_else(|_| Err(not_owned()))
    }
}
