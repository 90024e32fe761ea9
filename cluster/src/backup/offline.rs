//! [`restore`] and [`force_new_cluster`]: prepare the data directory of a stopped node.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use greenroom::{Failure, System};
use greenroom_durable::backup::{self, BackupError, RecoveredLog, Restore};
use greenroom_durable::inspect::list_journals;
use greenroom_protocols::journal::{FileStorage, JournalStore};
use greenroom_protocols::replicated_log::{NodeName, has_stored_replica};
use serde::Serialize;
use tokio::task::spawn_blocking;

use super::error::ClusterBackupError;
use crate::backend::storage::{self, LOCAL_DIR, REPLICATED_DIR};
use crate::backend::stored_data_logs;

/// The directory that holds a restore until it is complete.
const PARTIAL_DIR: &str = "restore.partial";

/// The result of [`restore`] or [`force_new_cluster`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Recovery {
    /// The directory of the storage that was written.
    pub file: PathBuf,
    /// The value for `cluster.id` on all nodes.
    pub cluster_id: u8,
    /// The recovered logs. Empty for a backup of node-local journals.
    pub logs: Vec<RecoveredLog>,
}

/// Verifies `backup` and restores it into `data_dir`, for the node named `node` in the new cluster
/// with ID `cluster_id`. The node must not be running.
///
/// Restore the logs on **one** voter only. The other nodes copy them when they start with empty
/// data directories. `cluster_id` must be higher than that of every earlier recovery.
///
/// # Errors
///
/// Returns [`ClusterBackupError::Backup`] if the backup is damaged or `cluster_id` is too low for
/// it, [`ClusterBackupError::Refused`] if the backup lacks the logs of a voter or `data_dir`
/// already has the storage to restore, and [`ClusterBackupError::File`] if it is not writable.
/// Existing files are never changed.
///
/// # Cancel safety
///
/// If cancelled, the storage is either complete or absent. The next call deletes a partial one.
pub async fn restore(
    backup: impl Read + Send + 'static,
    data_dir: impl AsRef<Path>,
    node: &NodeName,
    cluster_id: u8,
) -> Result<Recovery, ClusterBackupError> {
    restore_boxed(Box::new(backup), data_dir.as_ref(), node, cluster_id).await
}

fn restore_boxed<'a>(
    backup: Box<dyn Read + Send>,
    data_dir: &'a Path,
    node: &'a NodeName,
    cluster_id: u8,
) -> BoxFuture<'a, Result<Recovery, ClusterBackupError>> {
    Box::pin(async move {
        storage::create_data_dir(data_dir)
            .map_err(|error| ClusterBackupError::file(data_dir, error))?;
        let partial = data_dir.join(PARTIAL_DIR);
        remove_if_present(&partial)?;

        let restore = Restore::new(cluster_id, node.clone());
        let run = move |storage: &mut _| {
            let logs = restore.run(backup, storage)?;
            // The node may have been demoted during the backup.
            check_data_logs(storage, "the backup")?;
            Ok(logs)
        };

        let install = async {
            let logs = recover(&partial, Some(node), cluster_id, run).await?;
            let name = if logs.is_empty() {
                LOCAL_DIR
            } else {
                REPLICATED_DIR
            };
            let file = data_dir.join(name);
            rename_durably(&partial, &file, data_dir)?;

            Ok(Recovery {
                file,
                cluster_id,
                logs,
            })
        };

        let result = install.await;
        remove_if_present(&partial)?;
        result
    })
}

/// Makes the stopped node that owns `data_dir` the only voter of a new cluster with ID
/// `cluster_id`. The other nodes join it when they start with empty data directories.
///
/// Use it when a majority of the voters is lost permanently. **Writes that had not reached this
/// node are lost.** `cluster_id` must be higher than that of every earlier recovery.
///
/// # Errors
///
/// Returns [`ClusterBackupError::Refused`] if `data_dir` has no logs, or the node is running or was
/// not a voter, and [`ClusterBackupError::Backup`] if `cluster_id` is too low or a log is damaged.
/// The data is then unchanged.
///
/// # Cancel safety
///
/// If cancelled or interrupted by a crash, call it again with the next higher ID.
pub async fn force_new_cluster(
    data_dir: impl AsRef<Path>,
    cluster_id: u8,
) -> Result<Recovery, ClusterBackupError> {
    force_new_cluster_boxed(data_dir.as_ref(), cluster_id).await
}

