//! [`JournalStore`] and [`Journal`].

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::mem::take;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::supervision::RestartType;
use greenroom::{Actor, ActorRef, Reply, SpawnError, System};
use greenroom_resilience::deadline;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::oneshot;

use super::barrier::Barrier;
use super::group_commit::{GroupCommitWriter, WriteCompleted, WriteTiming, WriteWaiter, WriterMsg};
use super::record_format::{CorruptRecord, append_trailer, verify_and_strip_trailer};
use super::scan::{Page, Scan};
use super::state_directory::StateDirectory;
use super::storage::{RecordKey, Storage, StorageError, WriteOp};
use crate::actor_factory::once;

/// How long a caller waits for the storage. It exceeds the maximum PostgreSQL reconnect timeout.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(11 * 60);

/// The reserved keyspace (namespace within a journal) that stores the journal's name and owner.
#[doc(hidden)]
pub const OWNER_KEYSPACE: u8 = u8::MAX;

/// The record in [`OWNER_KEYSPACE`] that holds the journal's name.
#[doc(hidden)]
pub const NAME_INDEX: u64 = 0;

/// The record in [`OWNER_KEYSPACE`] that holds the journal's owner.
#[doc(hidden)]
pub const OWNER_INDEX: u64 = 1;

/// The record in [`OWNER_KEYSPACE`] that holds the cluster ID under which the journal was restored.
#[doc(hidden)]
pub const CLUSTER_ID_INDEX: u64 = 2;

/// The empty record in [`OWNER_KEYSPACE`] that marks the journal of a log's replica. Backups and
/// dumps treat those differently from the journals of other components.
pub(crate) const REPLICA_INDEX: u64 = 3;

/// The approximate size of one page of a read. A larger record is still returned whole.
pub(super) const READ_PAGE_BYTES: usize = 1 << 20;

/// The journals in one [`Storage`]. Cheap to clone.
///
/// One actor performs all writes, and combines concurrent writes from any of the journals into one
/// group commit.
#[derive(Clone)]
#[doc(alias = "WAL", alias = "write-ahead log")]
pub struct JournalStore {
    writer: ActorRef<WriterMsg>,
    timing: Arc<Mutex<WriteTiming>>,
    claims: Claims,
    barriers: Barriers,
    cluster_id: u8,
    is_blocking: bool,
    directory: Option<Arc<StateDirectory>>,
}

/// The owners of the journals that are claimed in this process.
type Claims = Arc<Mutex<BTreeMap<u64, Weak<str>>>>;

/// The barriers of the replicas that were started in this process, by journal name.
type Barriers = Arc<Mutex<BTreeMap<Arc<str>, Barrier>>>;

/// A durable, ordered store of records. Each is addressed by a keyspace (a numbered namespace
/// within the journal) and an index in that keyspace. Cheap to clone.
///
/// Pass it to a component, such as a `TransactionalTable`. Direct reads and writes need
/// [`JournalExt`] (feature `unstable`). They ignore the caller's [deadline](deadline::Deadline).
#[derive(Clone)]
pub struct Journal {
    writer: ActorRef<WriterMsg>,
    claims: Claims,
    barriers: Barriers,
    is_blocking: bool,
    directory: Option<Arc<StateDirectory>>,
    name: Arc<str>,
    id: u64,
    /// The cluster ID under which the journal was last restored, or 0. Read when it is claimed.
    cluster_id: u8,
    /// The owner's name, if this handle has claimed the journal. The in-process claim lasts until
    /// all such handles are dropped.
    owner: Option<Arc<str>>,
}

/// A list of changes to a [`Journal`] that are applied atomically and in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteBatch(
    /// The keys have no journal yet, and the records no trailer.
    Vec<WriteOp>,
);

