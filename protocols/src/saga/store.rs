//! [`SagaStore`]: the storage of sharded sagas, in a replicated log or in PostgreSQL.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, mem};

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::codec::CodecError;
use greenroom::{SpawnError, System};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::disk_map::DiskMap;
use crate::host::Retry;
use crate::journal::{Claim, RecordKey, SharedStorage, StorageError, WriteOp};
#[cfg(feature = "postgres")]
use crate::postgres::{Databases, Postgres, PostgresError};
use crate::replicated_log::{
    LogProxy, ProposeError, Query, ReplicatedLog, SnapshotReader, SnapshotWriter, StateMachine,
};

/// The most bytes of a write in one command, well below the default limit of 1 MiB. A larger write
/// takes several commands, so that no step result is too large to record.
const CHUNK_SIZE: usize = 256 << 10;

/// The memory for changes to the records, beyond which they are written to a file.
const BUFFER_SIZE: usize = 4 << 20;

/// How long a request to the log is retried. It outlasts several elections.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The storage of [`Sagas`](super::Sagas), which all nodes can access. Cheap to clone. One store
/// can hold the sagas of any number of definitions.
#[derive(Clone)]
pub struct SagaStore(pub(super) Arc<dyn SharedStorage>);

impl SagaStore {
    /// Returns a store in `log`. Every node that uses it needs a replica of the log.
    #[must_use]
    pub fn replicated(log: &ReplicatedLog<SagaStoreState>) -> Self {
        Self(Arc::new(LogProxy::local(log)))
    }

    /// Returns a store in the log of `proxy`, which needs no replica on this node. While the node
    /// has one, an actor in `system` serves the stores of other nodes.
    ///
    /// # Errors
    ///
    /// Returns [`SpawnError`] if the node has started this store already, or is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the actor may have started without serving other nodes.
    pub async fn start(
        system: &System,
        proxy: &LogProxy<SagaStoreState>,
    ) -> Result<Self, SpawnError> {
        proxy.serve::<Read>(system).await?;
        Ok(Self(Arc::new(proxy.clone())))
    }

    /// Opens a store in the tables of a [`PostgresStorage`](crate::journal::PostgresStorage). Uses
    /// up to four connections.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be reached or the tables cannot be created.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the tables may have been created.
    #[cfg(feature = "postgres")]
    pub async fn postgres(postgres: &Postgres) -> Result<Self, PostgresError> {
        let storage = crate::journal::SharedPostgresStorage::open(postgres).await?;
        Ok(Self(Arc::new(storage)))
    }

    /// Returns a store that keeps each saga in the database of the shard in which it runs. Uses up
    /// to four connections to each of `databases`, and opens them on first use.
    #[cfg(feature = "postgres")]
    #[must_use]
    pub fn partitioned(databases: &Databases) -> Self {
        let storage = crate::journal::SharedPostgresStorage::partitioned(databases);
        Self(Arc::new(storage))
    }
}

impl fmt::Debug for SagaStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SagaStore")
    }
}

