//! [`PostgresEntityStore`]: an entity store in one or several PostgreSQL databases.
//!
//! # Design
//!
//! A typical write adds one event to each of many shards. To lock and update the row of each shard
//! would cost more than the events, and each update leaves a dead row, which later ones must pass
//! while a snapshot is open. So a write changes only its records, and inserts one row into
//! `greenroom_writes` with the sequence numbers and the appended bytes of all its shards.
//!
//! The process, or *writer*, knows the owners and sequence numbers of its shards, and checks them
//! itself. That knowledge is valid as long as the rows of its latest writes exist, which each write
//! checks under a shared advisory lock. A claim takes the locks of the previous writers
//! exclusively, and merges their rows into the other tables. That fences them until they have read
//! their shards again. A writer does the same to itself after a write with an unknown outcome, and
//! to keep the table small. Missing rows that were not merged have been lost.
//!
//! A write or a read is one call of a PL/pgSQL function, which keeps the plans of its statements.
//! Planning them took longer than running them, and prepared statements do not work behind every
//! pooler.

pub(super) mod bulk;
mod database;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use greenroom::System;
use greenroom_protocols::journal::StorageError;
use greenroom_protocols::postgres::{Postgres, PostgresError};

use self::database::{Database, MAX_READ_SIZE};
use super::databases::Databases;
use super::{EntityStore, Owner, Page, Rejection, Scan, ShardWrite, StoreFuture};
use crate::migration::postgres::Migrator;

const CONNECTIONS: usize = 4;

const SCHEMA_SQL: &str = concat!(include_str!("tables.sql"), include_str!("views.sql"));

/// Below the limit of a remote message, so that every stored reply and message can be sent.
const MAX_WRITE_SIZE: usize = 3 << 20;

/// The time limit for a call, because TCP keepalive does not detect a server that is reachable but
/// hung. It is generous, because a write that always exceeds it would block its shard forever.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// An [`EntityStore`] in a PostgreSQL database. Entities survive the loss of all nodes and are as
/// durable as the database.
///
/// The store notices lost writes. Its tables, functions and views are created if they are missing.
/// If its role may not create them, run [`SCHEMA_SQL`](Self::SCHEMA_SQL) with another role. See
/// `docs/cluster/backup.md#lost-writes-in-postgresql` and
/// `docs/cluster/postgres.md#reading-the-data`.
///
/// One store serves all entity types of a node, and one write can have up to 3 MiB. Clones share
/// their connections.
///
/// If the log of the shard coordinator is lost, epochs start again and the store rejects all claims
/// as [fenced](Rejection::Fenced). Stop all nodes, and run `UPDATE greenroom_shards SET epoch = 0`.
#[derive(Debug, Clone)]
pub struct PostgresEntityStore {
    partitions: Arc<[Database]>,
    databases: Option<Databases>,
}

impl PostgresEntityStore {
    /// The SQL statements that create the store's tables, functions and views. Unlike
    /// [`open`](Self::open), they leave the default privileges to the role that runs them.
    pub const SCHEMA_SQL: &'static str = SCHEMA_SQL;

    /// Opens the store, which uses up to four connections. It migrates the tables of an earlier
    /// release, after which the nodes of that release can no longer use them.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be reached, or the tables cannot be created.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the tables may have been created.
    pub async fn open(system: &System, postgres: &Postgres) -> Result<Self, PostgresError> {
        let migrator = Migrator::new(postgres);
        if with_timeout(migrator.is_outdated()).await? {
            Box::pin(migrator.run(SCHEMA_SQL)).await?;
        }

        let database = Database::new(system, postgres);
        with_timeout(database.create_tables(postgres)).await?;
        Ok(Self {
            partitions: Arc::new([database]),
            databases: None,
        })
    }

    /// Returns a store with a [partition](EntityStore::partition_of) in each of `databases`. It
    /// uses up to four connections to each, and opens them on first use.
    #[must_use]
    pub fn partitioned(system: &System, databases: &Databases) -> Self {
        let partitions = databases
            .list()
            .iter()
            .map(|database| Database::new(system, &database.postgres))
            .collect();
        Self {
            partitions,
            databases: Some(databases.clone()),
        }
    }

    /// Returns the database of a call, given its first shard. That rejects the shards of others.
    fn database(&self, shard: Option<u32>) -> &Database {
        let partition = shard.map_or(0, |shard| self.partition_of(shard));
        &self.partitions[partition]
    }
}

impl EntityStore for PostgresEntityStore {
    fn max_write_size(&self) -> usize {
        MAX_WRITE_SIZE
    }

    fn max_concurrent_writes(&self) -> usize {
        // One connection is left for reads.
        CONNECTIONS - 1
    }

    fn buffer_size(&self) -> usize {
        // A connection keeps the buffers of its largest request and its largest response.
        self.partitions.len() * CONNECTIONS * (MAX_WRITE_SIZE + MAX_READ_SIZE as usize)
    }

    fn partition_of(&self, shard: u32) -> usize {
        self.databases
            .as_ref()
            .map_or(0, |databases| databases.position(shard))
    }

    fn claim<'a>(
        &'a self,
        entity_type: &'a str,
        shard_count: u32,
        claims: &'a [(u32, Owner)],
    ) -> StoreFuture<'a, Result<u64, Rejection>> {
        let database = self.database(claims.first().map(|(shard, _)| *shard));
        store_future(database.claim(entity_type, shard_count, claims))
    }

    fn write<'a>(
        &'a self,
        writes: &'a [Arc<ShardWrite>],
    ) -> StoreFuture<'a, Result<(), Rejection>> {
        let database = self.database(writes.first().map(|write| write.shard));
        store_future(database.write(writes))
    }

    fn read<'a>(&'a self, entity_type: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page> {
        let database = self.database(scans.first().map(|scan| scan.shard));
        store_future(database.read(entity_type, scans))
    }
}

fn store_future<'a, T: 'a>(
    call: impl Future<Output = Result<Vec<T>, PostgresError>> + Send + 'a,
) -> StoreFuture<'a, T> {
    let convert = |error| match error {
        PostgresError::Moved(first) => StorageError::from_error(Rejection::Moved(first)),
        error => StorageError::from(error),
    };
    Box::pin(async move { with_timeout(call).await.map_err(convert) })
}

/// Fails after [`CALL_TIMEOUT`]. Dropping `call` closes the connection of its transaction.
async fn with_timeout<T>(
    call: impl Future<Output = Result<T, PostgresError>>,
) -> Result<T, PostgresError> {
    let late = |_| PostgresError::Unavailable(format!("no response within {CALL_TIMEOUT:?}"));
    tokio::time::timeout(CALL_TIMEOUT, call)
        .await
        .map_err(late)?
}
