//! [`BackupError`].

use std::io;
use std::path::PathBuf;

use greenroom::Failure;
use greenroom_protocols::internal::MAX_SCAN_BACKLOG;
use greenroom_protocols::journal::{JournalError, RecordKey};
use greenroom_protocols::replicated_log::{ConfigurationError, StartError};
use thiserror::Error;

use super::format::VERSION;

/// An error from taking, verifying or restoring a backup, or from forcing a new cluster.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The reader or writer of the backup failed.
    #[error("cannot read or write the backup: {0}")]
    Io(#[from] io::Error),
    /// The backup file could not be written. The path holds its previous content or, if only the
    /// directory could not be synced, the complete backup.
    #[error("cannot save the backup to {}: {source}", path.display())]
    Save {
        /// The path of the backup.
        path: PathBuf,
        /// The error of the file system.
        source: io::Error,
    },
    /// The node's storage failed, or holds a corrupt record.
    #[error(transparent)]
    #[doc(hidden)] // Its content has an unstable type.
    Journal(#[from] JournalError),
    /// A log could not confirm that this node has all of its acknowledged writes.
    #[error(
        "cannot back up the log in journal {journal:?}: {source}; to back up a node that has no \
         quorum, open its storage without starting its logs"
    )]
    LogUnavailable {
        /// The name of the log's journal.
        journal: String,
        /// The [`ProposeError`](greenroom_protocols::replicated_log::ProposeError) of the read.
        source: Failure,
    },
    /// The node wrote more than 128 MiB while the backup waited for its destination. The node is
    /// not affected.
    #[error(
        "the backup fell more than {} MiB behind the node's writes; use a faster destination",
        MAX_SCAN_BACKLOG >> 20
    )]
    TooSlow,
    /// A record is larger than the 1 GiB that the backup format allows.
    #[error("cannot back up {0}: it is larger than 1 GiB")]
    #[doc(hidden)] // Its content has an unstable type.
    RecordTooLarge(RecordKey),
    /// The input does not start like a backup.
    #[error("the input is not a Greenroom backup")]
    NotABackup,
    /// The backup has this format version, which only another release can read.
    #[error(
        "the backup has format {0}, but this release reads format {VERSION}; use the one that \
         wrote it"
    )]
    UnsupportedVersion(u32),
    /// The backup ends early. Use another copy.
    #[error("the backup is truncated: it ends after {offset} bytes")]
    Truncated {
        /// The length of the input in bytes.
        offset: u64,
    },
    /// The backup is damaged. Use another copy.
    #[error("the backup is corrupt in the frame at byte {offset}: {reason}")]
    Corrupt {
        /// The position of the damaged frame, in bytes from the start of the input.
        offset: u64,
        /// The check that the frame failed.
        reason: &'static str,
    },
    /// The storage to restore into has records. Nothing was written.
    #[error("cannot restore into a storage that is not empty; move the old one aside")]
    NotEmpty,
    /// The cluster ID is not higher than that of the data to recover.
    #[error(
        "cluster ID {requested} is too low: the data is from cluster {current}; use an ID above \
         that of every earlier recovery"
    )]
    StaleClusterId {
        /// The ID that was given for the new cluster.
        requested: u8,
        /// The ID of the cluster that wrote the data.
        current: u8,
    },
    /// The members are not a valid Raft configuration.
    #[error(transparent)]
    #[doc(hidden)] // Its content has an unstable type.
    InvalidMembership(#[from] ConfigurationError),
    /// The request does not fit the data or is inconsistent. Contains the reason and the remedy.
    #[error("cannot recover: {0}")]
    InvalidRequest(String),
    /// The journal of a log is damaged. Recover from another node or another backup.
    #[error("cannot recover the log in journal {journal:?}: {source}")]
    #[doc(hidden)] // Its content has an unstable type.
    DamagedLog {
        /// The name of the log's journal.
        journal: String,
        /// The error with which the replica would fail to start.
        source: Box<StartError>,
    },
}
