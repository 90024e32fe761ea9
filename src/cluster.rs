//! One builder for a Greenroom cluster.
//!
//! A [`Cluster`] starts remoting, gossip membership, Raft and storage, and hands out components by
//! name: [durable entities](crate::durable), [sagas](crate::saga),
//! [replicated logs](crate::replicated_log), a [`Lock`], the [`Election`] of a leader, and others.
//! The same program runs as one node or as many. Its [`ClusterBuilder`] takes the configuration
//! from code, a TOML file or the environment.
//!
//! # Examples
//!
//! ```no_run
//! use greenroom::prelude::*;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let system = System::new("shop");
//!
//!     // Without any configuration, this is one node that keeps its data in `./greenroom-data`.
//!     let cluster = Cluster::builder().env(std::env::vars_os()).start(&system).await?;
//!     let lock = cluster.lock("report").await?;
//!
//!     system.shutdown_on_signal().await?;
//!     Ok(())
//! }
//! ```
//!
//! The guide is `docs/cluster/guide.md` in the repository.

#[doc(inline)]
pub use greenroom_cluster::{
    Cluster, ClusterBuilder, ClusterError, Election, Lock, NotReady, Retired,
};
#[doc(inline)]
pub use greenroom_durable::inspect::{Sample, Statistics};
#[doc(inline)]
pub use greenroom_protocols::ConfigError;
#[doc(inline)]
pub use greenroom_protocols::journal::Journal;

pub mod backup {
    //! Online backups, and disaster recovery from a backup or from one surviving node.
    //!
    //! [`Cluster::backup`](super::Cluster::backup) streams a backup of one [`Store`] while the node
    //! keeps serving, and [`verify`] checks it. [`restore`] prepares a new cluster from a backup,
    //! and [`force_new_cluster`] from the data directory of a surviving node.
    //!
    //! # Examples
    //!
    //! ```
    //! use greenroom::cluster::Cluster;
    //! use greenroom::cluster::backup::Store;
    //!
    //! async fn back_up(cluster: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
    //!     let mut bytes = Vec::new(); // Or any other `AsyncWrite`.
    //!     cluster.backup(Store::Replicated, &mut bytes).await?;
    //!
    //!     std::fs::write("shop.backup", bytes)?;
    //!     Ok(())
    //! }
    //! ```
    //!
    //! The guide is `docs/cluster/backup.md` in the repository.

    #[doc(inline)]
    pub use greenroom_cluster::backup::{
        BackupInfo, ClusterBackupError, RecoveredLog, Recovery, Store, Transfer, TransferProgress,
        TransferredType, force_new_cluster, restore, verify,
    };
    #[doc(inline)]
    pub use greenroom_durable::backup::BackupError;
}
