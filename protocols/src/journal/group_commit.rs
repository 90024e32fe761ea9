//! [`GroupCommitWriter`]: the actor that owns a storage and batches writes to it.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use greenroom::{Actor, ActorRef, ActorResult, Context, Reply, TrySendError};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::offline::check_restore_finished;
use super::scan::{Page, Scan, Scans};
use super::storage::{RecordKey, Storage, StorageError, WriteOp};
use super::store::JournalError;

/// When more than this many bytes are pending, they are committed without waiting for more writes.
const MAX_BATCH_BYTES: usize = 8 << 20;

pub(crate) type Records = Vec<(RecordKey, Vec<u8>)>;

/// The task or actor that waits to be told whether a journal write is durable or has failed.
#[derive(Debug)]
pub(super) enum WriteWaiter {
    Task(oneshot::Sender<Result<(), StorageError>>),
    /// An actor to notify of the result, and the sequence number by which it identifies the write.
    Actor(ActorRef<WriteCompleted>, u64),
}

/// A message that tells an actor whether its journal write number `seq` is durable or has failed.
#[derive(Debug)]
pub(crate) struct WriteCompleted {
    pub(crate) seq: u64,
    pub(crate) result: Result<(), StorageError>,
}

/// The message type of [`GroupCommitWriter`].
#[derive(Debug)]
pub(super) enum WriterMsg {
    Write(Vec<WriteOp>, WriteWaiter),
    /// Reads the next page of a scan.
    Scan(Scan, Reply<Result<Page, StorageError>>),
    /// Commits all pending writes.
    Flush,
    /// Lets the storage reclaim space, unless a pending write will.
    Reclaim,
    /// Purges the storage, and reports when that is complete.
    Purge(oneshot::Sender<Result<(), StorageError>>),
    Read {
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
        reply: Reply<Result<Records, StorageError>>,
    },
}

/// How long the storage takes for a write, without the wait in the queue.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct WriteTiming {
    pub(super) last: Duration,
    /// The start of the write that is in progress.
    pub(super) started_at: Option<Instant>,
}

/// An actor that combines queued writes into one storage call (group commit), because the fsync
/// dominates the cost of a write.
pub(super) struct GroupCommitWriter<S> {
    storage: S,
    pending_ops: Vec<WriteOp>,
    pending_bytes: usize,
    waiters: Vec<WriteWaiter>,
    purge_waiters: Vec<oneshot::Sender<Result<(), StorageError>>>,
    /// Whether a [`WriterMsg::Reclaim`] is in the mailbox.
    reclaim_pending: bool,
    /// The first write error. It fails all later writes, because the content of the storage is then
    /// unknown.
    failure: Option<StorageError>,
    scans: Scans,
    timing: Arc<Mutex<WriteTiming>>,
}

impl<S: Storage> GroupCommitWriter<S> {
    pub(super) const fn new(storage: S, timing: Arc<Mutex<WriteTiming>>) -> Self {
        Self {
            storage,
            pending_ops: Vec::new(),
            pending_bytes: 0,
            waiters: Vec::new(),
            purge_waiters: Vec::new(),
            reclaim_pending: false,
            failure: None,
            scans: Scans::new(),
            timing,
        }
    }

    async fn write(
        &mut self,
        ops: Vec<WriteOp>,
        waiter: WriteWaiter,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        self.pending_bytes += ops.iter().map(WriteOp::size).sum::<usize>();
        if self.pending_ops.is_empty() {
            self.pending_ops = ops;
        } else {
            self.pending_ops.extend(ops);
        }
        self.waiters.push(waiter);

        if ctx.mailbox_len() == 0 || self.pending_bytes > MAX_BATCH_BYTES {
            return self.flush(ctx).await;
        }

        ctx.after_queued("flush", WriterMsg::Flush);
        Ok(())
    }

    fn read(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
        ctx: &Context<Self>,
    ) -> Result<Records, StorageError> {
        self.storage
            .read(keys, max_bytes)
            .inspect_err(|error| ctx.system().fail(JournalError::from(error.clone())))
    }

