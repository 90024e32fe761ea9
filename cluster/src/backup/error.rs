//! [`ClusterBackupError`].

use std::path::{Path, PathBuf};

use greenroom::Failure;
use greenroom_durable::backup::BackupError;

/// An error from a backup, a restore, an export or an import, or from forcing a new cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterBackupError {
    /// The request does not fit the node or the data. Contains the reason and the remedy. Nothing
    /// was changed.
    #[error("{0}")]
    Refused(String),
    /// A file in the data directory is unusable.
    #[error("cannot use {}: {failure}", path.display())]
    File {
        /// The file or the directory.
        path: PathBuf,
        /// The cause.
        #[source]
        failure: Failure,
    },
    /// The backup could not be taken or recovered.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// An export or an import has failed, and can be repeated. Its source is unchanged.
    #[error("cannot {action} {}: {failure}", path.display())]
    Transfer {
        /// Either `export to` or `import`.
        action: &'static str,
        /// The file of the export.
        path: PathBuf,
        /// The cause, with the remedy.
        #[source]
        failure: Failure,
    },
}

impl ClusterBackupError {
    pub(super) fn file(path: &Path, failure: impl Into<Failure>) -> Self {
        Self::File {
            path: path.to_owned(),
            failure: failure.into(),
        }
    }
}
