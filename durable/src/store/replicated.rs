//! [`ReplicatedEntityStore`]: an entity store in a replicated log.

use std::io;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use greenroom::{SpawnError, System};
use greenroom_protocols::internal::{MAX_RESIDENT_BYTES, Query, SnapshotFile};
use greenroom_protocols::journal::StorageError;
use greenroom_protocols::replicated_log::{
    LogProxy, ProposeError, ReplicatedLog, ReplicatedLogExt, StateMachine,
};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::replicated_state::{Command, EntityStoreState, MEMORY_SIZE, PreparedRead, Response};
use super::space_alarm::{ALARM_DURATION, AlarmChange, KnownAlarm};
use super::{EntityStore, Owner, Page, Rejection, Scan, ShardWrite, StoreFuture};

/// The size limit of a command of the log, less the headers of a thousand shards.
const MAX_WRITE_SIZE: usize = 1_000_000;

/// An [`EntityStore`] in a replicated log. It survives the loss of a minority of the voters.
#[derive(Debug, Clone)]
pub struct ReplicatedEntityStore(Arc<Store>);

#[derive(Debug)]
struct Store {
    log: LogProxy<EntityStoreState>,
    alarm: KnownAlarm,
}

impl ReplicatedEntityStore {
    /// Creates a store that keeps all entity types in `log`.
    #[must_use]
    pub fn new(log: &ReplicatedLog<EntityStoreState>) -> Self {
        Self::with_proxy(LogProxy::local(log))
    }

    fn with_proxy(log: LogProxy<EntityStoreState>) -> Self {
        let alarm = KnownAlarm::default();
        Self(Arc::new(Store { log, alarm }))
    }

    /// Creates a store that keeps all entity types in the log of `proxy`, which needs no replica on
    /// this node. While the node has one, an actor in `system` serves the stores of other nodes.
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
        proxy: &LogProxy<EntityStoreState>,
    ) -> Result<Self, SpawnError> {
        Self::start_boxed(system, proxy).await
    }

    fn start_boxed<'a>(
        system: &'a System,
        proxy: &'a LogProxy<EntityStoreState>,
    ) -> BoxFuture<'a, Result<Self, SpawnError>> {
        Box::pin(async move {
            proxy.serve::<Read>(system).await?;
            Ok(Self::with_proxy(proxy.clone()))
        })
    }

    /// Reports that the disk of this node's replica is nearly full. The stores of all nodes then
    /// return `reason` as their [`space_alarm`](EntityStore::space_alarm), and the replicas free
    /// the space of deleted records. Does nothing if the node has no replica.
    ///
    /// Call it once per second while the disk is that full, as a `Cluster` does. The alarm ends 3
    /// to 6 s after the last call.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError`] if the log is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the alarm may or may not be raised.
    pub async fn raise_space_alarm(&self, reason: &str) -> Result<(), StorageError> {
        self.raise_space_alarm_boxed(reason).await
    }

    /// Returns the size of the tables of this node's replica in bytes, if it has one that runs.
    #[doc(hidden)]
    pub fn size_of_tables(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async {
            let files = self.0.log.replica()?.read_local(StateMachine::files).await;
            Some(files.ok()?.iter().map(SnapshotFile::length).sum())
        })
    }

    fn raise_space_alarm_boxed<'a>(
        &'a self,
        reason: &'a str,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let Some(replica) = self.0.log.replica() else {
                return Ok(());
            };

            let raise = Command::Alarm(AlarmChange::Raise(reason));
            self.propose(&raise).await?;

            // A snapshot before this replica has applied the command would copy the full buffers.
            if let Some(raft) = replica.raft_handle()
                && replica.read(|_| ()).await.is_ok()
            {
                raft.request_snapshot();
            }
            Ok(())
        })
    }

    fn propose(&self, command: &Command<'_>) -> StoreFuture<'_, (u32, Result<u64, Rejection>)> {
        let command = command.encode();
        Box::pin(async move {
            let response = self.0.log.propose(&command).await;
            let Response { results, alarm } = response.map_err(StorageError::from_error)?;

            let must_watch = self.0.alarm.observe(alarm);
            if must_watch {
                tokio::spawn(clear_expired_alarm(Arc::downgrade(&self.0)));
            }
            Ok(results)
        })
    }
}

/// Runs until the alarm is cleared, or the store is dropped.
async fn clear_expired_alarm(store: Weak<Store>) {
    while let Some(version) = store
        .upgrade()
        .and_then(|store| store.alarm.watched_version())
    {
        sleep(ALARM_DURATION).await;

        let clear = Command::Alarm(AlarmChange::Clear(version)).encode();
        if let Some(store) = store.upgrade()
            && let Ok(response) = store.log.propose(&clear).await
        {
            store.alarm.observe(response.alarm);
        }
    }
}

