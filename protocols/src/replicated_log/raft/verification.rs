//! Reads the files of a replica, and compares them with their checksums.
//!
//! # Design
//!
//! A pass takes hours for a large state, while compaction and snapshots replace files every few
//! seconds. It therefore keeps nothing from being deleted, and skips the files that are gone.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io;
use std::num::NonZeroU64;
use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;

use crate::journal::{JournalError, StorageError};
use crate::replicated_log::snapshot::damage::Damage;
use crate::replicated_log::snapshot::directory::{SnapshotDirectory, SnapshotId};
use crate::replicated_log::snapshot::file::{BLOCK_SIZE, SnapshotFile, corrupt};
use crate::replicated_log::snapshot::store::SnapshotStore;

/// The bytes that are read at a time.
const STEP: u64 = 4 * BLOCK_SIZE;

/// How a replica verifies its files in the background.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VerificationConfig {
    pub(crate) bytes_per_second: NonZeroU64,
    /// The time before each pass.
    pub(crate) interval: Duration,
}

impl Default for VerificationConfig {
    fn default() -> Self {
        Self {
            bytes_per_second: const { NonZeroU64::new(4 << 20).expect("it is not zero") },
            interval: Duration::from_secs(60),
        }
    }
}

impl SnapshotStore {
    /// Verifies the directory of `snapshot`, if it has one, and the `tables` of the state. Returns
    /// the number of bytes, or the first damage.
    pub(crate) async fn verify(
        &self,
        snapshot: Option<SnapshotId>,
        tables: Vec<SnapshotFile>,
        bytes_per_second: Option<NonZeroU64>,
    ) -> Result<Result<u64, Damage>, JournalError> {
        let root = self.root();
        let list = move || distinct_files(root.as_deref(), snapshot, tables);
        let files = match self.run(list).await? {
            Ok(files) => files,
            Err(error) => return classify(error),
        };

        let mut total = 0;
        for file in files {
            for start in (0..file.length()).step_by(STEP as usize) {
                let length = STEP.min(file.length() - start);
                let file = file.clone();
                let read = move || file.visit(start..start + length, |_| Ok(()));
                match self.run(read).await? {
                    Ok(()) => total += length,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                    Err(error) => return classify(error),
                }

                if let Some(rate) = bytes_per_second {
                    sleep(Duration::from_secs_f64(length as f64 / rate.get() as f64)).await;
                }
            }
        }

        Ok(Ok(total))
    }
}

fn classify(error: io::Error) -> Result<Result<u64, Damage>, JournalError> {
    match error.kind() {
        io::ErrorKind::InvalidData => Ok(Err(Damage::of_file(error.to_string()))),
        _ => Err(StorageError::from_error(error).into()),
    }
}

/// Returns the files of `snapshot` that are not links to `tables`, followed by the tables, whose
/// names outlast the snapshot.
fn distinct_files(
    root: Option<&Path>,
    snapshot: Option<SnapshotId>,
    tables: Vec<SnapshotFile>,
) -> io::Result<Vec<SnapshotFile>> {
    let Some((root, id)) = root.zip(snapshot) else {
        return Ok(tables);
    };

    // A snapshot is renamed before it is deleted.
    let exists = || id.path(root).exists();
    let snapshot = match SnapshotDirectory::open(Some(root), id) {
        Ok(Some(snapshot)) => snapshot,
        Err(error) if exists() && error.kind() == io::ErrorKind::NotFound => {
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }
        Err(error) if exists() => return Err(error),
        _ => return Ok(tables),
    };

    let identify = |table: &SnapshotFile| identity(&fs::metadata(&table.path).ok()?);
    let linked: BTreeSet<_> = tables.iter().filter_map(identify).collect();

    let mut files = Vec::new();
    for file in snapshot.into_files() {
        match fs::metadata(&file.path) {
            Ok(metadata) if metadata.len() != file.length() => {
                let offset = metadata.len().min(file.length());
                return Err(corrupt(&file.path, offset, "the length does not match"));
            }
            Ok(metadata) if identity(&metadata).is_some_and(|inode| linked.contains(&inode)) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound && exists() => {
                return Err(corrupt(&file.path, 0, "the file is missing"));
            }
            _ => files.push(file),
        }
    }

    files.extend(tables);
    Ok(files)
}

/// Returns what all hard links to a file have in common.
#[cfg(unix)]
fn identity(metadata: &Metadata) -> Option<(u64, u64)> {
    use std::os::unix::fs::MetadataExt;
    Some((metadata.dev(), metadata.ino()))
}

#[cfg(not(unix))]
fn identity(_: &Metadata) -> Option<(u64, u64)> {
    None
}
