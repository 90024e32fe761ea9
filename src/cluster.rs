//! One builder for a Greenroom cluster.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_cluster::{
    Cluster, ClusterBuilder, ClusterError, Election, Lock, NotReady, Retired, guide,
};
#[doc(inline)]
pub use greenroom_protocols::{
    ConfigError, inspect::Sample, inspect::Statistics, journal::Journal,
};

pub mod backup {
    //! Online backups, and disaster recovery from a backup or from one surviving node.
    //!
    //! Start with the [guide].

    #[doc(inline)]
    pub use greenroom_cluster::backup::{
        BackupInfo, ClusterBackupError, RecoveredLog, Recovery, Store, Transfer, TransferProgress,
        TransferredType, force_new_cluster, guide, restore, verify,
    };
    #[doc(inline)]
    pub use greenroom_protocols::backup::BackupError;
}
