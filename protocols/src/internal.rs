//! What `greenroom-durable` builds on, besides the public modules. Any release can change it.

pub use crate::compact_encoding::{from_bytes, take_from_bytes};
pub use crate::descriptors::{Reserve, with_descriptor};
pub use crate::host::retry::retry_delay;
pub use crate::journal::barrier::Substitute;
pub use crate::journal::epoch::{cluster_id_of, token_floor};
pub use crate::journal::offline::{OfflineStore, RESTORE_MARKER};
pub use crate::journal::scan::{MAX_SCAN_BACKLOG, Page, Scan};
pub use crate::journal::store::{CLUSTER_ID_INDEX, NAME_INDEX, OWNER_INDEX, OWNER_KEYSPACE};
#[cfg(feature = "postgres")]
pub use crate::postgres_client::pool::{Moves, pipelined, retry};
#[cfg(feature = "postgres")]
pub use crate::postgres_client::privileges::private_schema_sql;
#[cfg(feature = "postgres")]
pub use crate::postgres_client::{Coordination, OWNERS_SCHEMA_SQL, placement};
#[cfg(feature = "postgres")]
pub use crate::replicated_log::external::conversion::ConvertedLog;
#[cfg(feature = "postgres")]
pub use crate::replicated_log::external::export::ExportedLog;
pub use crate::replicated_log::offline::dump::{
    DumpError, JournalInfo, JournalItem, dump_journal, list_journals,
};
pub use crate::replicated_log::offline::recovery::StoppedReplica;
pub use crate::replicated_log::proxy::Query;
pub use crate::replicated_log::raft::journal::{MAX_RESIDENT_BYTES, PURGE_KEYSPACE};
pub use crate::replicated_log::raft::stats::{LatencyBucket, ReplicaInfo};
pub use crate::replicated_log::snapshot::backup::SnapshotBackup;
pub use crate::replicated_log::snapshot::damage::Damage;
pub use crate::replicated_log::snapshot::file::SnapshotFile;
pub use crate::statistics::{Sample, Statistics, sample_value, samples};