/// An error from reading, writing or claiming a journal.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JournalError {
    /// The storage has failed. A write may or may not have been applied, and all later writes fail.
    /// Reopen the storage to find out what it contains.
    #[error("journal storage failed: {0}")]
    Storage(#[from] StorageError),
    /// A record failed its integrity check.
    #[error(transparent)]
    Corrupt(#[from] CorruptRecord),
    /// The journal belongs to another component, or is already open. Nothing was written.
    #[error(
        "{claimant} cannot use journal {journal:?}, which is claimed by {owner}; give each \
         component its own journal name"
    )]
    Claimed {
        /// The name of the journal.
        journal: String,
        /// The description of the component that has claimed the journal, such as `table "north"`.
        owner: String,
        /// The description of the component whose attempt to claim the journal was refused.
        claimant: String,
    },
    /// The journal's writer actor has stopped. A write may or may not have been applied.
    #[error("the journal is closed")]
    Closed,
}

impl JournalStore {
    /// Spawns the writer actor for `storage` under `name`. The store must be the only writer of the
    /// storage while it is open.
    ///
    /// # Errors
    ///
    /// [`SpawnError`] if `name` is taken, or the storage is unreadable or holds an unfinished
    /// restore.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the storage is closed.
    pub async fn open<S: Storage>(
        system: &System,
        name: impl Into<String>,
        storage: S,
    ) -> Result<Self, SpawnError> {
        let cluster_id = storage.cluster_id();
        let directory = storage.directory().map(StateDirectory::new);

        // The writer is never restarted: after a failure, the journals' owners must recover from
        // whatever the storage contains.
        let timing = Arc::default();
        let factory = once(GroupCommitWriter::new(storage, Arc::clone(&timing)));
        let spawn = if S::BLOCKING {
            system.spawn(name, factory).on_dedicated_thread()
        } else {
            system.spawn(name, factory)
        };
        let writer = spawn.restart(RestartType::Temporary).essential().await?;

        Ok(Self {
            writer,
            timing,
            claims: Claims::default(),
            barriers: Barriers::default(),
            cluster_id,
            is_blocking: S::BLOCKING,
            directory,
        })
    }

    /// Returns the journal named `name`, which is empty until it is written. Names that start with
    /// `greenroom/` are reserved.
    #[must_use]
    pub fn journal(&self, name: impl fmt::Display) -> Journal {
        let name: Arc<str> = name.to_string().into();
        Journal {
            writer: self.writer.clone(),
            claims: Arc::clone(&self.claims),
            barriers: Arc::clone(&self.barriers),
            is_blocking: self.is_blocking,
            directory: self.directory.clone(),
            id: RecordKey::new(&name, 0, 0).journal,
            cluster_id: self.cluster_id,
            name,
            owner: None,
        }
    }

    /// Returns how long the last write to the storage took, or the current one if that is longer.
    /// It excludes the wait in the queue, so load alone does not raise it much.
    #[must_use]
    pub fn write_latency(&self) -> Duration {
        let WriteTiming { last, started_at } = *self.timing.lock();
        started_at.map_or(last, |start| last.max(start.elapsed()))
    }

    /// Returns how long the write that is in progress has taken so far.
    #[doc(hidden)]
    #[must_use]
    pub fn current_write_age(&self) -> Option<Duration> {
        Some(self.timing.lock().started_at?.elapsed())
    }

    /// Starts a write that changes no record, unless another is in progress. That keeps
    /// [`write_latency`](Self::write_latency) current while the journals are idle.
    pub fn probe(&self) {
        if self.timing.lock().started_at.is_some() {
            return;
        }

        let key = RecordKey::new("greenroom/probe", 0, 0);
        let (sender, _) = oneshot::channel();
        let write = WriterMsg::Write(
            vec![WriteOp::DeleteRange(key..=key)],
            WriteWaiter::Task(sender),
        );

        // With a full mailbox, other writes follow anyway.
        _ = self.writer.try_tell(write);
    }

    /// Waits until the files of the storage no longer have the bytes of any record that has been
    /// deleted or replaced so far. That copies all other records once.
    #[doc(hidden)]
    pub async fn purge(&self) -> Result<(), JournalError> {
        let (sender, receiver) = oneshot::channel();
        let request = self.writer.tell(WriterMsg::Purge(sender));
        let sent = request.timeout(STORAGE_TIMEOUT).await;
        sent.map_err(|_| JournalError::Closed)?;

        PendingWrite(receiver).await
    }

