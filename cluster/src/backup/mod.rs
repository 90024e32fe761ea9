//! Online backups, and disaster recovery from a backup or from one surviving node.

mod error;
mod offline;
mod online;

pub use error::ClusterBackupError;
#[doc(inline)]
pub use greenroom_protocols::backup::transfer::{Transfer, TransferProgress, TransferredType};
#[doc(no_inline)]
pub use greenroom_protocols::backup::{BackupInfo, RecoveredLog, verify};
pub use offline::{Recovery, force_new_cluster, restore};
pub use online::Store;

/// The guide to this module.
///
#[doc = include_str!("../../../docs/cluster/backup.md")]
pub mod guide {}
