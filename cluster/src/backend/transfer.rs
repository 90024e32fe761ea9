//! Finds the data that a configuration names, for an export or an import. It blocks the thread.

use std::fs::{self, File};
use std::io::{self, Seek};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf, absolute};
use std::time::Duration;

use greenroom::Failure;
use greenroom_durable::backup::transfer::{
    Export, Import, Transfer, TransferProgress, is_unfinished, verify,
};
use greenroom_durable::inspect::list_journals;
use greenroom_protocols::journal::private_files;
use greenroom_protocols::journal::{
    FileStorage, MemoryDisk, MemoryStorage, RecordKey, Storage, StorageError,
};
use greenroom_protocols::replicated_log::NodeName;
use tempfile::{NamedTempFile, TempDir};

use super::data_location::{self, EMBEDDED};
#[cfg(all(feature = "etcd", feature = "postgres"))]
use super::etcd::EtcdTransfer;
use super::storage::{
    self, CLUSTER_ID, CLUSTER_NAME, LOCAL_DIR, NODE_NAME, REPLICATED_DIR, SHARD_COUNT,
};
use crate::bootstrap::BOOTSTRAP_JOURNAL;
use crate::config::{BackendKind, Config};
use crate::node::{LogId, Topology};

const ALL_RECORDS: std::ops::RangeInclusive<RecordKey> = RecordKey {
    journal: 0,
    keyspace: 0,
    index: 0,
}..=RecordKey {
    journal: u64::MAX,
    keyspace: u8::MAX,
    index: u64::MAX,
};

/// How long a running voter may take to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

const FILE_EXISTS: &str = "the file exists; delete it, or choose another name";

#[cfg(not(all(feature = "etcd", feature = "postgres")))]
const NO_ETCD: &str = "the logs in etcd need the Cargo features `etcd` and `postgres`; install the \
                       command with `cargo install greenroom-cli --features etcd`";

type Progress<'a> = &'a dyn Fn(TransferProgress<'_>);

pub(crate) fn export(
    config: &Config,
    path: &Path,
    other_voters: &[PathBuf],
    progress: Progress<'_>,
) -> Result<Transfer, Failure> {
    check(config)?;
    super::abandoned_data::check_directory(config)?;
    #[cfg(feature = "postgres")]
    tokio::runtime::Handle::current().block_on(super::abandoned_data::check_database(config))?;

    if path.symlink_metadata().is_ok() {
        return Err(FILE_EXISTS.into());
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "the IDs of two exports must differ"
    )]
    let id = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
    let mut export = Export {
        id,
        cluster_id: config.cluster_id,
        entity_log: LogId::Events.name(),
        omitted: vec![
            LogId::Shards.name(),
            NODE_NAME,
            CLUSTER_NAME,
            CLUSTER_ID,
            SHARD_COUNT,
            BOOTSTRAP_JOURNAL,
            data_location::JOURNAL,
            data_location::RECORD,
        ],
        leaves_journals: config.leaves_journals,
        #[cfg(feature = "postgres")]
        databases: super::postgres::list(config)?,
        ..Export::default()
    };

    let mut voters = Vec::new();
    match config.backend() {
        #[cfg(all(feature = "etcd", feature = "postgres"))]
        BackendKind::Etcd => EtcdTransfer::new(config)?.read(&mut export)?,
        #[cfg(not(all(feature = "etcd", feature = "postgres")))]
        BackendKind::Etcd => return Err(NO_ETCD.into()),
        BackendKind::Postgres => {}
        BackendKind::Raft | BackendKind::ElectionOnly => {
            for directory in [&config.data_dir].into_iter().chain(other_voters) {
                voters.push(open_voter(config, directory, &mut export)?);
            }
            check_voters_stopped(config)?;
        }
    }

    let path = absolute(path)?;
    let parent = path.parent().unwrap_or(&path);
    let scratch = scratch_dir(parent, "export-")?;
    export.scratch = scratch.path().to_owned();

    let mut file = NamedTempFile::new_in(&scratch)?;
    export.run(&mut voters, &mut file, progress)?;
    file.as_file().sync_all()?;
    file.rewind()?;

    let summary = verify(&mut file, progress)?;

    // The file may have appeared during the export.
    file.persist_noclobber(&path)
        .map_err(|failed| match failed.error.kind() {
            io::ErrorKind::AlreadyExists => Failure::message(FILE_EXISTS),
            _ => Failure::from(failed.error),
        })?;

    if cfg!(unix) {
        File::open(parent)?.sync_all()?;
    }

    Ok(summary)
}

/// Creates a temporary directory in `parent`. On Unix, only its owner can access it.
fn scratch_dir(parent: &Path, prefix: &str) -> io::Result<TempDir> {
    let mut builder = private_files::temporary_directory();
    builder.prefix(prefix).suffix(".partial").tempdir_in(parent)
}

/// Checks only the settings that matter here, because others may need features or files.
fn check(config: &Config) -> Result<(), Failure> {
    if config.etcd.is_enabled() && !config.uses_postgres() {
        return Err("etcd stores no entities; set `postgres.url`".into());
    }
    Ok(config.validate_shards()?)
}

fn explain(path: &Path, error: &StorageError) -> Failure {
    if storage::is_locked(error) {
        Failure::message(format!(
            "{} is in use; stop all nodes first",
            path.display()
        ))
    } else {
        Failure::message(format!("{error}; check `node.data_dir`"))
    }
}

