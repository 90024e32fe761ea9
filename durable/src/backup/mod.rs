//! Online backups, and disaster recovery from a backup or from one surviving node.
//!
//! A backup is a copy of one [`JournalStore`](greenroom_protocols::journal::JournalStore), taken
//! while the node runs. [`save`] writes it to a file, and [`verify`] checks it. A [`Restore`]
//! prepares a node of a new cluster from a backup, and [`force_new_cluster`] from the journals of a
//! surviving node. For a `Cluster`, use `greenroom::cluster::backup` instead.
//!
//! `docs/cluster/backup.md` in the repository has the rules of a restore. Without a `Cluster`,
//! these are up to you:
//!
//! - Replicas with different cluster IDs refuse each other, but gossip and shard leases do not. So
//!   stop the old nodes first, and give the new ones another `NodeBuilder::cluster_name`. The ID of
//!   a running cluster is its Raft term divided by 2^36.
//! - A log that the backup lacks needs `ReplicatedLogBuilder::cluster_id` to issue higher tokens.
//! - Nothing purges deleted data from the files, and a log that is not running is copied with it.
//! - A backup sees the concurrent writes of only its own node, so back up a `PostgresStorage` that
//!   several nodes share with PostgreSQL's tools.
//!
//! # Examples
//!
//! ```no_run
//! use std::fs::File;
//!
//! use greenroom::unstable::backup::{self, Restore};
//! use greenroom::unstable::journal::{FileStorage, JournalStore};
//! use greenroom::unstable::replicated_log::MemberKind;
//!
//! /// Runs on any full replica of the cluster.
//! async fn back_up(journals: &JournalStore) -> Result<(), Box<dyn std::error::Error>> {
//!     let info = backup::save(journals, "shop.backup").await?;
//!     println!("saved {} journals in {} bytes", info.journals.len(), info.bytes);
//!     Ok(())
//! }
//!
//! /// Runs on each node of the new cluster, before its first start.
//! fn restore(node: &str) -> Result<(), Box<dyn std::error::Error>> {
//!     let cluster_id = 1;
//!     let mut restore = Restore::new(cluster_id, node.parse()?);
//!     for member in ["shop-1", "shop-2", "shop-3"] {
//!         restore = restore.member(member.parse()?, MemberKind::Voter);
//!     }
//!
//!     let mut storage = FileStorage::open("journals")?;
//!     restore.run(File::open("shop.backup")?, &mut storage)?;
//!     Ok(())
//! }
//! ```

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
