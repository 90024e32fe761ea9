//! [`Stores`]: the two journal stores of a node, and the check that they belong to it.
//!
//! A store that a configuration does not use refuses writes. If it were in memory, a component that
//! chose the wrong store would work until its first restart.

use std::error::Error;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::{Failure, SpawnError, System};
use greenroom_protocols::host::Retry;
use greenroom_protocols::journal::{
    FileStorage, JournalError, JournalExt, JournalStore, RecordKey, Storage, StorageError,
    WriteBatch, WriteOp, private_files,
};
use greenroom_protocols::replicated_log::NodeName;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::task::spawn_blocking;

use super::system_name::{self, Place};
use crate::bootstrap::BOOTSTRAP_JOURNAL;
use crate::config::Config;
use crate::error::ClusterError;

const DATA_DIR: &str = "node.data_dir";

pub(crate) const REPLICATED_DIR: &str = "replicated";
pub(crate) const LOCAL_DIR: &str = "local";

/// The journal whose owner is the `cluster.id` of the replicas.
pub(super) const CLUSTER_ID: &str = "greenroom/cluster-id";

/// The journals whose owners are the node and the cluster to which a store belongs.
pub(super) const NODE_NAME: &str = "greenroom/node-name";
pub(super) const CLUSTER_NAME: &str = "greenroom/cluster-name";

/// The journal whose owner is the [`shard_count_owner`].
pub(super) const SHARD_COUNT: &str = "greenroom/shard-count";

/// What follows the number in the owner of [`SHARD_COUNT`], since format 3. An earlier release
/// compares that owner before it writes, and ends its error with "set it back to" and the owner.
const FORMAT_FENCE: &str = " and use a release of Greenroom that reads format 3";

/// The keyspace in which a journal records its owner.
const OWNER_KEYSPACE: u8 = u8::MAX;

/// The records in [`OWNER_KEYSPACE`] that hold the journal's name and its owner.
const NAME_INDEX: u64 = 0;
const OWNER_INDEX: u64 = 1;

/// The record of the [`system_name`]. It is in the journal [`CLUSTER_NAME`], so that every release
/// backs it up and omits it from an export, as it does with that name.
const SYSTEM_KEYSPACE: u8 = 0;
const SYSTEM_INDEX: u64 = 0;

/// How long to wait for a previous process, which may still be exiting, to release a file.
const FILE_LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The part of a node's data that a backup contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    /// All replicated logs, which hold the state of the cluster. Only voters have them all.
    Replicated,
    /// The [node-local journals](crate::Cluster::journal), which only this node has.
    Local,
}

/// The journals of a node. They are stored separately, so that an operator can empty the replicas
/// without losing the data that only this node has.
#[derive(Debug)]
pub(crate) struct Stores {
    pub(crate) replicated: JournalStore,
    pub(crate) local: JournalStore,
}

/// A function that opens the stores on storage that is already open.
pub(crate) type OpenStores =
    Box<dyn FnOnce(System) -> BoxFuture<'static, Result<Stores, SpawnError>> + Send>;

pub(crate) fn custom(replicated: impl Storage, local: impl Storage) -> OpenStores {
    Box::new(move |system| {
        async move {
            Ok(Stores {
                replicated: JournalStore::open(&system, "replicated-journals", replicated).await?,
                local: JournalStore::open(&system, "local-journals", local).await?,
            })
        }
        .boxed()
    })
}

/// Creates `directory` unless it exists. On Unix, only its owner can access a new one.
pub(crate) fn create_data_dir(directory: &Path) -> io::Result<()> {
    private_files::create_directory(directory)
}

/// Opens or creates the files in the data directory.
pub(crate) async fn files(config: &Config) -> Result<OpenStores, ClusterError> {
    let directory = &config.data_dir;
    create_data_dir(directory).map_err(|error| {
        let directory = directory.display();
        let reason = format!("cannot create {directory}: {error}; choose a writable directory");
        ClusterError::config(DATA_DIR, reason)
    })?;

    let replicated = open_storage(&directory.join(REPLICATED_DIR), Store::Replicated).await?;
    if config.uses_postgres() {
        return Ok(custom(replicated, NoStorage::with_database()));
    }

    let local = open_storage(&directory.join(LOCAL_DIR), Store::Local).await?;
    Ok(custom(replicated, local))
}

