//! Journals in a storage that all nodes share, which one node at a time writes to.
//!
//! A failure of such a journal is not fatal to the system, because being fenced is the normal way
//! to learn that another node has taken over. The exception is a loss of acknowledged writes: the
//! next owner would continue from an earlier state, and issue the same numbers again.

use std::mem;
use std::ops::RangeInclusive;
use std::sync::Arc;

use futures::future::BoxFuture;
use greenroom::supervision::RestartType;
use greenroom::{Actor, ActorResult, Context, System};

use super::epoch::cluster_id_of;
use super::group_commit::{Records, WriteWaiter, WriterMsg};
use super::record_format::verify_and_strip_trailer;
use super::storage::{RecordKey, StorageError, WriteOp};
use super::store::{Journal, JournalError, KeyReader, READ_PAGE_BYTES};
use crate::actor_factory::once;

/// A function that returns whether this node still holds the lease on a journal.
pub(crate) type LeaseCheck = Arc<dyn Fn() -> bool + Send + Sync>;

/// The right to make the next write to a journal.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim {
    pub(crate) journal: u64,
    /// The fencing token, which is higher than that of all earlier claims.
    pub(crate) token: u64,
    /// The number of the last write, by which the storage recognizes a repeated one.
    pub(crate) sequence: u64,
}

/// A storage that all nodes can access. Its methods retry transient failures.
pub(crate) trait SharedStorage: Send + Sync + 'static {
    /// Takes `journal` over, so that all writes under earlier claims fail from now on.
    fn claim(&self, journal: u64) -> BoxFuture<'_, Result<Claim, StorageError>>;

    /// Applies `ops` atomically, and returns the claim for the next write.
    fn write(&self, claim: Claim, ops: Vec<WriteOp>) -> BoxFuture<'_, Result<Claim, StorageError>>;

    /// Like [`Storage::read`](super::Storage::read), for keys in one keyspace. Linearizable.
    fn read(
        &self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> BoxFuture<'_, Result<Records, StorageError>>;

    /// Like [`Storage::read_each`](super::Storage::read_each). Linearizable.
    fn read_each(&self, keys: Vec<RecordKey>) -> BoxFuture<'_, Result<Records, StorageError>>;

    /// If the journals are divided by shard, returns the number of the database that has `shard`,
    /// and the storage for the journals that belong to it.
    fn for_shard(&self, _shard: u32) -> Option<(usize, Arc<dyn SharedStorage>)> {
        None
    }
}

impl dyn SharedStorage {
    /// Takes the journal `name` over. Its writer is a child of the calling actor, and stops at its
    /// first error or once `has_lease` returns `false`.
    pub(crate) async fn take_over<A: Actor>(
        self: Arc<Self>,
        name: &str,
        has_lease: LeaseCheck,
        ctx: &mut Context<A>,
    ) -> Result<Journal, JournalError> {
        let claim = self.claim(RecordKey::new(name, 0, 0).journal).await;
        let claim = claim.inspect_err(|error| fail_on_data_loss(&ctx.system(), error))?;
        let writer = SharedWriter {
            system: ctx.system(),
            storage: Arc::clone(&self),
            claim,
            has_lease,
            pending_ops: Vec::new(),
            waiters: Vec::new(),
        };
        let writer = ctx.spawn(format!("journal-{}", claim.token), once(writer));
        let writer = writer.restart(RestartType::Temporary).await;
        let writer = writer.map_err(|_| JournalError::Closed)?;
        let reader: KeyReader = Arc::new(move |keys| {
            let storage = Arc::clone(&self);
            Box::pin(async move { storage.read_each(keys).await })
        });
        Ok(Journal::new(
            writer,
            reader,
            name,
            cluster_id_of(claim.token),
        ))
    }

    /// Reads all records in `keyspace` of the journal `name`, without taking it over.
    pub(crate) async fn read_all(
        &self,
        name: &str,
        keyspace: u8,
    ) -> Result<Vec<(u64, Vec<u8>)>, JournalError> {
        let (mut records, mut next) = (Vec::new(), Some(0));
        let key = |index| RecordKey::new(name, keyspace, index);
        while let Some(first) = next.take() {
            for (key, record) in self
                .read(key(first)..=key(u64::MAX), READ_PAGE_BYTES)
                .await?
            {
                records.push((key.index, verify_and_strip_trailer(name, key, record)?));
                next = key.index.checked_add(1);
            }
        }
        Ok(records)
    }
}

fn fail_on_data_loss(system: &System, error: &StorageError) {
    if error.is_data_loss() {
        system.fail(JournalError::from(error.clone()));
    }
}

/// An actor that combines the writes that arrive during one round trip into the next one.
struct SharedWriter {
    system: System,
    storage: Arc<dyn SharedStorage>,
    claim: Claim,
    has_lease: LeaseCheck,
    pending_ops: Vec<WriteOp>,
    waiters: Vec<WriteWaiter>,
}

impl SharedWriter {
    async fn flush(&mut self) -> Result<(), StorageError> {
        if self.waiters.is_empty() {
            return Ok(());
        }
        if !(self.has_lease)() {
            return Err(StorageError::new("the lease on the journal has expired"));
        }
        let ops = mem::take(&mut self.pending_ops);
        let written = self.storage.write(self.claim, ops).await;
        self.claim = written.inspect_err(|error| fail_on_data_loss(&self.system, error))?;
        for waiter in self.waiters.drain(..) {
            if let WriteWaiter::Task(waiter) = waiter {
                // The caller may have dropped its receiver.
                drop(waiter.send(Ok(())));
            }
        }
        Ok(())
    }
}

impl Actor for SharedWriter {
    type Msg = WriterMsg;

    async fn handle(&mut self, message: WriterMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            WriterMsg::Write(ops, waiter @ WriteWaiter::Task(_)) => {
                self.pending_ops.extend(ops);
                self.waiters.push(waiter);
                // Flush after the writes that are already queued. If the mailbox is full, there is
                // enough to batch, so flush now.
                if self.waiters.len() == 1 && ctx.myself().try_tell(WriterMsg::Flush).is_err() {
                    self.flush().await?;
                }
            }
            WriterMsg::Flush | WriterMsg::Reclaim => self.flush().await?,
            WriterMsg::Read {
                keys,
                max_bytes,
                reply,
            } => {
                self.flush().await?;
                reply.send(self.storage.read(keys, max_bytes).await);
            }
            WriterMsg::Write(..) | WriterMsg::Scan(..) | WriterMsg::ReadEach(..) => {
                return Err(StorageError::new("a shared journal does not support this").into());
            }
        }
        Ok(())
    }
}