    fn commit(&mut self, ops: Vec<WriteOp>, ctx: &Context<Self>) {
        self.failure = self.storage.write(ops).err();
        self.after_change(ctx);
    }

    /// Reports a failure of the storage, or else keeps it reclaiming space.
    fn after_change(&mut self, ctx: &Context<Self>) {
        if let Some(error) = &self.failure {
            ctx.system().fail(JournalError::from(error.clone()));
        } else if !self.reclaim_pending && self.storage.has_garbage() {
            // A stop does not wait for the garbage, of which there may be much.
            let myself = ctx.myself();
            self.reclaim_pending =
                !myself.is_stopped() && myself.try_tell(WriterMsg::Reclaim).is_ok();
        }

        if self.failure.is_some() || !self.storage.is_purging() {
            for waiter in self.purge_waiters.drain(..) {
                drop(waiter.send(self.failure.clone().map_or(Ok(()), Err)));
            }
        }
    }

    async fn flush(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let ops = std::mem::take(&mut self.pending_ops);
        self.pending_bytes = 0;

        if self.failure.is_none() && !ops.is_empty() {
            self.scans.observe(&ops);

            let delay = self.storage.simulated_latency() / 2;
            let start = Instant::now();
            self.timing.lock().started_at = Some(start);

            wait(delay).await;
            self.commit(ops, ctx);
            wait(delay).await;

            let last = start.elapsed();
            *self.timing.lock() = WriteTiming {
                last,
                started_at: None,
            };
        }

        let result = self.failure.clone().map_or(Ok(()), Err);
        for waiter in self.waiters.drain(..) {
            let result = result.clone();
            match waiter {
                // The caller may have dropped its receiver.
                WriteWaiter::Task(waiter) => drop(waiter.send(result)),
                WriteWaiter::Actor(waiter, seq) => {
                    let sent = waiter.try_tell(WriteCompleted { seq, result });
                    if let Some(completed) = sent.err().and_then(TrySendError::into_message) {
                        // The mailbox is full. A task waits for room, so that the writer does not.
                        let send =
                            async move { waiter.tell(completed).timeout(Duration::MAX).await };
                        ctx.spawn_task(send.map(drop))?;
                    }
                }
            }
        }

        Ok(())
    }
}

/// Sleeps, but does not round zero up to a tick of the timer.
async fn wait(delay: Duration) {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}

impl<S: Storage> Actor for GroupCommitWriter<S> {
    type Msg = WriterMsg;

    async fn started(&mut self, _: &mut Context<Self>) -> ActorResult {
        let first = self.storage.read(RecordKey::ALL, 0)?;
        Ok(check_restore_finished(&first)?)
    }

    async fn handle(&mut self, message: WriterMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            WriterMsg::Write(ops, waiter) => self.write(ops, waiter, ctx).await?,
            WriterMsg::Scan(scan, reply) => {
                self.flush(ctx).await?;
                self.scans.register(&scan);

                let page = match self.failure.clone() {
                    Some(failure) => Err(failure),
                    None => scan.next_page(|keys, max_bytes| self.read(keys, max_bytes, ctx)),
                };
                reply.send(page);
            }
            WriterMsg::Flush => self.flush(ctx).await?,
            WriterMsg::Reclaim => {
                self.reclaim_pending = false;
                if self.failure.is_none() && self.pending_ops.is_empty() {
                    self.commit(Vec::new(), ctx);
                }
            }
            WriterMsg::Purge(waiter) => {
                self.flush(ctx).await?;
                if let Some(failure) = self.failure.clone() {
                    drop(waiter.send(Err(failure)));
                    return Ok(());
                }

                self.purge_waiters.push(waiter);
                self.failure = self.storage.begin_purge().err();
                self.after_change(ctx);
            }
            WriterMsg::Read {
                keys,
                max_bytes,
                reply,
            } => {
                self.flush(ctx).await?;
                reply.send(self.read(keys, max_bytes, ctx));
            }
        }

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}