/// Returns the stores of a node on etcd, which opens no files.
#[cfg(feature = "etcd")]
pub(super) fn diskless(config: &Config, no_database: ClusterError) -> OpenStores {
    let reason = "a node on etcd stores no replicas, so this write would not be durable";
    let replicated = NoStorage(ClusterError::config("etcd.endpoints", reason));
    let local = if config.uses_postgres() {
        NoStorage::with_database()
    } else {
        NoStorage(no_database)
    };
    custom(replicated, local)
}

/// Returns the stores of a node on PostgreSQL alone, which opens no files.
#[cfg(feature = "postgres")]
pub(super) fn in_database() -> OpenStores {
    custom(NoStorage::with_database(), NoStorage::with_database())
}

/// Returns stores that open no files. A write fails with `error`.
pub(crate) fn refusing(error: ClusterError) -> OpenStores {
    custom(NoStorage(error.clone()), NoStorage(error))
}

/// A storage that is empty and refuses writes, which would not be durable.
struct NoStorage(ClusterError);

impl NoStorage {
    /// Returns the local store of a node whose journals are in PostgreSQL.
    fn with_database() -> Self {
        let reason = "the node's journals are in the database; open them with `Cluster::journal`";
        Self(ClusterError::config("postgres.url", reason))
    }
}

impl Storage for NoStorage {
    const BLOCKING: bool = false;

    fn write(&mut self, _: Vec<WriteOp>) -> Result<(), StorageError> {
        Err(StorageError::from_error(self.0.clone()))
    }

    fn read(
        &mut self,
        _: RangeInclusive<RecordKey>,
        _: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
        Ok(Vec::new())
    }
}

async fn open_storage(path: &Path, store: Store) -> Result<FileStorage, ClusterError> {
    let mut retry = Retry::polling(FILE_LOCK_TIMEOUT / 20).limit(FILE_LOCK_TIMEOUT);
    let directory = path.display();
    let mut warnings = WarningLimiter::default();

    let reason = loop {
        let owned = path.to_owned();
        // Opening blocks while the integrity check reads all segments.
        let result = spawn_blocking(move || FileStorage::open(owned)).await;
        match result.unwrap_or_else(|error| Err(StorageError::from_error(error))) {
            Ok(storage) => {
                // An earlier release created the directory with the default mode. If the volume
                // refuses the change, the files in it are still private.
                drop(private_files::restrict(path));
                return Ok(storage);
            }
            Err(error) if io_kind(&error) == Some(io::ErrorKind::InvalidData) => {
                return Err(corruption(path, store, &error));
            }
            Err(error) if !is_locked(&error) => {
                break format!("{error}; check the permissions and the free space");
            }
            Err(_) if retry.is_expired() => {
                break format!(
                    "{directory} is in use by another node; give each node its own directory"
                );
            }
            Err(_) if warnings.admit().is_none() => retry.wait().await,
            Err(_) => {
                logging::warn!(%directory, "waiting for another process to close the journals");
            }
        }
    };

    Err(ClusterError::config(DATA_DIR, reason))
}

/// Returns the error for the damaged storage in `directory`, with the remedy for its kind of data.
fn corruption(directory: &Path, store: Store, error: &StorageError) -> ClusterError {
    let path = directory.display();
    let remedy = match store {
        Store::Local => {
            format!("no other node has this data, so move {path} aside and restore its backup")
        }
        Store::Replicated => format!(
            "if the other voters are a majority, move {path} aside and restart the node, which \
             then copies the logs from them; otherwise keep it, and restore a backup"
        ),
    };

    ClusterError::Corrupt {
        directory: directory.to_owned(),
        reason: format!(
            "{error}; do not edit or delete single files; {remedy}; see the runbook \
             \"Node failures\""
        ),
    }
}

