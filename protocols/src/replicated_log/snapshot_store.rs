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

use std::io::{self, Read};
use std::mem::{replace, take};
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use crc32c::crc32c_append;
use futures::future::join;
use greenroom::codec::CodecError;
use greenroom_protocols_core::raft::{SnapshotChunkRequest, SnapshotDigest, SnapshotMeta};
use tokio::sync::mpsc::error::{TryRecvError, TrySendError};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::spawn_blocking;

use super::any_state::{AnyState, StateType};
use super::error::StartError;
use super::journal::{CHUNK_SIZE, SNAPSHOTS_KEYSPACE, chunk_index};
use crate::journal::{Journal, JournalError, WriteBatch};

/// The number of chunks per journal write, which is 4 MiB. Smaller writes delay log appends less,
/// but a snapshot must outpace the log, of which a follower receives up to 1 MiB per write.
const CHUNKS_PER_WRITE: u64 = 64;

/// The number of blocks, of about 1 MiB each, by which one side of a stream can be ahead.
const QUEUED_BLOCKS: usize = 4;

/// The snapshots in the journal of one replica. Cheap to clone.
#[derive(Clone)]
pub(super) struct SnapshotStore {
    pub(super) journal: Journal,
    pub(super) scratch_directory: Arc<Path>,
    pub(super) state_type: StateType,
}

impl SnapshotStore {
    fn channel<T>(&self) -> (mpsc::Sender<T>, mpsc::Receiver<T>) {
        mpsc::channel(match self.journal.is_blocking() {
            true => QUEUED_BLOCKS,
            false => Semaphore::MAX_PERMITS,
        })
    }

    /// Runs `work`, on a blocking thread unless the journal is in memory.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JournalError> {
        if !self.journal.is_blocking() {
            return Ok(work());
        }
        let result = spawn_blocking(work).await;
        result.map_err(|error| match error.try_into_panic() {
            Ok(panic) => resume_unwind(panic),
            Err(_) => JournalError::Closed,
        })
    }

    /// Writes `state` as the snapshot at `index`, and passes it to `release` as soon as it is no
    /// longer needed. First deletes what is left of attempts after the snapshot at `latest`.
    pub(super) async fn save(
        self,
        state: Box<dyn AnyState>,
        release: oneshot::Sender<Box<dyn AnyState>>,
        (latest, index): (u64, u64),
    ) -> Result<Result<SnapshotDigest, CodecError>, JournalError> {
        let (blocks, receiver) = self.channel();
        let encode = self.run(move || {
            let mut send = |block| {
                match blocks.try_send(block) {
                    Err(TrySendError::Full(block)) => blocks.blocking_send(block).ok(),
                    sent => sent.ok(),
                }
                .ok_or_else(|| CodecError::new("the snapshot was abandoned"))
            };
            if let Some(fork) = state.fork() {
                drop(release.send(state));
                return fork.write(&mut send);
            }
            let result = state.write(&mut send);
            drop(release.send(state));
            result
        });
        let mut cleanup = WriteBatch::default();
        let unused = chunk_index(latest + 1, 0)..chunk_index(index + 1, 0);
        cleanup.delete_range(SNAPSHOTS_KEYSPACE, unused);
        let write = self.write_chunks(cleanup.clone(), index, receiver);
        let (encoded, written) = join(encode, write).await;
        let encoded = encoded?;
        let result = written?.and_then(|digest| encoded.map(|()| digest));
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
        let (mut digest, mut chunk) = (SnapshotDigest::default(), Vec::new());
        let mut next = chunk_index(index, 0);
        while let Some(block) = blocks.recv().await {
            let mut rest = &block[..];
            while !rest.is_empty() {
                if next == chunk_index(index + 1, 0) {
                    return Ok(Err(CodecError::new("the snapshot exceeds 64 GiB")));
                }
                let part;
                (part, rest) = rest.split_at(rest.len().min(CHUNK_SIZE - chunk.len()));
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

    /// Drops `previous`, and then decodes `snapshot`. Returns a new state if there is no snapshot
    /// or, as on a witness, it has no data.
    pub(super) async fn load(
        self,
        snapshot: Option<Arc<SnapshotMeta>>,
        previous: Option<Box<dyn AnyState>>,
    ) -> Result<Box<dyn AnyState>, StartError> {
        let snapshot = snapshot.and_then(|it| Some((it.last_included.index, it.digest?)));
        let Some((index, expected)) = snapshot else {
            return Ok((self.state_type.create)(&self.scratch_directory));
        };
        let (pages, receiver) = self.channel();
        let (directory, read_state) = (Arc::clone(&self.scratch_directory), self.state_type.read);
        let decode = self.run(move || {
            drop(previous);
            let mut source = ChunkReader {
                pages: receiver,
                page: Vec::new().into_iter(),
                chunk: Bytes::new(),
            };
            read_state(&mut source, expected.length, &directory, index)
        });
        // `join` polls in order, so without a thread `decode` must start after the last chunk.
        let read = self.read_chunks(index, expected, pages);
        let (read, state) = match self.journal.is_blocking() {
            true => join(read, decode).await,
            false => (read.await, decode.await),
        };
        read?;
        Ok(state??)
    }

    /// Sends the chunks of the snapshot at `index` to `pages`, and verifies their digest.
    async fn read_chunks(
        &self,
        index: u64,
        expected: SnapshotDigest,
        pages: mpsc::Sender<Vec<Vec<u8>>>,
    ) -> Result<(), StartError> {
        let mut actual = SnapshotDigest::default();
        let (mut next, end) = (chunk_index(index, 0), chunk_index(index + 1, 0));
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
            let reason =
                format!("snapshot at entry {index} has digest {actual:?}, expected {expected:?}");
            return Err(StartError::JournalIncomplete(reason));
        }
        Ok(())
    }

    /// Reads the snapshot chunk that a follower needs. Returns `None` if it has been deleted.
    pub(super) async fn read_chunk(
        self,
        request: SnapshotChunkRequest,
    ) -> Result<Option<Arc<[u8]>>, JournalError> {
        let first = chunk_index(request.snapshot.last_included.index, request.offset);
        let extra_chunks = (request.length / CHUNK_SIZE).saturating_sub(1) as u64;
        let chunks = self
            .journal
            .read(SNAPSHOTS_KEYSPACE, first..=first + extra_chunks)
            .await?;
        let exists = chunks.first().is_some_and(|(index, _)| *index == first);
        let chunks: Vec<_> = chunks.into_iter().map(|(_, chunk)| chunk).collect();
        Ok(exists.then(|| chunks.concat().into()))
    }
}

fn extend_digest(digest: &mut SnapshotDigest, bytes: &[u8]) {
    digest.length += bytes.len() as u64;
    digest.checksum = crc32c_append(digest.checksum, bytes);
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