/// Opens the replicas in `directory`, and adds what that says about the cluster to `export`.
fn open_voter(
    config: &Config,
    directory: &Path,
    export: &mut Export,
) -> Result<FileStorage, Failure> {
    let open =
        |path: &Path| FileStorage::open_read_only(path).map_err(|error| explain(path, &error));
    let mut storage = open(&directory.join(REPLICATED_DIR))?;
    for journal in list_journals(&mut storage)? {
        if journal.name == CLUSTER_ID {
            export.cluster_id = journal.owner.parse()?;
        } else if journal.name == data_location::JOURNAL {
            let location = journal.owner;
            let is_in_postgres = location != EMBEDDED;
            if is_in_postgres != config.uses_postgres() {
                let reason =
                    format!("the data is in {location}; export with the old configuration");
                return Err(reason.into());
            }

            #[cfg(feature = "postgres")]
            if let Some(id) = location.strip_prefix(data_location::POSTGRES) {
                export.store_id = Some(id.to_owned());
            }
        }
    }

    let local = directory.join(LOCAL_DIR);
    if local.exists() && has_own_journals(&mut open(&local)?)? {
        export.left_behind.push(format!(
            "the journals of a single node, in {}",
            local.display()
        ));
    }

    Ok(storage)
}

/// Returns whether a local storage has more than the names of its node and its cluster.
fn has_own_journals(storage: &mut FileStorage) -> Result<bool, StorageError> {
    // The two names take far less than this limit, so the read reaches any other journal.
    let records = storage.read(ALL_RECORDS, 64 << 10)?;
    let names = [NODE_NAME, CLUSTER_NAME].map(|name| RecordKey::new(name, 0, 0).journal);
    Ok(records.iter().any(|(key, _)| !names.contains(&key.journal)))
}

/// A copy of a data directory has no lock that would show that its node is running.
fn check_voters_stopped(config: &Config) -> Result<(), Failure> {
    for (name, address) in &config.voters {
        let mut resolved = address.to_socket_addrs().into_iter().flatten();
        let is_running =
            resolved.any(|socket| TcpStream::connect_timeout(&socket, PROBE_TIMEOUT).is_ok());
        if is_running {
            let reason = format!("the voter {name} is running at {address}; stop all nodes first");
            return Err(reason.into());
        }
    }

    Ok(())
}

pub(crate) fn import(
    config: &Config,
    path: &Path,
    progress: Progress<'_>,
) -> Result<Transfer, Failure> {
    check(config)?;
    let node = importing_node(config)?;

    let mut file = File::open(path)?;
    let shard_count = config.sharding.values().shard_count;
    let mut import = Import {
        cluster_id: config.cluster_id,
        shard_count,
        entity_log: LogId::Events.name(),
        logs: [LogId::Shards, LogId::Locks, LogId::Decisions]
            .map(LogId::name)
            .into(),
        claims: vec![
            (NODE_NAME, node.to_string()),
            (CLUSTER_NAME, config.cluster_name.clone()),
            (CLUSTER_ID, config.cluster_id.to_string()),
            (SHARD_COUNT, storage::shard_count_owner(shard_count)),
        ],
        leaves_journals: config.leaves_journals,
        #[cfg(feature = "postgres")]
        databases: super::postgres::list(config)?,
        #[cfg(feature = "postgres")]
        database_claim: (data_location::JOURNAL, data_location::POSTGRES),
        ..Import::default()
    };

    if config.etcd.is_enabled() {
        #[cfg(not(all(feature = "etcd", feature = "postgres")))]
        return Err(NO_ETCD.into());

        #[cfg(all(feature = "etcd", feature = "postgres"))]
        {
            let etcd = EtcdTransfer::new(config)?;
            etcd.check_unused()?;
            import.log_store = Some(Box::new(etcd));
        }
    }

    if config.etcd.is_enabled() || config.backend() == BackendKind::Postgres {
        let staging = &mut MemoryStorage::with_disk(&MemoryDisk::default());
        return import.run(&mut file, &node, staging, progress);
    }

    if !config.uses_postgres() {
        import
            .claims
            .push((data_location::JOURNAL, EMBEDDED.to_owned()));
    }

    let directory = config.data_dir.join(REPLICATED_DIR);
    let mut storage = open_destination(config, &directory)?;

    // The node deletes the temporary files that it finds here.
    import.scratch = storage.directory().unwrap_or(directory);
    private_files::create_directory(&import.scratch)?;
    import.run(&mut file, &node, &mut storage, progress)
}

/// Returns the node that gets the replicas of an import.
fn importing_node(config: &Config) -> Result<NodeName, Failure> {
    // No node does, and the nodes may not have chosen their addresses yet.
    if config.backend() == BackendKind::Postgres {
        return Ok("import".parse()?);
    }

    let topology = Topology::new(config)?;
    if !topology.is_voter() {
        return Err("`node.name` is not in `cluster.voters`; import on a voter".into());
    }
    Ok(topology.name)
}

/// Opens the empty storage in `path`, after deleting what an interrupted import has left there.
fn open_destination(config: &Config, path: &Path) -> Result<FileStorage, Failure> {
    // Read-only at first, because it may be the source of the export.
    match FileStorage::open_read_only(path) {
        Ok(mut storage) => {
            if is_unfinished(&mut storage) {
                if cfg!(windows) {
                    // Windows cannot rename a directory with open files.
                    drop(storage);
                }

                // It is moved aside in one step, because a partly deleted one could look complete.
                let removed = scratch_dir(&config.data_dir, "import-")?;
                fs::rename(path, removed.path().join(REPLICATED_DIR))?;
            } else if !storage.read(ALL_RECORDS, 0)?.is_empty() {
                let reason = format!(
                    "{} is not empty; set another `node.data_dir`",
                    path.display()
                );
                return Err(reason.into());
            }
        }
        Err(_) => storage::create_data_dir(&config.data_dir)
            .map_err(|error| format!("cannot create {}: {error}", config.data_dir.display()))?,
    }

    FileStorage::open(path).map_err(|error| explain(path, &error))
}
