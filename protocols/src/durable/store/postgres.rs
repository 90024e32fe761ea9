//! [`PostgresEntityStore`]: an entity store in one or several PostgreSQL databases.
//!
//! # Design
//!
//! Each call is one transaction. A claim or a write locks the rows of its shards in ascending order
//! and its [`Counter`] last, so transactions cannot deadlock. The lock on a shard also protects its
//! records.
//!
//! A write is one call of a PL/pgSQL function, which keeps the plans of its statements. Planning
//! them took longer than running them, and prepared statements do not work behind every pooler.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::{try_join, try_join4};
use greenroom::System;
use parking_lot::Mutex;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use super::databases::Databases;
use super::{EntityStore, Owner, Page, Rejection, Scan, ShardWrite, StoreFuture};
use crate::journal::StorageError;
use crate::postgres_client::{Pool, Postgres, PostgresError, Transaction, retry};

const CONNECTIONS: usize = 4;

/// Below the limit of a remote message, so that every stored reply and message can be sent.
const MAX_WRITE_SIZE: usize = 3 << 20;

/// The size of a response after which a read adds no more records.
const MAX_READ_SIZE: i64 = 4 << 20;

/// The number of records that the scans of one read share. The server visits them even if they do
/// not fit in the response.
const MAX_READ_RECORDS: usize = 1 << 15;

/// The maximum wait for another process that is writing to the same shard.
const LOCK_TIMEOUT: &str = "10s";

/// The time limit for reconnecting to the database. It is shorter than the timeout of an `ask`, so
/// that callers get the cause of an outage.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit for a call, because TCP keepalive does not detect a server that is reachable but
/// hung. It is generous, because a write that always exceeds it would block its shard forever.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of write counters in a database, which bounds the rows that restarts leave behind.
/// Two stores that share one can miss a loss, but never invent one.
const WRITE_COUNTERS: u64 = 1 << 16;

/// An [`EntityStore`] in a PostgreSQL database. Entities survive the loss of all nodes and are as
/// durable as the database.
///
/// The store uses the tables `greenroom_entity_types`, `greenroom_shards`, `greenroom_records` and
/// `greenroom_owners`, by which it notices [lost writes](crate::postgres#lost-writes). Missing
/// tables are created, and so is the function `greenroom_write_v1`. If the store's role may not
/// create them, run [`SCHEMA_SQL`](Self::SCHEMA_SQL) with another role.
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

#[derive(Debug)]
struct Database {
    pool: Pool,
    /// The random number of the first counter. Further entity types take the following ones.
    first_counter: u64,
    counters: Mutex<BTreeMap<String, Arc<Counter>>>,
}

/// A row in `greenroom_owners` that counts this store's transactions for one entity type.
///
/// A database loses its most recent commits, so this one row stands for all shards of the type.
/// Each type has its own, because the row stays locked while a transaction commits.
#[derive(Debug)]
struct Counter {
    name: String,
    entity_type: String,
    /// The highest value that an acknowledged transaction has stored.
    acknowledged: AtomicI64,
}

/// The owner and the sequence number of each shard that has been claimed.
type Heads = BTreeMap<i64, (Owner, u64)>;

type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

impl PostgresEntityStore {
    /// The SQL statements that create the store's tables and its function.
    pub const SCHEMA_SQL: &'static str = SCHEMA_SQL;

    /// Opens the store, which uses up to four connections. See the [`postgres`](crate::postgres)
    /// module for an example.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be reached, or the tables cannot be created.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the tables may have been created.
    pub async fn open(system: &System, postgres: &Postgres) -> Result<Self, PostgresError> {
        let database = Database::new(system, postgres);
        with_timeout(Self::create_tables(&database.pool, postgres)).await?;
        Ok(Self {
            partitions: Arc::new([database]),
            databases: None,
        })
    }

    /// Returns a store with a [partition](EntityStore::partition_of) in each of `databases`. It
    /// uses up to four connections to each, and opens them on first use.
    #[must_use]
    pub fn partitioned(system: &System, databases: &Databases) -> Self {
        let list = databases.list().iter();
        Self {
            partitions: list.map(|it| Database::new(system, &it.postgres)).collect(),
            databases: Some(databases.clone()),
        }
    }

