//! Online backups, and disaster recovery from a backup or from one surviving node.
//!
//! `greenroom::cluster::backup` re-exports the stable items, and has an overview and an example.
//! The guide is `docs/cluster/backup.md` in the repository.

mod error;
mod offline;
mod online;

pub use error::ClusterBackupError;
#[doc(inline)]
pub use greenroom_durable::backup::transfer::{Transfer, TransferProgress, TransferredType};
#[doc(no_inline)]
pub use greenroom_durable::backup::{BackupInfo, RecoveredLog, verify};
pub use offline::{Recovery, force_new_cluster, restore};

pub use crate::backend::storage::Store;
