//! Adapter for openraft: three nodes that call each other directly, with a minimal log store and
//! state machine.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::{self, Cursor};
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ::openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError};
use ::openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use ::openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use ::openraft::storage::{LogFlushed, LogState, RaftLogStorage, RaftStateMachine, Snapshot};
use ::openraft::{
    Config, Entry, EntryPayload, LogId, OptionalSend, Raft, RaftLogReader, RaftSnapshotBuilder,
    SnapshotMeta, SnapshotPolicy, StorageError, StorageIOError, StoredMembership, Vote,
};

use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::{Load, Scenario};
use crate::systems::{Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio};

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "openraft",
    kind: SystemKind::ReplicatedLog,
    capacity: || Capacity::None,
    setup: "`client_write(())`, up to 4,096 entries per message, no snapshots",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::Raft1, |load| Box::pin(commit(load, 1))),
        (Scenario::Raft64, |load| Box::pin(commit(load, 64))),
        (Scenario::Raft1024, |load| Box::pin(commit(load, 1_024))),
    ],
    single_task_only: &[],
    policies: &[],
};

::openraft::declare_raft_types!(TypeConfig: D = (), R = u64, Node = ());

type StorageResult<T> = Result<T, StorageError<u64>>;

async fn commit(load: Load, clients: u64) -> RoundResult {
    let config = Config {
        max_payload_entries: 4_096,
        snapshot_policy: SnapshotPolicy::Never,
        ..Config::default()
    };

    let config = Arc::new(config.validate()?);
    let network = Network::default();
    let ids = [0, 1, 2];
    for id in ids {
        let log = MemoryLog::default();
        let state_machine = CounterStateMachine::default();
        let node = Raft::new(id, Arc::clone(&config), network.clone(), log, state_machine).await?;
        lock(&network.0).insert(id, node);
    }

    let leader = lock(&network.0)[&0].clone();
    leader
        .initialize(BTreeMap::from(ids.map(|id| (id, ()))))
        .await?;

    let election_timeout = Some(Duration::from_secs(10));
    leader
        .wait(election_timeout)
        .current_leader(0, "node 0 becomes the leader")
        .await?;

    harness::commit(load, clients, leader, propose_all).await
}

async fn propose_all(log: Raft<TypeConfig>, commands: u64) -> Result<u64, BoxError> {
    let mut applied = 0;
    for _ in 0..commands {
        applied = log.client_write(()).await?.data;
    }
    Ok(applied)
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An in-memory log store.
#[derive(Clone, Default)]
struct MemoryLog(Arc<Mutex<MemoryLogState>>);

#[derive(Default)]
struct MemoryLogState {
    vote: Option<Vote<u64>>,
    /// All entries, starting at index 0.
    entries: Vec<Entry<TypeConfig>>,
}

impl RaftLogReader<TypeConfig> for MemoryLog {
    async fn try_get_log_entries<R>(&mut self, range: R) -> StorageResult<Vec<Entry<TypeConfig>>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let entries = &lock(&self.0).entries;
        let offset = |index: u64| {
            usize::try_from(index)
                .unwrap_or(usize::MAX)
                .min(entries.len())
        };

        let first = match range.start_bound() {
            Bound::Included(first) => offset(*first),
            Bound::Excluded(before) => offset(before + 1),
            Bound::Unbounded => 0,
        };

        let end = match range.end_bound() {
            Bound::Included(last) => offset(last + 1),
            Bound::Excluded(end) => offset(*end),
            Bound::Unbounded => entries.len(),
        };
        Ok(entries[first..end].to_vec())
    }
}

impl RaftLogStorage<TypeConfig> for MemoryLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> StorageResult<LogState<TypeConfig>> {
        Ok(LogState {
            last_purged_log_id: None,
            last_log_id: lock(&self.0).entries.last().map(|last| last.log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> StorageResult<()> {
        lock(&self.0).vote = Some(*vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> StorageResult<Option<Vote<u64>>> {
        Ok(lock(&self.0).vote)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> StorageResult<()>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        lock(&self.0).entries.extend(entries);
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId<u64>) -> StorageResult<()> {
        let from = usize::try_from(from.index).unwrap_or(usize::MAX);
        lock(&self.0).entries.truncate(from);
        Ok(())
    }

    async fn purge(&mut self, _: LogId<u64>) -> StorageResult<()> {
        Err(no_snapshots())
    }
}

/// A state machine that counts applied commands.
#[derive(Default)]
struct CounterStateMachine {
    applied: u64,
    last_applied: Option<LogId<u64>>,
    membership: StoredMembership<u64, ()>,
}

impl RaftStateMachine<TypeConfig> for CounterStateMachine {
    type SnapshotBuilder = NoSnapshots;

    async fn applied_state(
        &mut self,
    ) -> StorageResult<(Option<LogId<u64>>, StoredMembership<u64, ()>)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> StorageResult<Vec<u64>>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let responses = entries.into_iter().map(|entry| {
            self.last_applied = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(()) => self.applied += 1,
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(self.last_applied, membership);
                }
            }

            self.applied
        });

        Ok(responses.collect())
    }

    async fn get_snapshot_builder(&mut self) -> NoSnapshots {
        NoSnapshots
    }

    async fn begin_receiving_snapshot(&mut self) -> StorageResult<Box<Cursor<Vec<u8>>>> {
        Err(no_snapshots())
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta<u64, ()>,
        _: Box<Cursor<Vec<u8>>>,
    ) -> StorageResult<()> {
        Err(no_snapshots())
    }

    async fn get_current_snapshot(&mut self) -> StorageResult<Option<Snapshot<TypeConfig>>> {
        Ok(None)
    }
}

/// A snapshot builder that always fails. Snapshots are disabled in this benchmark.
struct NoSnapshots;

impl RaftSnapshotBuilder<TypeConfig> for NoSnapshots {
    async fn build_snapshot(&mut self) -> StorageResult<Snapshot<TypeConfig>> {
        Err(no_snapshots())
    }
}

fn no_snapshots() -> StorageError<u64> {
    StorageIOError::write_snapshot(None, &io::Error::other("snapshots are disabled")).into()
}

/// An in-process network: all nodes by id.
#[derive(Clone, Default)]
struct Network(Arc<Mutex<BTreeMap<u64, Raft<TypeConfig>>>>);

/// A connection to one node: its id and its handle.
struct Connection(u64, Raft<TypeConfig>);

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, to: u64, (): &()) -> Connection {
        Connection(to, lock(&self.0)[&to].clone())
    }
}

type RpcResult<T, E = RaftError<u64>> = Result<T, RPCError<u64, (), E>>;

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<u64>> {
        let response = self.1.append_entries(request).await;
        response.map_err(|error| RemoteError::new(self.0, error).into())
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        let response = self.1.install_snapshot(request).await;
        response.map_err(|error| RemoteError::new(self.0, error).into())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<u64>> {
        let response = self.1.vote(request).await;
        response.map_err(|error| RemoteError::new(self.0, error).into())
    }
}