    /// Returns the database of a call, given its first shard. That rejects the shards of others.
    fn database(&self, shard: Option<u32>) -> &Database {
        &self.partitions[shard.map_or(0, |it| self.partition_of(it))]
    }

    /// Creates the missing tables.
    async fn create_tables(pool: &Pool, postgres: &Postgres) -> Result<(), PostgresError> {
        pool.create_schema(postgres).await?;
        for table in TABLES {
            pool.create_table(table, SCHEMA_SQL).await?;
        }
        pool.create_function("greenroom_write_v1", SCHEMA_SQL).await
    }
}

impl EntityStore for PostgresEntityStore {
    fn max_write_size(&self) -> usize {
        MAX_WRITE_SIZE
    }

    fn partition_of(&self, shard: u32) -> usize {
        self.databases.as_ref().map_or(0, |it| it.position(shard))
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
        entity_type: &'a str,
        writes: &'a [Arc<ShardWrite>],
    ) -> StoreFuture<'a, Result<(), Rejection>> {
        let database = self.database(writes.first().map(|it| it.shard));
        store_future(database.write(entity_type, writes))
    }

    fn read<'a>(&'a self, entity_type: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page> {
        let database = self.database(scans.first().map(|it| it.shard));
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
    let result = tokio::time::timeout(CALL_TIMEOUT, call).await;
    result
        .map_err(|_| PostgresError::Unavailable(format!("no response within {CALL_TIMEOUT:?}")))?
}

// The statements in each `try_join` are pipelined: they run in order, in one round trip.
impl Database {
    fn new(system: &System, postgres: &Postgres) -> Self {
        let mut pool = Pool::new(postgres, CONNECTIONS, LOCK_TIMEOUT);
        pool.on_begin(TRANSACTION_SETTINGS);
        Self {
            pool,
            first_counter: system.random() % WRITE_COUNTERS,
            counters: Mutex::default(),
        }
    }

    async fn begin(&self) -> Result<Transaction, PostgresError> {
        retry(RECONNECT_TIMEOUT, || self.pool.begin()).await
    }

    fn counter(&self, entity_type: &str) -> Arc<Counter> {
        let mut counters = self.counters.lock();
        let number = (self.first_counter + counters.len() as u64) % WRITE_COUNTERS;
        let counter = counters.entry(entity_type.to_owned()).or_insert_with(|| {
            Arc::new(Counter {
                name: format!("entity store {number}"),
                entity_type: entity_type.to_owned(),
                acknowledged: AtomicI64::new(0),
            })
        });
        Arc::clone(counter)
    }

    async fn claim(
        &self,
        entity_type: &str,
        shard_count: u32,
        claims: &[(u32, Owner)],
    ) -> Result<Vec<Result<u64, Rejection>>, PostgresError> {
        let (counter, name) = (self.counter(entity_type), entity_type.as_bytes());
        let transaction = self.begin().await?;
        let unfenced = self.pool.unfenced_shards(&transaction, true).await?;
        let stored_count = register_type(&transaction, name, shard_count).await?;
        if stored_count != shard_count {
            transaction.finish("ROLLBACK").await?;
            return Ok(vec![Err(Rejection::ShardCount(stored_count)); claims.len()]);
        }
        let allowed = || claims.iter().filter(|(shard, _)| unfenced.contains(shard));
        let shards: Vec<_> = allowed().map(|(shard, _)| i64::from(*shard)).collect();
        let epochs: Vec<_> = allowed().map(|(_, it)| it.epoch.cast_signed()).collect();
        let tokens: Vec<_> = allowed().map(|(_, it)| it.token.cast_signed()).collect();
        let parameters: [Parameter<'_>; 4] = [
            (&name, Type::BYTEA),
            (&shards, Type::INT8_ARRAY),
            (&epochs, Type::INT8_ARRAY),
            (&tokens, Type::INT8_ARRAY),
        ];
        let (_, heads) = try_join(
            transaction
                .execute_typed(CLAIM_SHARDS, &parameters)
                .err_into(),
            lock_shards(&transaction, name, &shards),
        )
        .await?;
        let count = counter.increment(&transaction).await?;
        transaction.finish("COMMIT").await?;
        counter.acknowledge(count);
        let results = claims
            .iter()
            .map(|&(shard, owner)| match unfenced.contains(&shard) {
                // The claim has been accepted if it is the stored one.
                true => owned_sequence(&heads, shard, owner),
                false => Err(Rejection::Moved(unfenced.end)),
            });
        Ok(results.collect())
    }

