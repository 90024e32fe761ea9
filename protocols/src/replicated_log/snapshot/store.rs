//! [`SnapshotStore`]: streams a state machine to and from the journal, off the replica's actor.
//!
//! # Design
//!
//! Serde cannot be suspended, so a blocking thread runs it, and a task moves the bytes between a
//! bounded channel and the journal. The task has one write in flight at a time, so a log append
//! waits for at most one.
//!
//! A storage that does not block is in memory, and may run in virtual time. There the task calls
//! serde itself and the channel has no limit, because a thread would make runs irreproducible.

use std::fs;
use std::io::{self, Read};
use std::mem::{replace, take};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures::future::join;
use greenroom::codec::CodecError;
use greenroom_protocols_core::raft::{SnapshotChunkRequest, SnapshotDigest, SnapshotMeta};
use tokio::sync::mpsc::error::{TryRecvError, TrySendError};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::spawn_blocking;

use super::damage::Damage;
use super::directory::{SnapshotDirectory, SnapshotId};
use super::file::{at, extend_digest};
use super::format::{SnapshotReader, SnapshotWriter};
use crate::descriptors::with_descriptor;
use crate::journal::{Journal, JournalError, JournalExt, StateDirectory, WriteBatch};
use crate::replicated_log::any_state::{AnyState, StateType};
use crate::replicated_log::error::StartError;
use crate::replicated_log::raft::journal::{
    CHUNK_SIZE, HEADER, META_KEYSPACE, SNAPSHOTS_KEYSPACE, TOO_LARGE, chunk_index, file_error,
    snapshot_in_header,
};

/// The number of chunks per journal write, which is 4 MiB. Smaller writes delay log appends less,
/// but a snapshot must outpace the log, of which a follower receives up to 1 MiB per write.
const CHUNKS_PER_WRITE: u64 = 64;

/// The number of blocks, of about 1 MiB each, by which one side of a stream can be ahead.
const QUEUED_BLOCKS: usize = 4;

/// The snapshots in the journal of one replica. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SnapshotStore {
    pub(crate) journal: Journal,
    pub(crate) scratch_directory: Arc<Path>,
    pub(crate) state_type: StateType,
}

/// A snapshot that is durable.
pub(crate) struct Saved {
    pub(crate) digest: SnapshotDigest,
    /// The bytes that were written, which excludes linked files.
    pub(crate) cost: u64,
}

/// A state machine that was read from a snapshot.
pub(crate) struct Loaded {
    pub(crate) state: Box<dyn AnyState>,
    pub(super) length: u64,
    /// The bytes that were read, which excludes linked files.
    pub(super) cost: u64,
    /// Whether the journal holds data that the next snapshot would link instead.
    pub(super) can_link: bool,
}

impl SnapshotStore {
    /// Returns the directory for the snapshots that have files.
    pub(crate) fn root(&self) -> Option<PathBuf> {
        self.journal.directory().map(|(_, root)| root)
    }

    async fn open(&self, id: SnapshotId) -> Result<Option<SnapshotDirectory>, StartError> {
        let Some(root) = self.root() else {
            return Ok(None);
        };
        let open = move || SnapshotDirectory::open(Some(&root), id);
        self.run(open).await?.map_err(file_error)
    }

    fn channel<T>(&self) -> (mpsc::Sender<T>, mpsc::Receiver<T>) {
        let capacity = if self.journal.is_blocking() {
            QUEUED_BLOCKS
        } else {
            Semaphore::MAX_PERMITS
        };
        mpsc::channel(capacity)
    }

    /// Runs `work`, on a blocking thread unless the journal is in memory.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JournalError> {
        if !self.journal.is_blocking() {
            return Ok(work());
        }

