//! The part of a running replica in a backup.
//!
//! # Design
//!
//! The entries, the snapshots and the tables of a replica hold data long after its state has
//! deleted that. A state machine that promises erasure is therefore backed up as a new snapshot of
//! what it has now, in the records of a replica that has just installed it. A restore needs to know
//! nothing of this, and the node writes nothing, so a backup also works on a full disk.

use std::mem::replace;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use greenroom::Failure;
use greenroom::codec::CodecError;
use greenroom_protocols_core::raft::{PersistentState, SnapshotMeta};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_blocking;

use super::handle::RaftHandle;
use super::journal::{
    CHUNK_SIZE, META_KEYSPACE, SNAPSHOTS_KEYSPACE, TOO_LARGE, chunk_index, header_records,
    is_log_record,
};
use crate::journal::barrier::Substitute;
use crate::journal::{Journal, RecordKey, WriteOp};
use crate::replicated_log::any_state::StateType;
use crate::replicated_log::handle::read_with_retry;
use crate::replicated_log::replica::erasure::BackupFork;
use crate::replicated_log::snapshot::file::extend_digest;
use crate::replicated_log::snapshot::format::SnapshotWriter;

/// The number of blocks, of about 1 MiB each, by which the snapshot can be ahead of the backup.
const QUEUED_BLOCKS: usize = 4;

/// Makes each backup wait for a linearizable read of `log`, and for the writes of the entries
/// that it has seen, so that `journal` has every acknowledged write.
pub(crate) fn set_backup_barrier(journal: &Journal, log: Arc<RaftHandle>, state_type: StateType) {
    let id = journal.id();
    let is_blocking = journal.is_blocking();

    journal.set_barrier(Arc::new(move || {
        let log = Arc::clone(&log);
        async move {
            // Only the read's barrier matters, so its query returns nothing.
            read_with_retry(&*log, Box::new(|| Box::new(|_| Box::new(())))).await?;
            log.wait_until_persisted().await?;

            let substitute: Box<dyn Substitute> = Box::new(CurrentState {
                log,
                journal: id,
                is_blocking,
                stage: Stage::Waiting,
            });
            Ok(state_type.has_backup_fork.then_some(substitute))
        }
        .boxed()
    }));
}

/// The records of a replica that has only a snapshot of the current state.
struct CurrentState {
    log: Arc<RaftHandle>,
    journal: u64,
    is_blocking: bool,
    stage: Stage,
}

enum Stage {
    /// The state is forked after the other journals are copied, so it is at least as recent.
    Waiting,
    Writing(Box<Stream>),
    Done,
}

/// A snapshot that is being written.
struct Stream {
    blocks: mpsc::Receiver<Vec<u8>>,
    written: BoxFuture<'static, Result<(), Failure>>,
    /// The bytes that do not fill a chunk yet.
    pending: BytesMut,
    /// Its digest covers the chunks so far.
    snapshot: SnapshotMeta,
    replica: PersistentState<Bytes>,
}

impl Stream {
    /// A storage that does not block may run in virtual time, where a thread would make runs
    /// irreproducible. The whole snapshot is then written at once.
    fn start(fork: BackupFork, is_blocking: bool) -> Self {
        let state = fork.state;
        let (sender, blocks) = mpsc::channel(if is_blocking {
            QUEUED_BLOCKS
        } else {
            Semaphore::MAX_PERMITS
        });

        let write = move || {
            let mut send = |block| {
                let sent = if is_blocking {
                    sender.blocking_send(block).ok()
                } else {
                    sender.try_send(block).ok()
                };
                sent.ok_or_else(|| CodecError::new("the backup was abandoned"))
            };
            let result = state.write(&mut SnapshotWriter::new(&mut send));
            result.map_err(Failure::from)
        };

        let written = if is_blocking {
            spawn_blocking(write).map(|joined| joined?).boxed()
        } else {
            let result = write();
            ready(result).boxed()
        };

        Self {
            blocks,
            written,
            pending: BytesMut::new(),
            snapshot: fork.snapshot,
            replica: fork.replica,
        }
    }

    /// Turns the first `length` pending bytes into the next chunks of the snapshot in `journal`.
    fn take_chunks(&mut self, journal: u64, length: usize) -> Result<Vec<WriteOp>, Failure> {
        let snapshot = self.snapshot.last_included.index;
        let digest = &mut self.snapshot.digest;

        let mut ops = Vec::new();
        for chunk in self.pending.split_to(length).chunks(CHUNK_SIZE) {
            let key = RecordKey {
                journal,
                keyspace: SNAPSHOTS_KEYSPACE,
                index: chunk_index(snapshot, digest.length),
            };
            if key.index == chunk_index(snapshot + 1, 0) {
                return Err(TOO_LARGE.into());
            }

            extend_digest(digest, chunk);
            ops.push(WriteOp::Put(key, chunk.to_vec()));
        }

        Ok(ops)
    }

    /// Returns the last chunk, and the records that make the snapshot that of the replica.
    async fn finish(mut self, journal: u64) -> Result<Vec<WriteOp>, Failure> {
        (&mut self.written).await?;
        let mut ops = self.take_chunks(journal, self.pending.len())?;

        self.replica.snapshot = Some(Arc::new(self.snapshot));
        for (index, record) in header_records(&self.replica) {
            let key = RecordKey {
                journal,
                keyspace: META_KEYSPACE,
                index,
            };
            ops.push(WriteOp::Put(key, record));
        }

        Ok(ops)
    }
}

impl Substitute for CurrentState {
    fn replaces(&self, key: RecordKey) -> bool {
        key.journal == self.journal && is_log_record(key)
    }

    fn next_page(&mut self) -> BoxFuture<'_, Result<Vec<WriteOp>, Failure>> {
        Box::pin(async move {
            let mut stream = match replace(&mut self.stage, Stage::Done) {
                Stage::Waiting => {
                    let fork = self.log.fork_for_backup().await?;
                    Box::new(Stream::start(fork, self.is_blocking))
                }
                Stage::Writing(stream) => stream,
                Stage::Done => return Ok(Vec::new()),
            };

            while stream.pending.len() < CHUNK_SIZE {
                match stream.blocks.recv().await {
                    Some(block) => stream.pending.extend_from_slice(&block),
                    None => return stream.finish(self.journal).await,
                }
            }

            let length = stream.pending.len() / CHUNK_SIZE * CHUNK_SIZE;
            let ops = stream.take_chunks(self.journal, length)?;
            self.stage = Stage::Writing(stream);
            Ok(ops)
        })
    }
}