impl EntityStore for ReplicatedEntityStore {
    fn max_write_size(&self) -> usize {
        MAX_WRITE_SIZE
    }

    fn buffer_size(&self) -> usize {
        MEMORY_SIZE + MAX_RESIDENT_BYTES
    }

    fn can_pipeline(&self) -> bool {
        true
    }

    fn space_alarm(&self) -> Option<String> {
        self.0.alarm.reason()
    }

    fn claim<'a>(
        &'a self,
        entity_type: &'a str,
        shard_count: u32,
        claims: &'a [(u32, Owner)],
    ) -> StoreFuture<'a, Result<u64, Rejection>> {
        let claimed = self.propose(&Command::Claim(entity_type, shard_count, claims.to_vec()));

        Box::pin(async {
            let results = claimed.await?;
            Ok(results.into_iter().map(|(_, result)| result).collect())
        })
    }

    fn write<'a>(
        &'a self,
        writes: &'a [Arc<ShardWrite>],
    ) -> StoreFuture<'a, Result<(), Rejection>> {
        let rejections = self.propose(&Command::write(writes));

        Box::pin(async {
            let mut results = vec![Ok(()); writes.len()];
            for (position, rejection) in rejections.await? {
                results[position as usize] = rejection.map(drop);
            }
            Ok(results)
        })
    }

    fn read<'a>(&'a self, entity_type: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page> {
        let read = Arc::new(Read {
            entity_type: entity_type.to_owned(),
            scans: scans.to_vec(),
        });

        Box::pin(async move {
            let pages = self.0.log.read(&read).await;
            let pages = pages.map_err(StorageError::from_error)??;
            Ok(pages.into_iter().map(from_encodable).collect())
        })
    }
}

/// An entity type and the scans of it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Read {
    entity_type: String,
    scans: Vec<Scan>,
}

/// A [`Page`] whose keys and values are encoded in one piece, instead of byte by byte.
type EncodablePage = (u64, Vec<(ByteBuf, ByteBuf)>, bool);

fn to_encodable(page: Page) -> EncodablePage {
    let records = convert(page.records, ByteBuf::from);
    (page.sequence, records, page.has_more)
}

fn from_encodable((sequence, records, has_more): EncodablePage) -> Page {
    Page {
        sequence,
        records: convert(records, ByteBuf::into_vec),
        has_more,
    }
}

fn convert<T, U>(records: Vec<(T, T)>, to: impl Fn(T) -> U) -> Vec<(U, U)> {
    let records = records.into_iter();
    records.map(|(key, value)| (to(key), to(value))).collect()
}

impl Read {
    async fn prepare(
        self: &Arc<Self>,
        replica: &ReplicatedLog<EntityStoreState>,
    ) -> Result<io::Result<PreparedRead>, ProposeError> {
        let read = Arc::clone(self);
        let query =
            move |state: &EntityStoreState| state.prepare_read(&read.entity_type, &read.scans);

        // The owner of a shard is its only writer, so it needs no quorum to read its own data.
        let may_read_locally = self.scans.iter().all(|scan| scan.sequence.is_some());
        if may_read_locally
            && let Ok(Ok(prepared)) = replica.read_local(query.clone()).await
            && prepared.is_recent(&self.scans)
        {
            return Ok(Ok(prepared));
        }

        replica.read(query).await
    }
}

impl Query for Read {
    type State = EntityStoreState;
    type Answer = Vec<EncodablePage>;

    async fn run(
        self: Arc<Self>,
        replica: &ReplicatedLog<EntityStoreState>,
    ) -> Result<Result<Self::Answer, StorageError>, ProposeError> {
        let pages = loop {
            let prepared = self.prepare(replica).await?;
            let reads_files = prepared.as_ref().is_ok_and(PreparedRead::reads_files);

            let read = Arc::clone(&self);
            let finish = move || prepared?.finish(&read.scans);
            let pages = if reads_files {
                let joined = spawn_blocking(finish).await;
                joined.unwrap_or_else(|error| Err(error.into()))
            } else {
                finish()
            };

            // There are no pages if the files have changed since the read was prepared.
            if let Some(pages) = pages.transpose() {
                break pages;
            }
        };

        let pages = pages.map_err(StorageError::from_error);
        Ok(pages.map(|pages| pages.into_iter().map(to_encodable).collect()))
    }
}