    /// Returns the barriers that a backup must pass, with the names of their journals.
    #[doc(hidden)]
    #[must_use]
    pub fn barriers(&self) -> BTreeMap<Arc<str>, Barrier> {
        self.barriers.lock().clone()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn directory(&self) -> Option<&Arc<StateDirectory>> {
        self.directory.as_ref()
    }

    /// Returns the next page of `scan`.
    #[doc(hidden)]
    pub async fn scan(&self, scan: &Scan) -> Result<Page, JournalError> {
        let scan = scan.clone();
        let page = ask(&self.writer, |reply| WriterMsg::Scan(scan, reply)).await?;
        Ok(page.verify()?)
    }
}

/// Sends a request to `writer`. It ignores the caller's deadline, whose expiry would look like a
/// closed journal, which its owner treats as fatal.
async fn ask<R: Send + 'static>(
    writer: &ActorRef<WriterMsg>,
    request: impl FnOnce(Reply<Result<R, StorageError>>) -> WriterMsg,
) -> Result<R, JournalError> {
    let response = deadline::none(writer.ask(request).timeout(STORAGE_TIMEOUT)).await;
    Ok(response.map_err(|_| JournalError::Closed)??)
}

impl WriteBatch {
    /// Stores `record` at `index` in `keyspace`, replacing any existing record. Keyspace 255 is
    /// reserved for the journal's [owner](JournalExt::claim).
    pub fn put(&mut self, keyspace: u8, index: u64, record: Vec<u8>) {
        let key = key_in_batch(keyspace, index);
        self.0.push(WriteOp::Put(key, record));
    }

    /// Converts this batch to storage operations on the journal with ID `journal`.
    pub(super) fn into_ops(mut self, journal: u64) -> Vec<WriteOp> {
        let in_journal = |key: &RecordKey| RecordKey { journal, ..*key };
        for op in &mut self.0 {
            match op {
                WriteOp::Put(key, record) => {
                    *key = in_journal(key);
                    *record = append_trailer(*key, take(record));
                }
                WriteOp::DeleteRange(keys) => {
                    *keys = in_journal(keys.start())..=in_journal(keys.end())
                }
            }
        }

        self.0
    }

    /// Deletes the records at `indices` in `keyspace`.
    pub fn delete_range(&mut self, keyspace: u8, indices: impl RangeBounds<u64>) {
        let indices = to_inclusive(&indices);
        if !indices.is_empty() {
            let first = key_in_batch(keyspace, *indices.start());
            let last = key_in_batch(keyspace, *indices.end());
            self.0.push(WriteOp::DeleteRange(first..=last));
        }
    }
}

const fn key_in_batch(keyspace: u8, index: u64) -> RecordKey {
    RecordKey {
        journal: 0,
        keyspace,
        index,
    }
}

fn to_inclusive(indices: &impl RangeBounds<u64>) -> RangeInclusive<u64> {
    let first = match indices.start_bound() {
        Bound::Included(first) => *first,
        // No index follows the highest one.
        Bound::Excluded(&u64::MAX) => return RangeInclusive::new(1, 0),
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };

    let last = match indices.end_bound() {
        Bound::Included(last) => *last,
        // `..0` is empty.
        Bound::Excluded(0) => return RangeInclusive::new(1, 0),
        Bound::Excluded(after) => after - 1,
        Bound::Unbounded => u64::MAX,
    };

    first..=last
}

impl Journal {
    /// Like [`claim`](Self::claim), but also marks the journal as that of a replica.
    pub(crate) async fn claim_for_replica(&self, owner: &str) -> Result<Self, JournalError> {
        let mut batch = WriteBatch::default();
        batch.put(OWNER_KEYSPACE, REPLICA_INDEX, Vec::new());
        self.claim_and_write(owner, batch).await
    }

