//! Durable record storage with group commit and checksums.
//!
#![doc = include_str!("../../docs/journal.md")]

mod checkpointed_log;
#[cfg(feature = "testkit")]
mod conformance;
mod epoch;
mod group_commit;
mod memory;
#[cfg(feature = "postgres")]
mod postgres;
mod record_format;
#[cfg(feature = "redb")]
mod redb;
mod storage;
mod store;

pub(crate) use checkpointed_log::CheckpointedLog;
#[cfg(feature = "testkit")]
pub use conformance::run_conformance_suite;
pub(crate) use epoch::begin_epoch;
pub(crate) use group_commit::WriteCompleted;
pub use memory::{MemoryDisk, MemoryStorage};
#[cfg(feature = "postgres")]
pub use postgres::PostgresStorage;
pub use record_format::{CorruptRecord, CorruptionKind};
#[cfg(feature = "redb")]
pub use redb::RedbStorage;
pub use storage::{RecordKey, Storage, StorageError, WriteOp};
pub use store::{Journal, JournalError, JournalStore, PendingWrite, WriteBatch};
