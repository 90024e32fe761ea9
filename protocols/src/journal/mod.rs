//! Durable record storage with group commit and checksums.
//!
#![doc = include_str!("../../../docs/protocols/journal.md")]

mod checkpointed_log;
#[cfg(feature = "testkit")]
mod conformance;
mod epoch;
mod file;
mod group_commit;
mod memory;
mod offline;
#[cfg(feature = "postgres")]
mod postgres;
mod record_format;
mod scan;
mod state_directory;
mod storage;
mod store;

pub(crate) use checkpointed_log::CheckpointedLog;
#[cfg(feature = "testkit")]
pub use conformance::run_conformance_suite;
pub(crate) use epoch::{begin_epoch, cluster_id_of, token_floor};
pub use file::{Directory, FileStorage};
pub(crate) use group_commit::WriteCompleted;
pub use memory::{MemoryDisk, MemoryStorage};
pub(crate) use offline::{OfflineStore, RESTORE_MARKER};
#[cfg(feature = "postgres")]
pub use postgres::PostgresStorage;
pub(crate) use record_format::record_buffer;
pub use record_format::{CorruptRecord, CorruptionKind};
pub(crate) use scan::{MAX_SCAN_BACKLOG, Page, Scan};
pub(crate) use state_directory::StateDirectory;
pub use storage::{RecordKey, Storage, StorageError, WriteOp};
pub(crate) use store::{CLUSTER_ID_INDEX, OWNER_KEYSPACE, REPLICA_INDEX};
pub use store::{Journal, JournalError, JournalExt, JournalStore, PendingWrite, WriteBatch};