    async fn write(
        &self,
        entity_type: &str,
        writes: &[Arc<ShardWrite>],
    ) -> Result<Vec<Result<(), Rejection>>, PostgresError> {
        let (counter, name) = (self.counter(entity_type), entity_type.as_bytes());
        let (batch, acknowledged) = (Batch::new(writes), counter.acknowledged());
        let parameters: [Parameter<'_>; 13] = [
            (&name, Type::BYTEA),
            (&counter.name, Type::TEXT),
            (&acknowledged, Type::INT8),
            (&batch.shards, Type::INT8_ARRAY),
            (&batch.epochs, Type::INT8_ARRAY),
            (&batch.tokens, Type::INT8_ARRAY),
            (&batch.sequences, Type::INT8_ARRAY),
            (&batch.range_shards, Type::INT8_ARRAY),
            (&batch.range_starts, Type::BYTEA_ARRAY),
            (&batch.range_ends, Type::BYTEA_ARRAY),
            (&batch.record_shards, Type::INT8_ARRAY),
            (&batch.keys, Type::BYTEA_ARRAY),
            (&batch.values, Type::BYTEA_ARRAY),
        ];
        let row = self.pool.commit_one(WRITE, &parameters, RECONNECT_TIMEOUT);
        let row = row.await.map_err(|it| counter.explain(it, acknowledged))?;
        counter.acknowledge(row.try_get(0)?);
        let skipped = decode_skipped(&row)?;
        let result = |write: &Arc<ShardWrite>| match skipped.get(&i64::from(write.shard)) {
            None => Ok(()),
            Some(None) => Err(Rejection::Fenced(0)),
            Some(Some((owner, _))) if *owner != write.owner => Err(Rejection::Fenced(owner.epoch)),
            Some(Some((_, sequence))) if *sequence >= write.sequence => Ok(()),
            Some(Some((_, sequence))) => Err(Rejection::Gap(*sequence)),
        };
        Ok(writes.iter().map(result).collect())
    }

    async fn read(&self, entity_type: &str, scans: &[Scan]) -> Result<Vec<Page>, PostgresError> {
        let (counter, name) = (self.counter(entity_type), entity_type.as_bytes());
        let share = (MAX_READ_RECORDS / scans.len().max(1)).max(1);
        let shards: Vec<_> = scans.iter().map(|it| i64::from(it.shard)).collect();
        let starts: Vec<_> = scans.iter().map(|it| it.keys.start.as_slice()).collect();
        let ends: Vec<_> = scans.iter().map(|it| it.keys.end.as_slice()).collect();
        let limits: Vec<_> = scans.iter().map(|it| it.limit.min(share) as i64).collect();
        let parameters: [Parameter<'_>; 6] = [
            (&name, Type::BYTEA),
            (&shards, Type::INT8_ARRAY),
            (&starts, Type::BYTEA_ARRAY),
            (&ends, Type::BYTEA_ARRAY),
            (&limits, Type::INT8_ARRAY),
            (&MAX_READ_SIZE, Type::INT8),
        ];
        let counter_name: [Parameter<'_>; 1] = [(&counter.name, Type::TEXT)];
        let transaction = self.begin().await?;
        let acknowledged = counter.acknowledged();
        // The first statement is separate, so that the others take their snapshots after it. A
        // standby could be promoted between an earlier snapshot and this check. The shards are
        // checked last, because a move deletes their records only after it has fenced them.
        let (is_standby, count, rows, unfenced) = try_join4(
            transaction
                .query_typed_one("SELECT pg_is_in_recovery()", &[])
                .err_into(),
            transaction
                .query_typed_one(SELECT_COUNT, &counter_name)
                .err_into(),
            transaction
                .query_typed(SCAN_RECORDS, &parameters)
                .err_into(),
            self.pool.unfenced_shards(&transaction, false),
        )
        .await?;
        if scans.iter().any(|it| !unfenced.contains(&it.shard)) {
            transaction.finish("ROLLBACK").await?;
            return Err(PostgresError::Moved(unfenced.end));
        }
        let pages = rows.iter().map(decode_page);
        let pages = pages.collect::<Result<Vec<_>, _>>()?;
        if is_standby.try_get::<_, bool>(0)? {
            // An error closes the connection, so the next attempt can reach the primary.
            check_standby(scans, &pages)?;
        } else {
            counter.check(count.try_get(0)?, acknowledged)?;
        }
        transaction.finish("ROLLBACK").await?;
        Ok(pages)
    }
}

impl Counter {
    /// Returns the least value that a statement finds if it is sent after this call. A value that
    /// is loaded later could come from a transaction that the statement did not see.
    fn acknowledged(&self) -> i64 {
        self.acknowledged.load(Ordering::Acquire)
    }

