//! [`Replica`]: the task that appends to an external log and applies its entries.

use std::mem::take;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use greenroom::System;
use greenroom::codec::{self, CodecError};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::store::{LogStore, Page, Position, StoreError};
use crate::host::Retry;
use crate::replicated_log::any_state::{AnyRead, AnyState, AnyValue, StateType};
use crate::replicated_log::{LeaderLease, ProposeError, SnapshotReader, SnapshotWriter};

/// The most bytes of commands in one entry. etcd accepts requests of up to 1.5 MiB.
pub(super) const MAX_BATCH_SIZE: usize = 1 << 20;

/// How often an idle replica catches up, so that it needs no snapshot and notices lost entries.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The delay after a failed request to the store.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A snapshot is due once the entries after the previous one are larger than it and than this.
const SNAPSHOT_THRESHOLD_BYTES: usize = 1 << 20;

/// The size that is added for each entry, so that a snapshot replaces about 1,000 small ones.
const ENTRY_OVERHEAD_BYTES: usize = 1 << 10;

/// The version of [`Entry`] and [`Snapshot`].
const FORMAT_VERSION: u32 = 1;

pub(super) type Reply<T> = oneshot::Sender<Result<T, ProposeError>>;

/// A read of the state as it is. These have their own queue, so that they never wait for the store.
pub(super) type LocalRead = (AnyRead, Reply<()>);

pub(super) enum Request {
    Propose(Bytes, Reply<AnyValue>),
    Read(AnyRead, Reply<()>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    /// A random number that tells this entry from one that has replaced it after a data loss.
    pub(super) id: u64,
    pub(super) token_floor: u64,
    pub(super) commands: Vec<Bytes>,
}

/// The last entry that a state machine has applied.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Applied {
    pub(super) position: Position,
    pub(super) id: u64,
    /// The highest floor of all entries so far.
    pub(super) token_floor: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) applied: Applied,
    pub(super) state: Bytes,
}

/// The requests that share one round trip to the store.
struct Batch {
    commands: Vec<Bytes>,
    replies: Vec<Reply<AnyValue>>,
    reads: Vec<(AnyRead, Reply<()>)>,
    /// The index of the entry with the commands, once it is known.
    index: Option<u64>,
    may_be_appended: bool,
}

enum Error {
    Store(StoreError),
    Codec(CodecError),
}

pub(super) struct Replica {
    system: System,
    name: String,
    store: Arc<dyn LogStore>,
    lease: Arc<LeaderLease>,
    token_floor: u64,
    local_reads: mpsc::Receiver<LocalRead>,
    state_type: StateType,
    state: Box<dyn AnyState>,
    applied: Applied,
    snapshot_index: u64,
    /// The size of the last snapshot that this replica has read or written.
    snapshot_size: usize,
    bytes_since_snapshot: usize,
    upload: Option<JoinHandle<()>>,
    /// Whether the last request to the store failed.
    is_failing: bool,
    warnings: WarningLimiter,
}

impl Replica {
    pub(super) fn new(
        system: &System,
        name: &str,
        store: Arc<dyn LogStore>,
        lease: &Arc<LeaderLease>,
        token_floor: u64,
        local_reads: mpsc::Receiver<LocalRead>,
        state_type: StateType,
    ) -> Self {
        Self {
            system: system.clone(),
            name: name.to_owned(),
            store,
            lease: Arc::clone(lease),
            token_floor,
            local_reads,
            state_type,
            state: (state_type.create)(&std::env::temp_dir()),
            applied: Applied::default(),
            snapshot_index: 0,
            snapshot_size: 0,
            bytes_since_snapshot: 0,
            upload: None,
            is_failing: false,
            warnings: WarningLimiter::default(),
        }
    }

    /// Serves `queue` until it is closed or there is a fatal error. Notifies `applied` of progress.
    pub(super) async fn run(
        mut self,
        mut queue: mpsc::Receiver<Request>,
        halted: Arc<OnceLock<ProposeError>>,
        applied: Arc<Notify>,
    ) {
        let mut next = None;
        let mut retry = Retry::fixed(RETRY_DELAY, &self.system);
        loop {
            let mut batch = Batch::collect(&mut next, &mut queue);
            let previous_index = self.applied.position.index;
            let result = self.serve(&mut batch).await;
            if self.applied.position.index > previous_index {
                applied.notify_waiters();
            }

            match result {
                Ok(()) => {
                    if self.is_failing {
                        self.is_failing = false;
                        self.warnings.reset();
                        logging::info!(log = self.name, "the store of the log is available again");
                    }
                    self.snapshot_if_due();
                }
                Err(Error::Codec(error)) => {
                    let error = error.in_record(format_args!("log {:?}", self.name));
                    let error = halted.get_or_init(|| ProposeError::Halted(error));
                    self.system.fail(error.clone());
                    return;
                }
                Err(Error::Store(error @ StoreError::DataLost(_))) => {
                    self.system.fail(error);
                    return;
                }
                Err(Error::Store(error)) => {
                    self.warn(&error);
                    batch.fail();

                    // Each further batch could otherwise wait for a timeout of its own.
                    let queued = (0..queue.len()).filter_map(|_| queue.try_recv().ok());
                    for request in next.take().into_iter().chain(queued) {
                        request.fail();
                    }

                    self.serve_local_reads_during(retry.wait()).await;
                }
            }

            if next.is_none() {
                let request = timeout(POLL_INTERVAL, queue.recv());
                match self.serve_local_reads_during(request).await {
                    Ok(Some(request)) => next = Some(request),
                    Ok(None) => return,
                    // An empty batch makes an idle replica catch up.
                    Err(_) => {}
                }
            }
        }
    }

