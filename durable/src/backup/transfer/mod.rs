//! Moves the data of a stopped cluster to another store or another number of shards, through a
//! file. Applications use it through `ClusterBuilder`, which knows the names of the built-in logs.
//!
//! # Design
//!
//! Neither side runs a node. An export reads the records of the entity store, and copies the other
//! replicated journals, into which it also turns the logs in PostgreSQL and etcd. An import
//! restores those like a backup, so fencing tokens rise and old nodes are refused. It writes the
//! records with `COPY`, or as the first snapshot of a new log.

mod export;
mod file;
mod import;

pub use export::Export;
pub use file::{Transfer, TransferProgress, TransferredType, verify};
#[cfg(feature = "postgres")]
pub use import::LogDestination;
pub use import::{Import, is_unfinished};
