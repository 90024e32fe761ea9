//! Online backups, and disaster recovery from a backup or from one surviving node.
//!
#![doc = include_str!("../../../docs/protocols/backup.md")]

mod error;
mod format;
mod frames;
mod online;
mod restore;
#[doc(hidden)]
pub mod transfer;

pub use error::BackupError;
pub use format::{BackupInfo, verify};
pub use online::{save, write};
pub use restore::{Contents, RecoveredLog, Restore, force_new_cluster, token_floor};