    /// Fails if acknowledged transactions are missing.
    fn check(&self, stored: i64, acknowledged: i64) -> Result<(), PostgresError> {
        if stored < acknowledged {
            return Err(PostgresError::DataLost(format!(
                "{} acknowledged writes to the entities of type {:?}",
                acknowledged - stored,
                self.entity_type
            )));
        }
        Ok(())
    }

    /// Checks and counts `transaction`, and returns the value to [acknowledge](Self::acknowledge).
    async fn increment(&self, transaction: &Transaction) -> Result<i64, PostgresError> {
        let acknowledged = self.acknowledged();
        let parameters: [Parameter<'_>; 1] = [(&self.name, Type::TEXT)];
        let row = transaction.query_typed_one(COUNT_WRITE, &parameters);
        let count: i64 = row.await?.try_get(0)?;
        self.check(count - 1, acknowledged)?;
        Ok(count)
    }

    /// Converts the error by which the write function reports missing transactions.
    fn explain(&self, error: PostgresError, acknowledged: i64) -> PostgresError {
        let PostgresError::Request(cause) = &error else {
            return error;
        };
        let loss = cause.as_db_error().filter(|it| it.code().code() == "GR001");
        let stored = loss.and_then(|it| it.detail()?.parse().ok());
        let explained = stored.and_then(|it| self.check(it, acknowledged).err());
        explained.unwrap_or(error)
    }

    /// Records the value that a committed transaction has stored.
    fn acknowledge(&self, count: i64) {
        // Concurrent calls can get their responses in any order.
        self.acknowledged.fetch_max(count, Ordering::AcqRel);
    }
}

/// The writes of one call, as columns for `unnest`.
#[derive(Default)]
struct Batch<'a> {
    /// In ascending order, in which the rows are locked.
    shards: Vec<i64>,
    epochs: Vec<i64>,
    tokens: Vec<i64>,
    sequences: Vec<i64>,
    range_shards: Vec<i64>,
    range_starts: Vec<&'a [u8]>,
    range_ends: Vec<Vec<u8>>,
    record_shards: Vec<i64>,
    keys: Vec<&'a [u8]>,
    values: Vec<&'a [u8]>,
}

impl<'a> Batch<'a> {
    fn new(writes: &'a [Arc<ShardWrite>]) -> Self {
        let (mut batch, mut writes) = (Self::default(), Vec::from_iter(writes));
        writes.sort_unstable_by_key(|it| it.shard);
        writes.into_iter().for_each(|write| batch.push(write));
        batch
    }