        spawn_blocking(work)
            .await
            .map_err(|error| match error.try_into_panic() {
                Ok(panic) => resume_unwind(panic),
                Err(_) => JournalError::Closed,
            })
    }

    /// Writes `state` as the snapshot at `index`, and passes it to `release` as soon as it is no
    /// longer needed. First deletes what is left of attempts after the snapshot at `latest`.
    pub(crate) async fn save(
        self,
        state: Box<dyn AnyState>,
        release: oneshot::Sender<Box<dyn AnyState>>,
        latest: u64,
        index: u64,
    ) -> Result<Result<Saved, CodecError>, JournalError> {
        let (blocks, receiver) = self.channel();
        let root = self.root();
        let encode = self.run(move || {
            let mut send = |block| {
                // `blocking_send` panics on a runtime thread, where the channel is never full.
                let sent = match blocks.try_send(block) {
                    Err(TrySendError::Full(block)) => blocks.blocking_send(block).ok(),
                    sent => sent.ok(),
                };
                sent.ok_or_else(|| CodecError::new("the snapshot was abandoned"))
            };

            let mut writer = SnapshotWriter::new(&mut send);
            writer.root = root.as_deref();

            if let Some(fork) = state.fork() {
                drop(release.send(state));
                fork.write(&mut writer)?;
            } else {
                let result = state.write(&mut writer);
                drop(release.send(state));
                result?;
            }

            writer
                .directory
                .map(|directory| directory.finish(index))
                .transpose()
                .map_err(|error| CodecError::new(error.to_string()))
        });

        let mut cleanup = WriteBatch::default();
        let unused = chunk_index(latest + 1, 0)..chunk_index(index + 1, 0);
        cleanup.delete_range(SNAPSHOTS_KEYSPACE, unused);

        let write = self.write_chunks(cleanup.clone(), index, receiver);
        let (encoded, written) = join(encode, write).await;
        let encoded = encoded?;
        let result = written?.and_then(|copied| {
            let (digest, cost) = encoded?.unwrap_or((copied, copied.length));
            Ok(Saved { digest, cost })
        });

        if result.is_err() {
            self.journal.write(cleanup).await?;
        }

        Ok(result)
    }

    /// Writes `batch`, followed by `blocks` as the chunks of the snapshot at `index`.
    async fn write_chunks(
        &self,
        mut batch: WriteBatch,
        index: u64,
        mut blocks: mpsc::Receiver<Vec<u8>>,
    ) -> Result<Result<SnapshotDigest, CodecError>, JournalError> {
        // The journal appends a trailer to each record.
        let new_chunk = || Vec::with_capacity(CHUNK_SIZE + 32);
        let mut digest = SnapshotDigest::default();
        let mut chunk = Vec::new();
        let mut next = chunk_index(index, 0);
        while let Some(block) = blocks.recv().await {
            let mut rest = &block[..];
            while !rest.is_empty() {
                if next == chunk_index(index + 1, 0) {
                    return Ok(Err(CodecError::new(TOO_LARGE)));
                }

                let (part, tail) = rest.split_at(rest.len().min(CHUNK_SIZE - chunk.len()));
                rest = tail;
                extend_digest(&mut digest, part);
                chunk.extend_from_slice(part);

                if chunk.len() == CHUNK_SIZE {
                    batch.put(SNAPSHOTS_KEYSPACE, next, replace(&mut chunk, new_chunk()));
                    next += 1;
                    if next.is_multiple_of(CHUNKS_PER_WRITE) {
                        self.journal.write(take(&mut batch)).await?;
                    }
                }
            }
        }

        if !chunk.is_empty() {
            batch.put(SNAPSHOTS_KEYSPACE, next, chunk);
        }

        self.journal.write(batch).await?;
        Ok(Ok(digest))
    }

    /// Loads the latest `snapshot` at a start, and deletes all others. If a file in its directory
    /// is damaged, returns an empty state instead, and the damage.
    pub(crate) async fn recover(
        &self,
        snapshot: Option<Arc<SnapshotMeta>>,
    ) -> Result<(Loaded, Option<Damage>), StartError> {
        let latest = snapshot.as_deref().map(SnapshotId::of);
        let loaded = match self.clone().load(snapshot, None).await {
            Ok(loaded) => loaded,
            Err(error) => {
                let Ok(Err(mut damage)) = self.verify(latest, Vec::new(), None).await else {
                    return Err(error);
                };
                damage.is_state_valid = false;

                let empty = self.clone().load(None, None).await?;
                return Ok((empty, Some(damage)));
            }
        };

        // Only now, so that a damaged journal is left as it is.
        let latest = latest.map_or(0, |latest| latest.index);
        self.clone().remove_obsolete(latest, None).await?;
        Ok((loaded, None))
    }

    /// Replaces `previous` with a `snapshot` that the journal has received from the leader.
    pub(crate) async fn restore(
        self,
        snapshot: Arc<SnapshotMeta>,
        previous: Box<dyn AnyState>,
    ) -> Result<Loaded, StartError> {
        // First, so that the disk need not hold the old tables next to two copies of the new ones.
        let index = snapshot.last_included.index;
        self.clone().remove_obsolete(index, Some(index)).await?;
        self.load(Some(snapshot), Some(previous)).await
    }

    /// Drops `previous`, and then decodes `snapshot`. Returns a new state if there is no snapshot.
    async fn load(
        self,
        snapshot: Option<Arc<SnapshotMeta>>,
        previous: Option<Box<dyn AnyState>>,
    ) -> Result<Loaded, StartError> {
        let Some(id @ SnapshotId { index, digest }) = snapshot.as_deref().map(SnapshotId::of)
        else {
            return Ok(Loaded {
                state: (self.state_type.create)(&self.scratch_directory),
                length: 0,
                cost: 0,
                can_link: false,
            });
        };

        let directory = Arc::clone(&self.scratch_directory);
        let read_state = self.state_type.read;
        let has_root = self.root().is_some();
        let decode = move |source: &mut dyn Read, cost, linked_files| {
            drop(previous);
            let mut reader = SnapshotReader::new(source, cost, &directory);
            reader.linked_files = linked_files;
            let state = read_state(&mut reader, index)?;

            // The files are new if they were copied, or built from the records of a backup.
            let has_new_files = reader.linked_files.is_none() && !state.files().is_empty();
            Ok::<_, StartError>(Loaded {
                state,
                length: digest.length,
                cost,
                can_link: has_root && has_new_files,
            })
        };

        if let Some(snapshot) = self.open(id).await? {
            let load = move || {
                let (records, files) = snapshot.split().map_err(file_error)?;
                decode(&mut &records[..], records.len() as u64, Some(files))
            };
            return self.run(load).await?;
        }

        let (pages, receiver) = self.channel();
        let decode = self.run(move || {
            let mut source = ChunkReader {
                pages: receiver,
                page: Vec::new().into_iter(),
                chunk: Bytes::new(),
            };
            decode(&mut source, digest.length, None)
        });

        // `join` polls in order, so without a thread `decode` must start after the last chunk.
        let read = self.read_chunks(index, digest, pages);
        let (read, decoded) = if self.journal.is_blocking() {
            join(read, decode).await
        } else {
            (read.await, decode.await)
        };

        read?;
        decoded?
    }

    /// Sends the chunks of the snapshot at `index` to `pages`, and verifies their digest.
    async fn read_chunks(
        &self,
        index: u64,
        expected: SnapshotDigest,
        pages: mpsc::Sender<Vec<Vec<u8>>>,
    ) -> Result<(), StartError> {
        let mut actual = SnapshotDigest::default();
        let mut next = chunk_index(index, 0);
        let end = chunk_index(index + 1, 0);
        while actual.length < expected.length {
            let mut page = Vec::new();
            for (position, chunk) in self.journal.read(SNAPSHOTS_KEYSPACE, next..end).await? {
                if position == next {
                    extend_digest(&mut actual, &chunk);
                    page.push(chunk);
                    next += 1;
                }
            }

            if page.is_empty() {
                break;
            }

            // If decoding has failed, the digest tells whether the journal is the cause.
            let _ = pages.send(page).await;
        }

        if actual != expected {
            let digest = expected;
            let reason = match self.root() {
                Some(root) if actual.length == 0 => {
                    let path = SnapshotId { index, digest }.path(&root);
                    format!("the snapshot {} is missing", path.display())
                }
                _ => {
                    format!("snapshot at entry {index} has digest {actual:?}, expected {digest:?}")
                }
            };

            return Err(StartError::JournalIncomplete(reason));
        }

        Ok(())
    }

    /// Reads the snapshot chunk that a follower needs. Returns `None` if it has been deleted, and
    /// [`JournalIncomplete`](StartError::JournalIncomplete) if a file is damaged or missing.
    pub(crate) async fn read_chunk(
        self,
        request: SnapshotChunkRequest,
    ) -> Result<Option<Arc<[u8]>>, StartError> {
        let id = SnapshotId::of(&request.snapshot);
        if let Some(snapshot) = self.open(id).await? {
            // Whole chunks, which the follower stores as records.
            let length = (request.length / CHUNK_SIZE).max(1) * CHUNK_SIZE;
            let read = move || snapshot.read(request.offset..request.offset + length as u64);
            let bytes = self.run(read).await?.map_err(file_error)?;
            return Ok(Some(bytes.into()));
        }

        let first = chunk_index(request.snapshot.last_included.index, request.offset);
        let extra_chunks = (request.length / CHUNK_SIZE).saturating_sub(1) as u64;
        let chunks = self
            .journal
            .read(SNAPSHOTS_KEYSPACE, first..=first + extra_chunks)
            .await?;
        let exists = chunks.first().is_some_and(|(index, _)| *index == first);
        if !exists {
            return Ok(None);
        }

        let chunks: Vec<_> = chunks.into_iter().map(|(_, chunk)| chunk).collect();
        Ok(Some(chunks.concat().into()))
    }

    /// Deletes the directories of the snapshots up to index `last`, except for the latest, which is
    /// at `index`. Without `last`, deletes all others, even unfinished ones. Returns `false` if it
    /// must be repeated, because that snapshot is not durable yet or a backup needs another.
    pub(crate) async fn remove_obsolete(
        self,
        index: u64,
        last: Option<u64>,
    ) -> Result<bool, StartError> {
        let Some((directory, root)) = self.journal.directory() else {
            return Ok(true);
        };

        let header = self.journal.read(META_KEYSPACE, HEADER..=HEADER).await?;
        let latest = header
            .first()
            .and_then(|(_, record)| snapshot_in_header(record));
        if latest.map_or(0, |latest| latest.index) != index {
            return Ok(false);
        }

        let directory = Arc::clone(directory);
        let latest = latest.map(|latest| latest.path(&root));
        let remove = move || remove_directories(&directory, &root, latest.as_deref(), last);
        let removal = self.run(remove).await?.map_err(file_error)?;

        if removal.is_latest_linked {
            let mut batch = WriteBatch::default();
            batch.delete_range(SNAPSHOTS_KEYSPACE, ..chunk_index(index, 0));
            self.journal.write(batch).await?;
        }

        Ok(removal.is_complete)
    }
}