pub(crate) fn is_locked(error: &StorageError) -> bool {
    io_kind(error) == Some(io::ErrorKind::ResourceBusy)
}

fn io_kind(error: &StorageError) -> Option<io::ErrorKind> {
    Some(error.source()?.downcast_ref::<io::Error>()?.kind())
}

impl Stores {
    pub(super) async fn open(system: &System, open: OpenStores) -> Result<Self, ClusterError> {
        open(system.clone())
            .await
            .map_err(|error| ClusterError::start("the journals", error))
    }

    /// Records the settings that must never change, or checks them against the recorded ones.
    pub(crate) async fn claim(&self, node: &str, config: &Config) -> Result<(), ClusterError> {
        self.check_system(config).await?;
        let cluster = config.cluster_name.as_str();

        // A store with an owner goes first, so that a refused node does not claim the other one.
        let local_owner = self.local.journal(NODE_NAME).read(OWNER_KEYSPACE, ..).await;
        let stores = if config.uses_postgres() {
            vec![&self.replicated]
        } else if local_owner.is_ok_and(|records| records.is_empty()) {
            vec![&self.replicated, &self.local]
        } else {
            vec![&self.local, &self.replicated]
        };

        for store in stores {
            let other_node = claim(store, NODE_NAME, node).await?;
            // A refused node must not record its cluster, if a crash has left that unrecorded.
            let other_cluster = match other_node {
                Some(_) => recorded_owner(store, CLUSTER_NAME).await,
                None => claim(store, CLUSTER_NAME, cluster).await?,
            };

            if other_node.is_some() || other_cluster.is_some() {
                let reason = format!(
                    "the data belongs to node {} of cluster {:?}, not to node {node} of cluster \
                     {cluster:?}; correct `node.name` and `cluster.name`, or use another \
                     directory; to grow a cluster, list the node with the data in \
                     `cluster.voters` under its old name, and start the new ones empty",
                    other_node.as_deref().unwrap_or(node),
                    other_cluster.as_deref().unwrap_or(cluster),
                );
                return Err(ClusterError::config(DATA_DIR, reason));
            }
        }

        let id = config.cluster_id.to_string();
        if let Some(recorded) = claim(&self.replicated, CLUSTER_ID, &id).await? {
            let reason = format!(
                "is {id}, but the data is from the cluster with ID {recorded}; if that is the \
                 latest recovery, correct this key, or else move {REPLICATED_DIR}/ aside so that \
                 this node joins the recovered cluster"
            );
            return Err(ClusterError::config("cluster.id", reason));
        }

        self.claim_shard_count(config.sharding.values().shard_count)
            .await
    }

    /// Also fences the earlier releases, in one write that precedes all of the newest format.
    async fn claim_shard_count(&self, count: u32) -> Result<(), ClusterError> {
        let owner = shard_count_owner(count);
        let Some(recorded) = claim(&self.replicated, SHARD_COUNT, &owner).await? else {
            return Ok(());
        };

        if recorded == count.to_string() {
            logging::info!("upgrading the data directory; earlier releases can no longer use it");
            let replaced = replace_owner(&self.replicated, SHARD_COUNT, owner).await;
            return replaced.map_err(|error| ClusterError::start("the journals", error));
        }

        let recorded = recorded.strip_suffix(FORMAT_FENCE).unwrap_or(&recorded);
        let reason = format!(
            "cannot change after the first start; set it back to {recorded}, or move the data with \
             `greenroom export` and `greenroom import`"
        );
        Err(ClusterError::config("sharding.shard_count", reason))
    }

    /// Returns whether an earlier release has written the replicas, and can still use them.
    pub(super) async fn are_outdated(&self) -> bool {
        let owner = recorded_owner(&self.replicated, SHARD_COUNT).await;
        owner.is_some_and(|owner| owner.parse::<u32>().is_ok())
    }