    fn claim_and_write<'a>(
        &'a self,
        owner: &'a str,
        mut batch: WriteBatch,
    ) -> BoxFuture<'a, Result<Self, JournalError>> {
        Box::pin(async move {
            let claimed_error = |current: &str| JournalError::Claimed {
                journal: self.name.to_string(),
                owner: current.to_owned(),
                claimant: owner.to_owned(),
            };

            let claim: Arc<str> = owner.into();
            {
                let mut claims = self.claims.lock();
                claims.retain(|_, claim| claim.strong_count() > 0);
                if let Some(current) = claims.get(&self.id).and_then(Weak::upgrade) {
                    return Err(claimed_error(&current));
                }

                claims.insert(self.id, Arc::downgrade(&claim));
            }

            let records = self.read(OWNER_KEYSPACE, ..=CLUSTER_ID_INDEX).await?;
            let cluster_id = match records.last() {
                Some((CLUSTER_ID_INDEX, id)) => id.first().copied().unwrap_or_default(),
                _ => 0,
            };

            if let [(_, name), (_, current), ..] = &records[..] {
                let current = String::from_utf8_lossy(current).into_owned();
                // The names differ only if their hashes collide.
                if name != self.name.as_bytes() || current != owner {
                    return Err(claimed_error(&current));
                }
            }

            // Written even if unchanged: on a shared storage, this fences the previous process.
            batch.put(OWNER_KEYSPACE, NAME_INDEX, self.name.as_bytes().to_vec());
            batch.put(OWNER_KEYSPACE, OWNER_INDEX, owner.as_bytes().to_vec());
            self.write(batch).await?;

            Ok(Self {
                owner: Some(claim),
                cluster_id: cluster_id.max(self.cluster_id),
                ..self.clone()
            })
        })
    }

    /// Enqueues `batch` like [`submit`](Self::submit), but reports the result to `notify` with
    /// `seq`, which avoids one task per write. The calling actor must [watch](Self::watch) the
    /// journal. Usually that needs no wait, and the result is `None`.
    #[must_use = "the batch is lost unless the future completes"]
    pub(crate) fn submit_from_actor(
        &self,
        notify: ActorRef<WriteCompleted>,
        seq: u64,
        batch: WriteBatch,
    ) -> Option<BoxFuture<'_, Result<(), JournalError>>> {
        let write = WriterMsg::Write(batch.into_ops(self.id), WriteWaiter::Actor(notify, seq));
        let refused = match self.writer.try_tell(write) {
            Ok(()) => return None,
            Err(error) => error.into_message(),
        };

        Some(Box::pin(async {
            self.enqueue(refused.ok_or(JournalError::Closed)?).await
        }))
    }

    async fn enqueue(&self, write: WriterMsg) -> Result<(), JournalError> {
        self.writer
            .tell(write)
            .timeout(STORAGE_TIMEOUT)
            .await
            .map_err(|_| JournalError::Closed)
    }

    /// Returns the cluster ID under which this claimed journal was last restored, or 0.
    pub(crate) const fn cluster_id(&self) -> u8 {
        self.cluster_id
    }

    pub(crate) const fn id(&self) -> u64 {
        self.id
    }

    /// Returns whether the storage runs on a thread of its own, and therefore in real time.
    pub(crate) const fn is_blocking(&self) -> bool {
        self.is_blocking
    }

    /// Returns the directory of the storage, and the subdirectory of this journal.
    pub(crate) fn directory(&self) -> Option<(&Arc<StateDirectory>, PathBuf)> {
        let directory = self.directory.as_ref()?;
        Some((directory, directory.of_journal(self.id)))
    }

    /// Makes each backup of the store pass `barrier` first.
    pub(crate) fn set_barrier(&self, barrier: Barrier) {
        let name = Arc::clone(&self.name);
        // The previous barrier is dropped after the lock is released.
        let _previous = self.barriers.lock().insert(name, barrier);
    }

    pub(crate) fn remove_barrier(&self) {
        let _previous = self.barriers.lock().remove(&self.name);
    }

    /// Delivers `on_closed` to the calling actor when the journal's writer stops.
    pub(crate) fn watch<A: Actor>(&self, ctx: &mut greenroom::Context<A>, on_closed: A::Msg) {
        ctx.watch_with(&self.writer, on_closed);
    }

    const fn key(&self, keyspace: u8, index: u64) -> RecordKey {
        RecordKey {
            journal: self.id,
            keyspace,
            index,
        }
    }

    const fn key_range(
        &self,
        keyspace: u8,
        indices: &RangeInclusive<u64>,
    ) -> RangeInclusive<RecordKey> {
        self.key(keyspace, *indices.start())..=self.key(keyspace, *indices.end())
    }
}