/// The result of [`remove_directories`].
struct Removal {
    /// Whether the latest snapshot is in a directory.
    is_latest_linked: bool,
    /// Whether every obsolete directory was deleted.
    is_complete: bool,
}

/// Deletes the snapshots in `root` up to index `last`, or without it all of them, except for the
/// one at the path `latest`. Blocks the calling thread.
fn remove_directories(
    directory: &StateDirectory,
    root: &Path,
    latest: Option<&Path>,
    last: Option<u64>,
) -> io::Result<Removal> {
    let mut removal = Removal {
        is_latest_linked: false,
        is_complete: true,
    };
    let entries = match with_descriptor(|| fs::read_dir(root)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(removal),
        entries => entries.map_err(at(root))?,
    };

    // Listed first, because a deletion renames the directory within `root`.
    let paths = entries
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    for path in paths {
        let is_at_most = |last| SnapshotId::index_of(&path).is_some_and(|index| index <= last);
        if latest == Some(&path) {
            removal.is_latest_linked = true;
        } else if last.is_none_or(is_at_most) {
            removal.is_complete &= directory.remove(&path).map_err(at(&path))?;
        }
    }

    Ok(removal)
}

/// Reads the chunks that arrive on a channel as one stream.
struct ChunkReader {
    pages: mpsc::Receiver<Vec<Vec<u8>>>,
    page: std::vec::IntoIter<Vec<u8>>,
    chunk: Bytes,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            if let Some(chunk) = self.page.next() {
                self.chunk = chunk.into();
                continue;
            }

            let page = match self.pages.try_recv() {
                Err(TryRecvError::Empty) => self.pages.blocking_recv(),
                page => page.ok(),
            };
            let Some(page) = page else { return Ok(0) };

            self.page = page.into_iter();
        }

        let length = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