    /// Refuses a node without a cluster name if either store belongs to another system.
    async fn check_system(&self, config: &Config) -> Result<(), ClusterError> {
        let Some(own) = config.required_system() else {
            return Ok(());
        };

        for store in [&self.replicated, &self.local] {
            let recorded = recorded_system(store).await?;
            system_name::compare(own, recorded.as_deref(), Place::DataDir(&config.data_dir))?;
        }
        Ok(())
    }

    /// Records the system of a node with the default cluster name, which [`claim`](Self::claim) has
    /// accepted. No other process can have opened the stores since.
    pub(super) async fn record_system(&self, config: &Config) -> Result<(), ClusterError> {
        let Some(own) = config.claiming_system() else {
            return Ok(());
        };

        let local = (!config.uses_postgres()).then_some(&self.local);
        for store in local.into_iter().chain([&self.replicated]) {
            if recorded_system(store).await?.is_some() {
                continue;
            }

            let mut batch = WriteBatch::default();
            batch.put(SYSTEM_KEYSPACE, SYSTEM_INDEX, own.into());
            let written = store.journal(CLUSTER_NAME).write(batch).await;
            written.map_err(|error| ClusterError::start("the journals", error))?;
        }
        Ok(())
    }
}

async fn recorded_system(store: &JournalStore) -> Result<Option<String>, ClusterError> {
    let journal = store.journal(CLUSTER_NAME);
    let records = journal.read(SYSTEM_KEYSPACE, SYSTEM_INDEX..=SYSTEM_INDEX);
    let mut records = records
        .await
        .map_err(|error| ClusterError::start("the journals", error))?;

    let record = records.pop();
    Ok(record.map(|(_, name)| String::from_utf8_lossy(&name).into_owned()))
}

/// Replaces the node name and the cluster ID that [`Stores::claim`] has recorded in `store`.
pub(crate) async fn reassign(
    store: &JournalStore,
    node: Option<&NodeName>,
    cluster_id: Option<u8>,
) -> Result<(), Failure> {
    let owner = store.journal(NODE_NAME).read(OWNER_KEYSPACE, ..).await?;
    if owner.is_empty() {
        return Err(Failure::message("the data is not that of a `Cluster` node"));
    }

    let owners = [
        node.map(|node| (NODE_NAME, node.to_string())),
        cluster_id.map(|id| (CLUSTER_ID, id.to_string())),
    ];

    for (journal, owner) in owners.into_iter().flatten() {
        replace_owner(store, journal, owner).await?;
    }

    // The voters that `cluster.expected_voters` has recorded are those of the old cluster.
    let mut batch = WriteBatch::default();
    batch.delete_range(0, ..);
    Ok(store.journal(BOOTSTRAP_JOURNAL).write(batch).await?)
}

pub(super) fn shard_count_owner(count: u32) -> String {
    format!("{count}{FORMAT_FENCE}")
}

async fn replace_owner(
    store: &JournalStore,
    journal: &str,
    owner: String,
) -> Result<(), JournalError> {
    let mut batch = WriteBatch::default();
    batch.put(OWNER_KEYSPACE, NAME_INDEX, journal.into());
    batch.put(OWNER_KEYSPACE, OWNER_INDEX, owner.into_bytes());
    store.journal(journal).write(batch).await
}

pub(super) async fn recorded_owner(store: &JournalStore, journal: &str) -> Option<String> {
    let range = OWNER_INDEX..=OWNER_INDEX;
    let records = store.journal(journal).read(OWNER_KEYSPACE, range).await;
    let (_, owner) = records.ok()?.pop()?;
    String::from_utf8(owner).ok()
}

/// Claims `journal` for `owner`. Returns the recorded owner if that is another one.
pub(crate) async fn claim(
    store: &JournalStore,
    journal: &str,
    owner: &str,
) -> Result<Option<String>, ClusterError> {
    match store.journal(journal).claim(owner).await {
        Ok(_) => Ok(None),
        Err(JournalError::Claimed { owner, .. }) => Ok(Some(owner)),
        Err(error) => Err(ClusterError::start("the journals", error)),
    }
}