fn force_new_cluster_boxed(
    data_dir: &Path,
    cluster_id: u8,
) -> BoxFuture<'_, Result<Recovery, ClusterBackupError>> {
    Box::pin(async move {
        let file = data_dir.join(REPLICATED_DIR);
        if !file.exists() {
            return Err(ClusterBackupError::Refused(format!(
                "{} does not exist; give the survivor's `node.data_dir`. A cluster on etcd has no \
                 such directory: recover it with `etcd --force-new-cluster`",
                file.display()
            )));
        }

        let run = move |storage: &mut _| {
            check_data_logs(storage, "this node")?;
            Ok(backup::force_new_cluster(cluster_id, storage)?)
        };

        let logs = recover(&file, None, cluster_id, run).await?;
        Ok(Recovery {
            file,
            cluster_id,
            logs,
        })
    })
}

/// Refuses a `storage` from which a cluster would continue without its entities or sagas.
fn check_data_logs(storage: &mut FileStorage, subject: &str) -> Result<(), ClusterBackupError> {
    let unreadable = |error| ClusterBackupError::Refused(format!("cannot read {subject}: {error}"));
    let journals = list_journals(storage).map_err(unreadable)?;
    for log in stored_data_logs(&journals).iter().map(|log| log.name()) {
        if !has_stored_replica(storage, log).map_err(BackupError::from)? {
            return Err(ClusterBackupError::Refused(format!(
                "{subject} lacks the log {log:?}, which only voters store; use a voter, or a \
                 backup of one"
            )));
        }
    }

    Ok(())
}

type RecoveryResult = Result<Vec<RecoveredLog>, ClusterBackupError>;

/// Runs `run` on the storage in `path`, and then records the new owner of that storage.
async fn recover(
    path: &Path,
    node: Option<&NodeName>,
    cluster_id: u8,
    run: impl FnOnce(&mut FileStorage) -> RecoveryResult + Send + 'static,
) -> RecoveryResult {
    let file = path.to_owned();
    let task = spawn_blocking(move || {
        let mut storage = FileStorage::open(&file).map_err(|error| {
            if storage::is_locked(&error) {
                let reason = format!("{} is in use; stop its node first", file.display());
                ClusterBackupError::Refused(reason)
            } else {
                ClusterBackupError::file(&file, error)
            }
        })?;

        let logs = run(&mut storage)?;
        Ok::<_, ClusterBackupError>((logs, storage))
    });
    let (logs, storage) = task
        .await
        .map_err(|error| ClusterBackupError::file(path, error))??;

    let system = System::new("recovery");
    let reassign = async {
        let store = JournalStore::open(&system, "journals", storage).await?;
        // The local store has no logs, and records no cluster ID.
        let cluster_id = (!logs.is_empty()).then_some(cluster_id);
        storage::reassign(&store, node, cluster_id).await
    };
    let reassigned = reassign.await;

    // This closes the storage.
    let closed = system.shutdown().await.map_err(Failure::from);
    reassigned
        .and(closed)
        .map_err(|error| ClusterBackupError::file(path, error))?;

    Ok(logs)
}

/// Durably renames `partial` to `file`, which must not exist. Both are in `directory`.
fn rename_durably(partial: &Path, file: &Path, directory: &Path) -> Result<(), ClusterBackupError> {
    if file.exists() {
        return Err(ClusterBackupError::Refused(format!(
            "{} already exists; stop the node and move that directory aside",
            file.display()
        )));
    }

    fs::rename(partial, file).map_err(|error| ClusterBackupError::file(file, error))?;
    if cfg!(unix) {
        File::open(directory)
            .and_then(|opened| opened.sync_all())
            .map_err(|error| ClusterBackupError::file(directory, error))?;
    }

    Ok(())
}

fn remove_if_present(path: &Path) -> Result<(), ClusterBackupError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(ClusterBackupError::file(path, error))
        }
        _ => Ok(()),
    }
}
