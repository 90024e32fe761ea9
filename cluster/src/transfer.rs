//! The methods of [`ClusterBuilder`] that export and import the data of a stopped cluster.

use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use greenroom::Failure;
use tokio::task::spawn_blocking;

use crate::backend::transfer::{export, import};
use crate::backup::{ClusterBackupError, Transfer, TransferProgress};
use crate::builder::ClusterBuilder;
use crate::config::Config;

type Work = Box<dyn FnOnce(&Config, &Path) -> Result<Transfer, Failure> + Send>;

impl ClusterBuilder {
    /// Writes the entities, sagas and replicated logs of the stopped cluster to the new `file`, and
    /// verifies that. It changes none of the cluster's data. `greenroom export` calls it.
    ///
    /// A single voter may lack the latest writes. So `other_voters` must have the data directories,
    /// or copies of them, that form a majority with this node's.
    ///
    /// The journals of single nodes cannot be exported. If there are any, it fails unless the key
    /// `transfer.leave_journals` is true, and then [lists](Transfer::left_behind) them.
    ///
    /// ```no_run
    /// # use greenroom::cluster::{Cluster, backup};
    /// # async fn demo() -> Result<(), backup::ClusterBackupError> {
    /// let old = Cluster::builder().data_dir("old");
    /// let exported = old.export("shop.export", Vec::new(), |_| {}).await?;
    /// let new = Cluster::builder().data_dir("new").toml("sharding.shard_count = 1024");
    /// new.cluster_id(exported.cluster_id + 1).import("shop.export", |_| {}).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`ClusterBackupError::Transfer`] if a node is running, the directories are no
    /// majority, the data is damaged, not where the settings say or not all exportable, or `file`
    /// exists or cannot be written.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, it continues on a blocking thread. `file` is either complete or absent.
    pub async fn export(
        self,
        file: impl Into<PathBuf>,
        other_voters: Vec<PathBuf>,
        progress: impl Fn(TransferProgress<'_>) + Send + 'static,
    ) -> Result<Transfer, ClusterBackupError> {
        let work: Work =
            Box::new(move |config, file| export(config, file, &other_voters, &progress));
        self.transfer("export to", file.into(), work).await
    }

    /// Imports the `file` of an [`export`](Self::export) into the empty data directory and
    /// databases of this node, and reads the entities back. `greenroom import` calls it.
    ///
    /// The store and `sharding.shard_count` may differ from those of the export, and `cluster.id`
    /// must be higher. Import on **one** voter. The others join it when they start empty. A cluster
    /// on PostgreSQL alone gets the next ID by itself, and needs no data directory.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterBackupError::Transfer`] if `file` is damaged, `cluster.id` is too low, or
    /// the destination is not empty, fails, or cannot store a Paxos register of the export while
    /// `transfer.leave_journals` is false. Nodes refuse what a failed or interrupted import has
    /// written, and the next import replaces it.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, it continues on a blocking thread.
    pub async fn import(
        self,
        file: impl Into<PathBuf>,
        progress: impl Fn(TransferProgress<'_>) + Send + 'static,
    ) -> Result<Transfer, ClusterBackupError> {
        let work: Work = Box::new(move |config, file| import(config, file, &progress));
        self.transfer("import", file.into(), work).await
    }

    fn transfer(
        self,
        action: &'static str,
        path: PathBuf,
        work: Work,
    ) -> BoxFuture<'static, Result<Transfer, ClusterBackupError>> {
        let file = path.clone();
        let settings = self.with_process_env();
        let run = move || match (settings.error, settings.storage) {
            (Some(error), _) => Err(error.into()),
            (_, Some(_)) => Err("it needs `node.data_dir` instead of a custom storage".into()),
            (None, None) => work(&settings.config, &file),
        };

        Box::pin(async move {
            let result = spawn_blocking(run)
                .await
                .unwrap_or_else(|error| Err(error.into()));
            result.map_err(|failure| ClusterBackupError::Transfer {
                action,
                path,
                failure,
            })
        })
    }
}