/// The replicated state machine behind [`SagaStore::replicated`]. A replica keeps the sagas and the
/// records of their steps [on disk](crate::replicated_log#states-on-disk).
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SagaStoreState {
    last_token: u64,
    journals: BTreeMap<u64, JournalState>,
    /// The records of all journals, by [`record_key`].
    records: DiskMap,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct JournalState {
    /// The fencing token of the only writer.
    token: u64,
    /// The number of chunks that were accepted with `token`.
    sequence: u64,
    /// The chunks of a write whose last chunk has not arrived.
    chunks: Vec<Bytes>,
}

/// A command for [`SagaStoreState`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SagaStoreCommand(Command);

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Command {
    /// Issues a new fencing token for the journal with this ID.
    Claim(u64),
    /// Adds a chunk of an encoded list of [`Op`]s. The last chunk applies them all.
    Write {
        journal: u64,
        token: u64,
        sequence: u64,
        chunk: Bytes,
        is_last: bool,
    },
}

/// A [`WriteOp`] without its journal.
#[derive(Serialize, Deserialize)]
enum Op {
    Put((u8, u64), Bytes),
    DeleteRange(RangeInclusive<(u8, u64)>),
}

const fn position(key: &RecordKey) -> (u8, u64) {
    (key.keyspace, key.index)
}

/// Returns a key that sorts by journal, keyspace and index.
fn record_key(journal: u64, (keyspace, index): (u8, u64)) -> Vec<u8> {
    [
        &journal.to_be_bytes()[..],
        &[keyspace],
        &index.to_be_bytes(),
    ]
    .concat()
}

impl From<WriteOp> for Op {
    fn from(op: WriteOp) -> Self {
        match op {
            WriteOp::Put(key, record) => Self::Put(position(&key), record.into()),
            WriteOp::DeleteRange(keys) => {
                Self::DeleteRange(position(keys.start())..=position(keys.end()))
            }
        }
    }
}

impl SagaStoreState {
    /// Applies the encoded `ops` to `journal`. Returns `None` if they are malformed.
    fn write(&mut self, journal: u64, ops: &[u8]) -> Option<()> {
        let key = |position: &(u8, u64)| record_key(journal, *position);
        for op in postcard::from_bytes::<Vec<Op>>(ops).ok()? {
            match op {
                Op::Put(position, record) => self.records.insert(&key(&position), &record),
                Op::DeleteRange(range) => {
                    let (first, last) = (key(range.start()), key(range.end()));
                    self.records.remove_range(&first, Bound::Included(&last));
                }
            }
        }
        Some(())
    }

    /// Returns the records from `first` to `last`, up to the one that exceeds `max_bytes`.
    fn read(
        &self,
        (first, last): (RecordKey, RecordKey),
        max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
        let [start, end] = [first, last].map(|key| record_key(first.journal, position(&key)));
        let (mut page, mut size) = (Vec::new(), 0);
        let visit = |key: &[u8], record: &[u8]| {
            let index = u64::from_be_bytes(*key.last_chunk().expect("a key ends with its index"));
            page.push((RecordKey { index, ..first }, record.to_vec()));
            size += record.len();
            match size > max_bytes {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        self.records.scan(&start, Bound::Included(&end), visit);
        self.records.check().map(|()| page)
    }
}

impl StateMachine for SagaStoreState {
    type Command = SagaStoreCommand;
    /// The journal's fencing token, or `None` if the command was rejected.
    type Response = Option<u64>;

    fn create(scratch_directory: &Path) -> Self {
        Self {
            records: DiskMap::new(scratch_directory, BUFFER_SIZE),
            ..Self::default()
        }
    }

    fn check(&self) -> io::Result<()> {
        self.records.check().map_err(io::Error::other)
    }

    fn fork(&self) -> Option<Self> {
        Some(Self {
            last_token: self.last_token,
            journals: self.journals.clone(),
            records: self.records.fork(),
        })
    }

    fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        let writers = (self.last_token, self.journals.clone());
        writer.write(Self::STATE_VERSION, &writers)?;
        DiskMap::write_snapshot(&[&self.records], writer)
    }

    fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        let (last_token, journals) = reader.read(Self::STATE_VERSION, |it| it.unsupported())?;
        let mut records = DiskMap::new(reader.scratch_directory(), BUFFER_SIZE);
        DiskMap::read_snapshot(&mut [&mut records], reader)?;
        Ok(Self {
            last_token,
            journals,
            records,
        })
    }

    fn raise_tokens(&mut self, floor: u64) {
        self.last_token = self.last_token.max(floor);
    }

    fn apply(&mut self, command: SagaStoreCommand) -> Option<u64> {
        match command.0 {
            Command::Claim(journal) => {
                self.last_token += 1;
                let journal = self.journals.entry(journal).or_default();
                (journal.token, journal.sequence) = (self.last_token, 0);
                journal.chunks.clear();
                Some(journal.token)
            }
            Command::Write {
                journal: id,
                token,
                sequence,
                chunk,
                is_last,
            } => {
                let journal = self.journals.get_mut(&id)?;
                if token != journal.token {
                    return None;
                }
                // A lower number belongs to a retry whose first attempt was applied.
                if sequence > journal.sequence {
                    journal.sequence = sequence;
                    journal.chunks.push(chunk);
                    if is_last {
                        let ops = mem::take(&mut journal.chunks).concat();
                        self.write(id, &ops)?;
                    }
                }
                Some(token)
            }
        }
    }
}

/// Repeats the idempotent `request` while the log has no leader or is overloaded.
async fn retry<T, F>(request: impl Fn() -> F) -> Result<T, StorageError>
where
    F: Future<Output = Result<T, ProposeError>>,
{
    let retry = Retry::fixed(RETRY_DELAY).limit(RETRY_TIMEOUT);
    let result = retry.run(request, ProposeError::is_transient).await;
    result.map_err(StorageError::from_error)
}

async fn propose(log: &LogProxy<SagaStoreState>, command: Command) -> Result<u64, StorageError> {
    let command = SagaStoreCommand(command);
    let token = retry(|| log.propose(&command)).await?;
    token.ok_or_else(|| StorageError::new("this writer is fenced: the journal was taken over"))
}

/// The first and the last key of each range, and the size in bytes at which a range is cut off.
#[derive(Serialize, Deserialize)]
struct Read(Vec<(RecordKey, RecordKey)>, usize);

impl Query for Read {
    type State = SagaStoreState;
    type Answer = Vec<(RecordKey, ByteBuf)>;

    async fn run(
        self: Arc<Self>,
        replica: &ReplicatedLog<SagaStoreState>,
    ) -> Result<Result<Self::Answer, StorageError>, ProposeError> {
        let query = move |state: &SagaStoreState| {
            let mut records = Vec::new();
            for keys in &self.0 {
                let page = state.read(*keys, self.1)?.into_iter();
                records.extend(page.map(|(key, record)| (key, ByteBuf::from(record))));
            }
            Ok(records)
        };
        replica.read(query).await
    }
}

async fn read(
    log: &LogProxy<SagaStoreState>,
    read: Read,
) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
    let read = Arc::new(read);
    let records = retry(|| log.read(&read)).await??.into_iter();
    Ok(records.map(|(key, it)| (key, it.into_vec())).collect())
}

