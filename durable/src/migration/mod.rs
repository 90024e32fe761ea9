//! The chain of steps that turns the data of each released format into that of the newest one.
//!
//! # Design
//!
//! A step is a pure function from a record to its new value, and some SQL. It has its own copies of
//! the types that it reads and writes, and imports nothing from the engine. So the engine knows
//! only the newest format, and a change to it cannot alter a step.
//!
//! No store is ever partly migrated, so a crash needs no recovery:
//!
//! | Data | When the chain runs |
//! | --- | --- |
//! | The embedded store, and its backups | As a replica reads an old snapshot or command |
//! | PostgreSQL | In one transaction for each database, which also fences the old release |
//! | An export | As it is written from an old database, and as an old file is imported |
//!
//! The `greenroom-cluster` crate first waits until the old nodes have stopped, and fences them in
//! the data directory and in etcd. The other journals, logs and keys have not changed.
//!
//! To add a format, raise `records::FORMAT`, append a step to `chain.rs`, and give the SQL
//! functions the new number.

mod chain;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
mod to_format_2;

pub(crate) use chain::{Migration, NEWEST_FORMAT, ShardMigrations};