    /// Awaits `future`, and answers local reads in the meantime. Neither can starve the other.
    async fn serve_local_reads_during<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        let mut next = None;
        loop {
            let queue = &mut self.local_reads;
            let queued = (0..queue.len()).filter_map(|_| queue.try_recv().ok());
            for (read, reply) in next.into_iter().chain(queued) {
                read(&*self.state);
                let _ = reply.send(Ok(()));
            }

            next = match select(&mut future, pin!(self.local_reads.recv())).await {
                Either::Left((output, _)) => return output,
                Either::Right((read, _)) => read,
            };

            if next.is_none() {
                return future.await;
            }
        }
    }

    fn warn(&mut self, error: &StoreError) {
        self.is_failing = true;
        if self.warnings.admit().is_some() {
            logging::warn!(log = self.name, %error, "a request to the store of the log failed");
        }
    }

    /// Appends the commands of `batch`, catches up, and answers all of its requests.
    async fn serve(&mut self, batch: &mut Batch) -> Result<(), Error> {
        // Reads also depend on the floor after a restore, so it must not wait for a command.
        let raises_floor =
            self.applied.position.index > 0 && self.token_floor > self.applied.token_floor;
        let mut entry = None;
        if !batch.commands.is_empty() || raises_floor {
            entry = Some(encode(&Entry {
                id: self.system.random(),
                token_floor: self.token_floor,
                commands: take(&mut batch.commands),
            })?);
        }

        // After a failure, a read goes first: unlike that of an append, its failure is definite.
        let mut may_append = !self.is_failing;
        let mut target = None;
        let store = Arc::clone(&self.store);
        loop {
            let append = if may_append { entry.clone() } else { None };
            let is_append = append.is_some();

            let sync = store.sync(self.applied.position, append);
            let page = match self.serve_local_reads_during(sync).await {
                Ok(page) => page,
                Err(error) => {
                    if is_append && !matches!(error, StoreError::Unavailable(_)) {
                        batch.may_be_appended = true;
                    }
                    return Err(error.into());
                }
            };

            if let Some(index) = page.appended_index {
                entry = None;
                target = Some(index);
                batch.index = Some(index);
                batch.may_be_appended = true;
            }

            let last_index = page.last_index;
            let target = *target.get_or_insert(page.last_index);
            self.apply_page(page, batch).await?;
            may_append = self.applied.position.index >= last_index;

            if entry.is_none() && self.applied.position.index >= target {
                break;
            }
        }

        for (read, reply) in take(&mut batch.reads) {
            read(&*self.state);
            let _ = reply.send(Ok(()));
        }

        // Replies remain only if a snapshot has replaced their entry.
        batch.fail();
        Ok(())
    }

    async fn apply_page(&mut self, page: Page, batch: &mut Batch) -> Result<(), Error> {
        let known = self.applied.position.index;
        let last = page.last_index;
        if last < known.max(batch.index.unwrap_or(0)) {
            return Err(self.lost(&format!("ends at entry {last}, but had at least {known}")));
        }

        if page.snapshot_index != self.snapshot_index {
            self.snapshot_index = page.snapshot_index;
            self.bytes_since_snapshot = 0;
        }

        let first = known.max(1);
        if first <= page.trimmed_index {
            return self.load_snapshot().await;
        }

        if page.entries.len() as u64 != Page::LEN.min(last + 1 - first) {
            return Err(self.lost(&format!("lacks entries between {first} and {last}")));
        }

        for (index, (revision, record)) in (first..).zip(page.entries) {
            let in_entry = |error: CodecError| error.in_record(format_args!("entry {index}"));
            let entry: Entry = decode(&record).map_err(in_entry)?;
            if index == known {
                if entry.id != self.applied.id {
                    return Err(self.lost(&format!("has another entry at index {index}")));
                }
                continue;
            }

            let is_awaited = batch.index == Some(index);
            let replies = if is_awaited {
                take(&mut batch.replies)
            } else {
                Vec::new()
            };
            let mut replies = replies.into_iter();

            if entry.token_floor > self.applied.token_floor {
                self.applied.token_floor = entry.token_floor;
                self.state.raise_tokens(entry.token_floor);
            }

            for command in entry.commands {
                let response = self.state.apply(&command, is_awaited).map_err(in_entry)?;
                self.state
                    .check()
                    .map_err(|error| in_entry(CodecError::new(error.to_string())))?;

                if let Some((reply, response)) = replies.next().zip(response) {
                    let _ = reply.send(Ok(response));
                }
            }

            self.applied.position = Position { index, revision };
            self.applied.id = entry.id;

            if index > self.snapshot_index {
                self.bytes_since_snapshot += record.len() + ENTRY_OVERHEAD_BYTES;
            }
        }

        Ok(())
    }

    fn lost(&self, problem: &str) -> Error {
        StoreError::DataLost(format!("log {:?} {problem}", self.name)).into()
    }

    async fn load_snapshot(&mut self) -> Result<(), Error> {
        let store = Arc::clone(&self.store);
        let record = self.serve_local_reads_during(store.read_snapshot()).await?;
        let Snapshot { applied, state } = decode(&record)?;
        let index = applied.position.index;
        if index <= self.applied.position.index {
            return Err(self.lost(&format!("lacks the entries after its snapshot at {index}")));
        }

        let length = state.len() as u64;
        let directory = std::env::temp_dir();
        let mut source = &state[..];
        let mut reader = SnapshotReader::new(&mut source, length, &directory);
        self.state = (self.state_type.read)(&mut reader, index)?;
        self.applied = applied;
        self.snapshot_size = record.len();

        logging::info!(
            log = self.name,
            index,
            bytes = record.len(),
            "loaded a snapshot"
        );

        Ok(())
    }

    fn snapshot_if_due(&mut self) {
        let index = self.applied.position.index;
        // With a page between snapshots, a replica that can append does not need one.
        let has_enough_entries = index >= self.snapshot_index + Page::LEN;
        let threshold = self.snapshot_size.max(SNAPSHOT_THRESHOLD_BYTES);
        if !has_enough_entries || self.bytes_since_snapshot < threshold {
            return;
        }

        let is_uploading = || self.upload.as_ref().is_some_and(|task| !task.is_finished());
        if self.lease.leadership().is_none() || is_uploading() {
            return;
        }

        self.bytes_since_snapshot = 0;
        let log = self.name.clone();
        let snapshot = match self.encode_snapshot() {
            Ok(snapshot) => snapshot,
            Err(error) => {
                logging::error!(log, %error, "cannot take a snapshot; keeping the entries");
                return;
            }
        };

        let bytes = snapshot.len();
        self.snapshot_size = bytes;

        let store = Arc::clone(&self.store);
        self.upload = Some(tokio::spawn(async move {
            match store.write_snapshot(index, snapshot).await {
                Ok(()) => logging::info!(log, index, bytes, "stored a snapshot"),
                Err(error) => logging::warn!(log, %error, "failed to store a snapshot"),
            }
        }));
    }

    fn encode_snapshot(&self) -> Result<Bytes, CodecError> {
        let mut state = Vec::new();
        self.state.write(&mut SnapshotWriter::new(&mut |block| {
            state.extend(block);
            Ok(())
        }))?;

        encode(&Snapshot {
            applied: self.applied,
            state: state.into(),
        })
    }
}