impl SharedStorage for LogProxy<SagaStoreState> {
    fn claim(&self, journal: u64) -> BoxFuture<'_, Result<Claim, StorageError>> {
        Box::pin(async move {
            Ok(Claim {
                journal,
                token: propose(self, Command::Claim(journal)).await?,
                sequence: 0,
            })
        })
    }

    fn write(
        &self,
        mut claim: Claim,
        ops: Vec<WriteOp>,
    ) -> BoxFuture<'_, Result<Claim, StorageError>> {
        Box::pin(async move {
            let ops: Vec<_> = ops.into_iter().map(Op::from).collect();
            let mut rest =
                Bytes::from(postcard::to_allocvec(&ops).map_err(StorageError::from_error)?);
            while !rest.is_empty() {
                claim.sequence += 1;
                let chunk = rest.split_to(rest.len().min(CHUNK_SIZE));
                let write = Command::Write {
                    journal: claim.journal,
                    token: claim.token,
                    sequence: claim.sequence,
                    chunk,
                    is_last: rest.is_empty(),
                };
                propose(self, write).await?;
            }
            Ok(claim)
        })
    }

    fn read(
        &self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> BoxFuture<'_, Result<Vec<(RecordKey, Vec<u8>)>, StorageError>> {
        Box::pin(read(self, Read(vec![keys.into_inner()], max_bytes)))
    }

    fn read_each(
        &self,
        keys: Vec<RecordKey>,
    ) -> BoxFuture<'_, Result<Vec<(RecordKey, Vec<u8>)>, StorageError>> {
        let ranges = keys.into_iter().map(|key| (key, key));
        Box::pin(read(self, Read(ranges.collect(), 0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(state: &mut SagaStoreState) -> u64 {
        let token = state.apply(SagaStoreCommand(Command::Claim(7)));
        token.expect("a claim always succeeds")
    }

    fn put(token: u64, sequence: u64, record: &'static str) -> SagaStoreCommand {
        let ops = vec![Op::Put((0, 0), record.into())];
        SagaStoreCommand(Command::Write {
            journal: 7,
            token,
            sequence,
            chunk: postcard::to_allocvec(&ops).expect("it encodes").into(),
            is_last: true,
        })
    }

    #[test]
    fn delayed_writes_change_nothing() {
        let mut state = SagaStoreState::default();
        let (former, token) = (claim(&mut state), claim(&mut state));
        for command in [put(token, 1, "a"), put(token, 2, "b"), put(token, 1, "a")] {
            assert_eq!(state.apply(command), Some(token));
        }
        assert_eq!(state.apply(put(former, 3, "c")), None);
        let key = RecordKey {
            journal: 7,
            keyspace: 0,
            index: 0,
        };
        assert_eq!(state.read((key, key), 0), Ok(vec![(key, b"b".to_vec())]));
    }
}