    fn push(&mut self, write: &'a ShardWrite) {
        let shard = i64::from(write.shard);
        self.shards.push(shard);
        self.epochs.push(write.owner.epoch.cast_signed());
        self.tokens.push(write.owner.token.cast_signed());
        self.sequences.push(write.sequence.cast_signed());
        for keys in &write.deleted_ranges {
            self.delete(shard, &keys.start, keys.end.clone());
        }
        for (key, value) in &write.changes {
            if let Some(value) = value {
                self.record_shards.push(shard);
                self.keys.push(key);
                self.values.push(value);
            } else {
                // No key lies between `key` and `key` followed by a zero.
                let mut end = key.clone();
                end.push(0);
                self.delete(shard, key, end);
            }
        }
    }

    fn delete(&mut self, shard: i64, start: &'a [u8], end: Vec<u8>) {
        self.range_shards.push(shard);
        self.range_starts.push(start);
        self.range_ends.push(end);
    }
}

/// Returns the shards that the write function has skipped, with their heads if they were claimed.
fn decode_skipped(row: &Row) -> Result<BTreeMap<i64, Option<(Owner, u64)>>, PostgresError> {
    let numbers: Vec<Option<i64>> = row.try_get(1)?;
    let entries = numbers
        .as_chunks()
        .0
        .iter()
        .filter_map(|[shard, head @ ..]: &[_; 4]| {
            let head = match head.map(|it| it.map(i64::cast_unsigned)) {
                [Some(epoch), Some(token), Some(sequence)] => {
                    Some((Owner { epoch, token }, sequence))
                }
                _ => None,
            };
            Some(((*shard)?, head))
        });
    Ok(entries.collect())
}

/// Stores `shard_count` if the entity type is new, and returns the stored number.
async fn register_type(
    transaction: &Transaction,
    name: &[u8],
    shard_count: u32,
) -> Result<u32, PostgresError> {
    let shard_count = i64::from(shard_count);
    let parameters: [Parameter<'_>; 2] = [(&name, Type::BYTEA), (&shard_count, Type::INT8)];
    // One statement would not see the row of a concurrent claim that it has waited for.
    let (_, row) = try_join(
        transaction.execute_typed(INSERT_TYPE, &parameters),
        transaction.query_typed_one(SELECT_SHARD_COUNT, &parameters[..1]),
    )
    .await?;
    Ok(row.try_get::<_, i64>(0)? as u32)
}

async fn lock_shards(
    transaction: &Transaction,
    name: &[u8],
    shards: &[i64],
) -> Result<Heads, PostgresError> {
    let parameters: [Parameter<'_>; 2] = [(&name, Type::BYTEA), (&shards, Type::INT8_ARRAY)];
    let rows = transaction.query_typed(LOCK_SHARDS, &parameters).await?;
    let mut heads = Heads::new();
    for row in &rows {
        let number = |column: usize| row.try_get::<_, i64>(column).map(i64::cast_unsigned);
        let (epoch, token) = (number(1)?, number(2)?);
        heads.insert(row.try_get(0)?, (Owner { epoch, token }, number(3)?));
    }
    Ok(heads)
}

/// Returns the sequence number of `shard` if it belongs to `owner`.
fn owned_sequence(heads: &Heads, shard: u32, owner: Owner) -> Result<u64, Rejection> {
    match heads.get(&i64::from(shard)) {
        Some(&(stored, sequence)) if stored == owner => Ok(sequence),
        Some((stored, _)) => Err(Rejection::Fenced(stored.epoch)),
        None => Err(Rejection::Fenced(0)),
    }
}

/// Converts a row of [`SCAN_RECORDS`].
fn decode_page(row: &Row) -> Result<Page, PostgresError> {
    let keys: Vec<Vec<u8>> = row.try_get(1)?;
    let values: Vec<Vec<u8>> = row.try_get(2)?;
    Ok(Page {
        sequence: row.try_get::<_, i64>(0)?.cast_unsigned(),
        records: keys.into_iter().zip(values).collect(),
        has_more: row.try_get(3)?,
    })
}

/// Fails unless a standby has reached the sequence number of every scan. A caller would take an
/// older page for data loss, and a standby cannot know whether it has all acknowledged writes.
fn check_standby(scans: &[Scan], pages: &[Page]) -> Result<(), PostgresError> {
    for (scan, page) in scans.iter().zip(pages) {
        if scan.sequence.is_none_or(|needed| page.sequence < needed) {
            let reason = "the server is a standby, which may be behind the primary";
            return Err(PostgresError::Unavailable(reason.to_owned()));
        }
    }
    Ok(())
}

const TABLES: [&str; 4] = [
    "greenroom_entity_types",
    "greenroom_shards",
    "greenroom_records",
    "greenroom_owners",
];

/// Names are stored as `bytea`, because PostgreSQL's `text` cannot hold every string.
///
/// The function applies each write that has the stored owner and the next sequence number. For each
/// other one it returns four numbers: the shard, and the stored epoch, token and sequence number.
/// Nodes of several releases share it, so a change needs a new name.
///
/// It also counts a call that skips all writes. Their first commit may not have reached a
/// synchronous standby, and only a transaction that changes something waits for it.
///
/// `LATERAL` and `OFFSET 0` force one index lookup per shard or range, in the order of the arrays.
/// The rows to delete cannot move, because their shards are locked. `tableoid` is needed if the
/// table has been partitioned.
const SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_entity_types (
        entity_type bytea PRIMARY KEY, shard_count bigint NOT NULL
    );
    CREATE TABLE IF NOT EXISTS greenroom_shards (
        entity_type bytea, shard bigint, epoch bigint NOT NULL, token bigint NOT NULL,
        sequence bigint NOT NULL, PRIMARY KEY (entity_type, shard)
    );
    CREATE TABLE IF NOT EXISTS greenroom_records (
        entity_type bytea, shard bigint, key bytea, value bytea NOT NULL,
        PRIMARY KEY (entity_type, shard, key)
    );
    CREATE TABLE IF NOT EXISTS greenroom_owners (
        name text PRIMARY KEY, epoch bigint NOT NULL, sequence bigint NOT NULL
    );
    CREATE OR REPLACE FUNCTION greenroom_write_v1(
        type_name bytea, counter text, acknowledged bigint,
        shards bigint[], epochs bigint[], tokens bigint[], sequences bigint[],
        range_shards bigint[], lows bytea[], highs bytea[],
        record_shards bigint[], keys bytea[], new_values bytea[],
        OUT write_count bigint, OUT skipped_heads bigint[]
    ) LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
    DECLARE
        skipped bigint[] := '{}';
        found_head record;
    BEGIN
        skipped_heads := '{}';
        FOR found_head IN
            SELECT it.shard, head.* FROM unnest(shards, epochs, tokens, sequences)
                AS it(shard, epoch, token, sequence)
            LEFT JOIN LATERAL (
                SELECT epoch, token, sequence FROM greenroom_shards
                    WHERE entity_type = type_name AND shard = it.shard FOR UPDATE
            ) head ON true
            WHERE (head.epoch, head.token, head.sequence + 1)
                IS DISTINCT FROM (it.epoch, it.token, it.sequence)
        LOOP
            skipped := skipped || found_head.shard;
            skipped_heads := skipped_heads
                || ARRAY[found_head.shard, found_head.epoch, found_head.token, found_head.sequence];
        END LOOP;
        IF cardinality(range_shards) > 0 THEN
            DELETE FROM greenroom_records it
            USING unnest(range_shards, lows, highs) AS span(shard, low, high), LATERAL (
                SELECT tableoid, ctid FROM greenroom_records
                    WHERE entity_type = type_name AND shard = span.shard
                        AND key >= low AND key < high OFFSET 0
            ) inside
            WHERE span.shard <> ALL (skipped)
                AND it.ctid = inside.ctid AND it.tableoid = inside.tableoid;
        END IF;
        INSERT INTO greenroom_records
            SELECT type_name, *
                FROM unnest(record_shards, keys, new_values) AS it(shard, key, value)
                WHERE it.shard <> ALL (skipped)
            ON CONFLICT (entity_type, shard, key) DO UPDATE SET value = excluded.value;
        UPDATE greenroom_shards SET sequence = sequence + 1
            WHERE entity_type = type_name AND shard = ANY (shards) AND shard <> ALL (skipped);
        INSERT INTO greenroom_owners AS it VALUES (counter, 0, 1)
            ON CONFLICT (name) DO UPDATE SET sequence = it.sequence + 1
            RETURNING sequence INTO write_count;
        IF write_count <= acknowledged THEN
            RAISE 'acknowledged writes are missing'
                USING ERRCODE = 'GR001', DETAIL = write_count - 1;
        END IF;
    END $$";

/// A statement must see what was committed while an earlier one waited for a lock. The other
/// settings make plans independent of statistics, which are missing or stale while a table grows.
/// The planner also overestimates ranges, and would spend longer compiling than executing.
const TRANSACTION_SETTINGS: &str = "
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off";

const COUNT_WRITE: &str = "
    INSERT INTO greenroom_owners AS it VALUES ($1, 0, 1)
        ON CONFLICT (name) DO UPDATE SET sequence = it.sequence + 1 RETURNING sequence";

const SELECT_COUNT: &str = "
    SELECT coalesce(max(sequence), 0) FROM greenroom_owners WHERE name = $1";

const INSERT_TYPE: &str = "
    INSERT INTO greenroom_entity_types VALUES ($1, $2) ON CONFLICT DO NOTHING";

const SELECT_SHARD_COUNT: &str = "
    SELECT shard_count FROM greenroom_entity_types WHERE entity_type = $1";

/// Records each owner, unless the stored epoch is higher. Epochs are compared as unsigned numbers.
/// Rows that stay unchanged are locked too.
const CLAIM_SHARDS: &str = "
    INSERT INTO greenroom_shards AS it
        SELECT $1, shard, epoch, token, 0 FROM unnest($2, $3, $4) AS claim(shard, epoch, token)
        ORDER BY shard
    ON CONFLICT (entity_type, shard) DO UPDATE SET epoch = excluded.epoch, token = excluded.token
        WHERE (it.epoch < 0, it.epoch) <= (excluded.epoch < 0, excluded.epoch)";

const LOCK_SHARDS: &str = "
    SELECT shard, epoch, token, sequence FROM greenroom_shards
        WHERE entity_type = $1 AND shard = ANY ($2) ORDER BY shard FOR UPDATE";

const WRITE: &str = "
    SELECT * FROM greenroom_write_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13)";

/// Returns one row per scan: the shard's sequence number, the keys, the values, and whether records
/// were left out. It is one statement, so all of them come from one snapshot.
///
/// A record `fits` if it is within the limit of its scan, and the records before it have fewer than
/// `$6` bytes, so the first one always does. `length` does not fetch a large value.
const SCAN_RECORDS: &str = "
    SELECT coalesce((
            SELECT sequence FROM greenroom_shards WHERE entity_type = $1 AND shard = found.shard
        ), 0),
        coalesce(array_agg(key ORDER BY key) FILTER (WHERE fits), '{}'),
        coalesce(array_agg(value ORDER BY key) FILTER (WHERE fits), '{}'),
        count(key) > count(key) FILTER (WHERE fits)
    FROM (
        SELECT ordinal, shard, key, value, is_wanted AND sum(size) FILTER (WHERE is_wanted)
            OVER (ORDER BY ordinal, key ROWS UNBOUNDED PRECEDING) - size < $6 AS fits
        FROM unnest($2, $3, $4, $5) WITH ORDINALITY AS scan(shard, low, high, most, ordinal)
        LEFT JOIN LATERAL (
            SELECT key, value, length(key) + length(value) AS size,
                row_number() OVER (ORDER BY key ROWS UNBOUNDED PRECEDING) <= most AS is_wanted
            FROM greenroom_records
            WHERE entity_type = $1 AND shard = scan.shard AND key >= low AND key < high
            ORDER BY key LIMIT most + 1
        ) records ON true
    ) found
    GROUP BY ordinal, shard ORDER BY ordinal";
