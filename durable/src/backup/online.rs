//! Backs up a running node.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::pin::pin;

use futures::future::BoxFuture;
use greenroom_protocols::internal::{Page, Scan, SnapshotBackup, Substitute};
use greenroom_protocols::journal::private_files::{IfExists, PartialFile};
use greenroom_protocols::journal::{JournalError, JournalStore, StorageError, WriteOp};
use greenroom_resilience::logging;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::task::spawn_blocking;

use super::error::BackupError;
use super::format::{BackupInfo, Encoder};

/// A backup in progress, which yields its bytes in chunks.
struct Chunks<'a> {
    journals: &'a JournalStore,
    /// `None` once the journals are copied.
    scan: Option<Scan>,
    /// `None` if the storage has no files besides its journals, or once they are copied.
    snapshots: Option<SnapshotBackup>,
    /// The journals whose substitutes are not complete yet, by name.
    substitutes: Vec<(String, Box<dyn Substitute>)>,
    encoder: Encoder,
    /// `None` after the last chunk.
    current_logs: Option<BTreeSet<String>>,
}

impl<'a> Chunks<'a> {
    /// Waits until the running logs in `journals` have caught up with their leaders.
    async fn begin(journals: &'a JournalStore) -> Result<Self, BackupError> {
        let mut current_logs = BTreeSet::new();
        let mut substitutes = Vec::new();
        for (journal, barrier) in journals.barriers() {
            let journal = journal.to_string();
            match barrier().await {
                Ok(Some(substitute)) => substitutes.push((journal.clone(), substitute)),
                Ok(None) => {}
                Err(source) => return Err(BackupError::LogUnavailable { journal, source }),
            }
            current_logs.insert(journal);
        }

        Ok(Self {
            journals,
            scan: Some(Scan::default()),
            snapshots: journals.directory().map(SnapshotBackup::begin),
            substitutes,
            encoder: Encoder::new(),
            current_logs: Some(current_logs),
        })
    }

    fn next(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, BackupError>> {
        Box::pin(async move {
            if let Some(ops) = self.next_ops().await? {
                for op in &ops {
                    self.encoder.push(op)?;
                }
            } else if let Some(current_logs) = self.current_logs.take() {
                self.encoder.push_end(current_logs);
            } else {
                return Ok(None);
            }

            Ok(Some(self.encoder.take()))
        })
    }

    async fn next_ops(&mut self) -> Result<Option<Vec<WriteOp>>, BackupError> {
        if let Some(scan) = self.scan.take() {
            let mut ops = match self.journals.scan(&scan).await? {
                Page::More(ops) => {
                    self.scan = Some(scan);
                    ops
                }
                Page::Last(ops) => ops,
                Page::Overrun => return Err(BackupError::TooSlow),
            };

            for (_, substitute) in &self.substitutes {
                ops.retain(|op| !matches!(op, WriteOp::Put(key, _) if substitute.replaces(*key)));
            }

            if let Some(snapshots) = &mut self.snapshots {
                for op in &ops {
                    snapshots.observe(op);
                }
            }

            return Ok(Some(ops));
        }

        let Some(mut snapshots) = self.snapshots.take() else {
            return self.next_substituted().await;
        };

        let read_page = move || snapshots.next_page().map(|ops| (ops, snapshots));
        let (ops, snapshots) = spawn_blocking(read_page)
            .await
            .unwrap_or_else(|error| Err(io::Error::other(error)))
            .map_err(|error| JournalError::from(StorageError::from_error(error)))?;
        if !ops.is_empty() {
            self.snapshots = Some(snapshots);
        }

        Ok(Some(ops))
    }

    async fn next_substituted(&mut self) -> Result<Option<Vec<WriteOp>>, BackupError> {
        let Some((journal, mut substitute)) = self.substitutes.pop() else {
            return Ok(None);
        };

        let ops = substitute.next_page().await.map_err(|error| {
            let reason = format!("cannot copy the state of the log {journal:?}: {error:#}");
            JournalError::from(StorageError::new(reason))
        })?;
        if !ops.is_empty() {
            self.substitutes.push((journal, substitute));
        }

        Ok(Some(ops))
    }

    fn finish(self) -> BackupInfo {
        let info = self.encoder.into_info();
        let checksum = format!("{:08x}", info.checksum);
        logging::info!(bytes = info.bytes, checksum, "backup taken");
        info
    }
}

/// Streams a backup of all `journals` to `writer` while the node keeps running, and flushes it.
///
/// It first waits until each log that runs on `journals` has caught up with its leader. The
/// backup then has every write that was acknowledged before the call. Local journals are cut at one
/// instant, and each log at its own. A log can end with commands that were never acknowledged,
/// which a restore commits. The node never waits for `writer`.
///
/// # Errors
///
/// Returns [`BackupError::LogUnavailable`] if a log has no leader for 5 s or has stopped,
/// [`BackupError::TooSlow`] if `writer` cannot keep up with the node's writes,
/// [`BackupError::Journal`] if data is corrupt, and [`BackupError::Io`] if `writer` fails.
///
/// # Cancel safety
///
/// If cancelled, the node is not affected. [`verify`](super::verify) and
/// [`Restore`](super::Restore) reject the incomplete output.
pub async fn write(
    journals: &JournalStore,
    writer: impl AsyncWrite,
) -> Result<BackupInfo, BackupError> {
    let mut writer = pin!(writer);
    let mut chunks = Chunks::begin(journals).await?;
    while let Some(chunk) = chunks.next().await? {
        writer.write_all(&chunk).await?;
    }

    writer.flush().await?;
    Ok(chunks.finish())
}

/// Like [`write()`], but atomically creates or replaces the file at `path`.
///
/// The backup goes to a temporary file in the same directory, which is synced and then renamed. On
/// Unix, only its owner can read it. A crash can leave that file behind, with the suffix
/// `.partial`.
///
/// # Errors
///
/// The same as for [`write()`], with [`BackupError::Save`] for errors of the file system.
///
/// # Cancel safety
///
/// If cancelled, `path` holds either its previous content or the complete backup.
pub async fn save(
    journals: &JournalStore,
    path: impl Into<PathBuf>,
) -> Result<BackupInfo, BackupError> {
    let path = path.into();
    let destination = path.clone();
    let mut file = file_io(&path, move || PartialFile::create(&destination)).await?;

    let mut chunks = Chunks::begin(journals).await?;
    while let Some(chunk) = chunks.next().await? {
        file = file_io(&path, move || file.write_all(&chunk).map(|()| file)).await?;
    }

    file_io(&path, move || file.finish(IfExists::Replace)).await?;

    Ok(chunks.finish())
}

/// Runs `operation`, a part of saving the backup at `path`, on a thread that may block.
async fn file_io<T: Send + 'static>(
    path: &Path,
    operation: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, BackupError> {
    spawn_blocking(operation)
        .await
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(|source| BackupError::Save {
            path: path.to_owned(),
            source,
        })
}