impl Batch {
    /// Takes `next` and the queued requests. The first one that does not fit is left in `next`.
    fn collect(next: &mut Option<Request>, queue: &mut mpsc::Receiver<Request>) -> Self {
        let mut batch = Self {
            commands: Vec::new(),
            replies: Vec::new(),
            reads: Vec::new(),
            index: None,
            may_be_appended: false,
        };

        let mut size = 0;
        for _ in 0..queue.max_capacity() {
            match next.take().or_else(|| queue.try_recv().ok()) {
                Some(Request::Read(read, reply)) => batch.reads.push((read, reply)),
                Some(Request::Propose(command, reply))
                    if size + command.len() <= MAX_BATCH_SIZE =>
                {
                    size += command.len();
                    batch.commands.push(command);
                    batch.replies.push(reply);
                }
                request => {
                    *next = request;
                    break;
                }
            }
        }

        batch
    }

    /// Fails the requests that have not been answered.
    fn fail(&mut self) {
        let error = if self.may_be_appended {
            ProposeError::Unknown
        } else {
            ProposeError::NoLeader
        };
        for reply in take(&mut self.replies) {
            let _ = reply.send(Err(error.clone()));
        }

        for (_, reply) in take(&mut self.reads) {
            let _ = reply.send(Err(ProposeError::NoLeader));
        }
    }
}

impl Request {
    fn fail(self) {
        match self {
            Self::Propose(_, reply) => drop(reply.send(Err(ProposeError::NoLeader))),
            Self::Read(_, reply) => drop(reply.send(Err(ProposeError::NoLeader))),
        }
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl From<CodecError> for Error {
    fn from(error: CodecError) -> Self {
        Self::Codec(error)
    }
}

pub(super) fn encode(value: &impl Serialize) -> Result<Bytes, CodecError> {
    codec::encode_unverified(FORMAT_VERSION, value).map(Bytes::from)
}

pub(super) fn decode<T: Serialize + DeserializeOwned>(record: &[u8]) -> Result<T, CodecError> {
    codec::decode(record, FORMAT_VERSION, |stored| stored.unsupported())
}
