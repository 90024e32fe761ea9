//! Durable record storage with group commit and checksums.
//!
//! A [`Journal`] is an ordered store of records that survive a crash. Each record is addressed by a
//! keyspace and an index, and all changes in one [`WriteBatch`] are applied atomically. The
//! journals of a [`JournalStore`] share one [`Storage`], such as a [`FileStorage`], and its fsyncs.
//! A `Cluster` opens its journals itself.
//!
//! # Examples
//!
//! ```
//! use greenroom::unstable::journal::{Journal, JournalError, JournalExt, WriteBatch};
//!
//! const ORDERS: u8 = 0; // A keyspace.
//!
//! async fn store_order(journal: &Journal, index: u64) -> Result<(), JournalError> {
//!     let mut batch = WriteBatch::default();
//!     batch.put(ORDERS, index, b"3 apples".to_vec());
//!
//!     journal.write(batch).await?; // The batch is now durable.
//!     Ok(())
//! }
//! ```
//!
//! The guide is `docs/cluster/logs.md#journals` in the repository.

pub(crate) mod barrier;
mod checkpointed_log;
#[cfg(feature = "testkit")]
mod conformance;
pub(crate) mod epoch;
mod file;
mod group_commit;
mod memory;
pub(crate) mod offline;
#[cfg(feature = "postgres")]
mod postgres;
#[doc(hidden)] // For the other crates and the `greenroom` command.
pub mod private_files;
mod record_format;
pub(crate) mod scan;
mod state_directory;
mod storage;
pub(crate) mod store;

pub(crate) use checkpointed_log::CheckpointedLog;
#[cfg(feature = "testkit")]
pub use conformance::run_conformance_suite;
pub(crate) use epoch::{begin_epoch, cluster_id_of, token_floor};
pub use file::{Directory, FileStorage};
pub(crate) use group_commit::WriteCompleted;
pub use memory::{MemoryDisk, MemoryStorage};
pub(crate) use offline::OfflineStore;
#[cfg(feature = "postgres")]
pub use postgres::PostgresStorage;
pub(crate) use record_format::record_buffer;
pub use record_format::{CorruptRecord, CorruptionKind};
pub(crate) use state_directory::StateDirectory;
pub use storage::{RecordKey, Storage, StorageError, WriteOp};
pub use store::{Journal, JournalError, JournalExt, JournalStore, PendingWrite, WriteBatch};
pub(crate) use store::{NAME_INDEX, OWNER_INDEX, OWNER_KEYSPACE, REPLICA_INDEX};