/// Reads and writes the records of a [`Journal`].
pub trait JournalExt: Sized {
    /// Claims the journal for `owner`, a description such as `table "north"`. Logs, sagas, tables
    /// and coordinators call this when they open.
    ///
    /// The owner is recorded in keyspace 255, so no other owner can claim the journal, even after a
    /// restart. The same owner can claim it again once the returned handle and its clones are
    /// dropped.
    ///
    /// # Errors
    ///
    /// [`JournalError::Claimed`], or an error of the storage.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the claim is released, but the owner may have been recorded.
    fn claim(&self, owner: &str) -> impl Future<Output = Result<Self, JournalError>> + Send;

    /// Writes `batch` atomically, and waits until it is durable.
    ///
    /// # Errors
    ///
    /// After a [`JournalError`], the batch may or may not have been applied.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the batch may or may not be applied.
    fn write(&self, batch: WriteBatch) -> impl Future<Output = Result<(), JournalError>> + Send;

    /// Enqueues `batch` and returns a future that completes when it is durable. Batches are applied
    /// in submission order. This method waits only while the write queue is full.
    ///
    /// # Errors
    ///
    /// Returns [`JournalError::Closed`] if the batch could not be enqueued. Nothing is written.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, nothing is written.
    fn submit(
        &self,
        batch: WriteBatch,
    ) -> impl Future<Output = Result<PendingWrite, JournalError>> + Send;

    /// Reads one page (about 1 MiB) of the records at `indices` in `keyspace`, in ascending index
    /// order. To read the rest, call it again starting after the last returned index, until the
    /// result is empty.
    ///
    /// # Errors
    ///
    /// Returns [`JournalError`] if the storage fails, the journal is closed, or a record is
    /// corrupt. In the last case, the error names the record.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    fn read(
        &self,
        keyspace: u8,
        indices: impl RangeBounds<u64> + Send,
    ) -> impl Future<Output = Result<Vec<(u64, Vec<u8>)>, JournalError>> + Send;

    /// Reads all records in `keyspace`, in ascending index order.
    ///
    /// # Errors
    ///
    /// Same as [`read`](Self::read).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    fn read_all(
        &self,
        keyspace: u8,
    ) -> impl Future<Output = Result<Vec<(u64, Vec<u8>)>, JournalError>> + Send;
}

#[doc(hidden)]
impl JournalExt for Journal {
    async fn claim(&self, owner: &str) -> Result<Self, JournalError> {
        self.claim_and_write(owner, WriteBatch::default()).await
    }

    async fn write(&self, batch: WriteBatch) -> Result<(), JournalError> {
        self.submit(batch).await?.await
    }

    async fn submit(&self, batch: WriteBatch) -> Result<PendingWrite, JournalError> {
        let (tx, rx) = oneshot::channel();
        let write = WriterMsg::Write(batch.into_ops(self.id), WriteWaiter::Task(tx));
        self.enqueue(write).await?;
        Ok(PendingWrite(rx))
    }

