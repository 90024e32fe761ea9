//! Online backups, and disaster recovery from a backup or from one surviving node.
//!
//! A backup is a copy of one [`JournalStore`](greenroom_protocols::journal::JournalStore), taken
//! while the node runs. [`save`] writes it to a file, and [`verify`] checks it. A [`Restore`]
//! prepares a node of a new cluster from a backup, and [`force_new_cluster`] from the journals of a
//! surviving node. For a `Cluster`, use `greenroom::cluster::backup` instead.
//!
//! # Examples
//!
//! ```
//! use greenroom::unstable::backup;
//! use greenroom::unstable::journal::JournalStore;
//!
//! async fn back_up(journals: &JournalStore) -> Result<(), Box<dyn std::error::Error>> {
//!     let info = backup::save(journals, "shop.backup").await?;
//!     println!("saved {} journals in {} bytes", info.journals.len(), info.bytes);
//!     Ok(())
//! }
//! ```
//!
//! The guide is `docs/protocols/backup.md` in the repository.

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
