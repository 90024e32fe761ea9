//! Durable record storage with group commit and checksums.
//!
#![doc = include_str!("../../docs/journal.md")]

mod checkpoint;
#[cfg(feature = "testkit")]
mod conformance;
mod memory;
#[cfg(feature = "postgres")]
mod postgres;
mod record;
#[cfg(feature = "redb")]
mod redb;
mod storage;
mod store;
mod writer;

pub(crate) use checkpoint::CheckpointedLog;
#[cfg(feature = "testkit")]
pub use conformance::run_conformance_suite;
pub use memory::{MemoryDisk, MemoryStorage};
#[cfg(feature = "postgres")]
pub use postgres::PostgresStorage;
pub use record::{CorruptRecord, CorruptionKind};
#[cfg(feature = "redb")]
pub use redb::RedbStorage;
pub use storage::{RecordKey, Storage, StorageError, WriteOp};
pub use store::{Journal, JournalError, JournalStore, PendingWrite, WriteBatch};
pub(crate) use writer::WriteCompleted;