    async fn read(
        &self,
        keyspace: u8,
        indices: impl RangeBounds<u64> + Send,
    ) -> Result<Vec<(u64, Vec<u8>)>, JournalError> {
        let keys = self.key_range(keyspace, &to_inclusive(&indices));
        if keys.is_empty() {
            return Ok(Vec::new());
        }

        let read = ask(&self.writer, |reply| WriterMsg::Read {
            keys,
            max_bytes: READ_PAGE_BYTES,
            reply,
        });

        read.await?
            .into_iter()
            .map(|(key, record)| {
                let record = verify_and_strip_trailer(&self.name, key, record)?;
                Ok((key.index, record))
            })
            .collect()
    }

    async fn read_all(&self, keyspace: u8) -> Result<Vec<(u64, Vec<u8>)>, JournalError> {
        let mut records = self.read(keyspace, ..).await?;
        while let Some((last, _)) = records.last() {
            let more = self
                .read(keyspace, (Bound::Excluded(*last), Bound::Unbounded))
                .await?;
            if more.is_empty() {
                break;
            }

            records.extend(more);
        }

        Ok(records)
    }
}

/// A future that completes when a submitted batch is durable. Returned by [`JournalExt::submit`].
///
/// # Cancel safety
///
/// Dropping it does not cancel the write.
#[derive(Debug)]
#[must_use = "the batch is not known to be durable until this future completes"]
pub struct PendingWrite(oneshot::Receiver<Result<(), StorageError>>);

impl Future for PendingWrite {
    type Output = Result<(), JournalError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(cx)
            .map(|received| match received {
                Ok(result) => Ok(result?),
                Err(_) => Err(JournalError::Closed),
            })
    }
}

impl fmt::Debug for JournalStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("JournalStore")
            .field(&self.writer.path())
            .finish()
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal")
            .field("name", &self.name)
            .field("owner", &self.owner)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use greenroom::testkit::{self, Probe};

    use super::super::memory::{MemoryDisk, MemoryStorage};
    use super::*;

    #[test]
    fn stop_commits_the_queued_writes_together() {
        testkit::run(1, async |system| {
            let disk = MemoryDisk::default();
            let latency = Duration::from_millis(10);
            disk.set_latency(latency);

            let store = JournalStore::open(&system, "store", MemoryStorage::with_disk(&disk));
            let journal = store.await.unwrap().journal("stopped");
            let probe = Probe::<WriteCompleted>::start(&system, "probe").await;
            for seq in 0..100 {
                let mut batch = WriteBatch::default();
                batch.put(0, seq, Vec::new());
                let wait = journal.submit_from_actor(probe.actor_ref(), seq, batch);
                assert!(wait.is_none());
            }

            // The last message is one that commits nothing.
            journal.writer.try_tell(WriterMsg::Reclaim).unwrap();
            journal.writer.stop();
            let start = tokio::time::Instant::now();

            for _ in 0..100 {
                probe.expect().await.result.unwrap();
            }

            assert!(start.elapsed() < 2 * latency, "{:?}", start.elapsed());
        });
    }

    #[test]
    fn writes_of_an_actor_wait_for_a_full_queue_and_keep_their_order() {
        const WRITES: u64 = 3_000;

        testkit::run(1, async |system| {
            let disk = MemoryDisk::default();
            disk.set_latency(Duration::from_millis(10));

            let store = JournalStore::open(&system, "store", MemoryStorage::with_disk(&disk));
            let journal = store.await.unwrap().journal("full");
            let probe = Probe::<WriteCompleted>::start(&system, "probe").await;
            let mut waits = 0;
            for seq in 1..=WRITES {
                let mut batch = WriteBatch::default();
                batch.delete_range(0, seq..);
                batch.put(0, seq, Vec::new());

                if let Some(submit) = journal.submit_from_actor(probe.actor_ref(), seq, batch) {
                    waits += 1;
                    submit.await.unwrap();
                }
            }

            assert!(waits > 0, "the queue was never full");
            for _ in 0..WRITES {
                probe.expect().await.result.unwrap();
            }

            assert_eq!(journal.read_all(0).await.unwrap().len() as u64, WRITES);
        });
    }
}
