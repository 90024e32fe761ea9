//! [`PostgresStorage`]: journal storage in a PostgreSQL database, which outlives any one node.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::{BoxFuture, Either, select};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use super::record_format::verify_and_strip_trailer;
use super::storage::{RecordKey, Storage, StorageError, WriteOp};
use super::store::{NAME_INDEX, OWNER_KEYSPACE};
use crate::postgres_client::{
    Moves, Postgres, PostgresError, PostgresPool, PostgresTransaction, pipelined, retry,
};

const SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_journal (
        journal bigint, keyspace smallint, index bigint, record bytea NOT NULL,
        PRIMARY KEY (journal, keyspace, index)
    )";

/// The SQL statement that inserts or replaces records. Its parameters are arrays, so that any
/// number of records needs only one round trip.
const PUT: &str = "
    INSERT INTO greenroom_journal
        SELECT * FROM unnest($1::bigint[], $2::smallint[], $3::bigint[], $4::bytea[])
        ON CONFLICT (journal, keyspace, index) DO UPDATE SET record = excluded.record";

/// The SQL statement that deletes any number of single records, like [`PUT`].
const DELETE: &str = "
    DELETE FROM greenroom_journal WHERE (journal, keyspace, index)
        IN (SELECT * FROM unnest($1::bigint[], $2::smallint[], $3::bigint[]))";

/// Returns the SQL condition that selects `keys`, given the parameters of [`range_parameters`].
fn condition(keys: &RangeInclusive<RecordKey>) -> &'static str {
    let start = keys.start();
    let end = keys.end();
    if (start.journal, start.keyspace) == (end.journal, end.keyspace) {
        // With a row comparison, PostgreSQL scans to the end of the journal.
        "journal = $1 AND keyspace = $2 AND index BETWEEN $3 AND $6"
    } else {
        "(journal, keyspace, index) BETWEEN ($1, $2, $3) AND ($4, $5, $6)"
    }
}

/// Returns a query for at most `$7` records, which stops after the one that exceeds `$8` bytes.
fn read_query(keys: &RangeInclusive<RecordKey>) -> String {
    format!(
        "SELECT journal, keyspace, index, record FROM (
            SELECT *, sum(length(record)) OVER (ORDER BY journal, keyspace, index) AS total
            FROM greenroom_journal WHERE {} ORDER BY journal, keyspace, index LIMIT $7
        ) page WHERE total - length(record) <= $8 ORDER BY journal, keyspace, index",
        condition(keys)
    )
}

/// The query that reads a journal's owner epoch and write sequence number. `FOR SHARE` makes it
/// wait for a write in flight, such as the last one of a process that has just died.
const SELECT_OWNER: &str = "SELECT epoch, sequence FROM greenroom_owners WHERE name = $1 FOR SHARE";

/// The SQL statement that sets the owner epoch of the given journals, increments their write
/// sequence numbers, and locks their owner rows until the transaction ends.
const ADVANCE_SEQUENCE: &str = "
    INSERT INTO greenroom_owners AS it SELECT unnest($1::text[]), $2, 1
    ON CONFLICT ON CONSTRAINT greenroom_owners_pkey
    DO UPDATE SET epoch = $2, sequence = it.sequence + 1
    RETURNING name, sequence";

/// The SQL statement that records the shard with which a journal moves.
const REGISTER: &str =
    "INSERT INTO greenroom_journal_shards VALUES ($1, $2) ON CONFLICT DO NOTHING";

/// A [`Storage`] that holds journals in the table `greenroom_journal`. Nodes can share a database
/// if they use different journal names. See `docs/cluster/postgres.md` for outages, fencing and
/// an example.
#[derive(Debug)]
pub struct PostgresStorage {
    pool: Arc<PostgresPool>,
    reconnect_timeout: Duration,
    cluster_id: u8,
    /// 0 until the first write, if the pool is lazy.
    epoch: i64,
    /// The number of writes to each journal, as far as this storage knows. A write succeeds only if
    /// the database agrees, so it never builds on records that another owner has changed.
    sequences: BTreeMap<String, i64>,
    /// The journals that this storage has read but never written. Their cached write sequence
    /// numbers are discarded when they are claimed.
    unwritten: BTreeSet<String>,
}

/// The row of a journal in `greenroom_owners`. Both fields are 0 if the journal has no owner.
#[derive(Debug, Clone, Copy, Default)]
struct Owner {
    /// The epoch (fencing token) of the owner.
    epoch: i64,
    /// The write sequence number of the journal.
    sequence: i64,
}

impl From<PostgresError> for StorageError {
    fn from(error: PostgresError) -> Self {
        let mut converted = Self::new(error.to_string());
        converted.is_data_loss = matches!(error, PostgresError::DataLost(_));
        converted.with_source(error)
    }
}

impl PostgresStorage {
    #[doc(hidden)]
    pub const SCHEMA_SQL: &str = SCHEMA_SQL;

    /// Connects, and creates the tables if they do not exist. Uses one connection.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be reached or the tables cannot be created.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the tables may have been created.
    pub async fn open(postgres: &Postgres) -> Result<Self, PostgresError> {
        Self::open_boxed(postgres).await
    }

    fn open_boxed(postgres: &Postgres) -> BoxFuture<'_, Result<Self, PostgresError>> {
        Box::pin(async move {
            let pool = PostgresPool::open(postgres, 1, "10s").await?;
            let mut storage = Self::new(postgres, pool);
            storage.create_tables().await?;
            Ok(storage)
        })
    }

    fn new(postgres: &Postgres, mut pool: PostgresPool) -> Self {
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        Self {
            pool: Arc::new(pool),
            reconnect_timeout: postgres.reconnect_timeout,
            cluster_id: postgres.cluster_id,
            epoch: 0,
            sequences: BTreeMap::new(),
            unwritten: BTreeSet::new(),
        }
    }

    async fn create_tables(&mut self) -> Result<(), PostgresError> {
        if !self.pool.is_lazy() {
            self.pool
                .create_table("greenroom_journal", SCHEMA_SQL)
                .await?;

            // Only the claim of a shared journal raises the epoch to the cluster ID. That cannot be
            // undone, and a node with a wrong ID opens the database before it is refused.
            self.epoch = self.pool.new_epoch(0).await?;
        }

        Ok(())
    }

    async fn read_owner(&self, journal: &str) -> Result<Owner, PostgresError> {
        let transaction = self.pool.begin().await?;
        let row = transaction
            .query_typed_opt(SELECT_OWNER, &[(&journal, Type::TEXT)])
            .await?;

        // The observed write may have lost its connection before it reached the synchronous
        // standbys. Committing the row lock waits for them.
        transaction.finish("COMMIT").await?;

        let Some(row) = row else {
            return Ok(Owner::default());
        };
        Ok(Owner {
            epoch: row.try_get(0)?,
            sequence: row.try_get(1)?,
        })
    }

    /// Takes ownership of `journal`, so that further writes by its current owner fail, even if that
    /// owner is active. Returns the journal's new write sequence number.
    async fn take_over(&self, journal: &str) -> Result<i64, PostgresError> {
        let transaction = self.pool.begin().await?;
        let row = transaction
            .query_typed_one(
                ADVANCE_SEQUENCE,
                &[
                    (&vec![journal], Type::TEXT_ARRAY),
                    (&self.epoch, Type::INT8),
                ],
            )
            .await?;

        transaction.finish("COMMIT").await?;
        Ok(row.try_get(1)?)
    }

    /// Fails if the journals have moved to another database.
    async fn check_shard(
        &self,
        transaction: &PostgresTransaction,
        moves: Moves,
    ) -> Result<(), PostgresError> {
        let unfenced = self.pool.unfenced_shards(transaction, moves).await?;
        if unfenced.contains(&0) {
            return Ok(());
        }

        // An error of a node's own journal is fatal, so it waits for the restart instead.
        let moved = PostgresError::Moved(unfenced.end);
        Err(PostgresError::Unavailable(moved.to_string()))
    }

    /// Records the shard of `journal`, unless it has moved. Call it between learning the journal's
    /// write sequence number and the first write. A later move changes that number, so the writes
    /// need no check of their own.
    async fn register(&self, journal: u64) -> Result<(), PostgresError> {
        if !self.pool.is_lazy() {
            return Ok(());
        }

        let journal = to_signed(journal);
        let shard = 0_i64;
        let transaction = self.pool.begin().await?;

        self.check_shard(&transaction, Moves::Blocked).await?;
        transaction
            .execute_typed(REGISTER, &[(&journal, Type::INT8), (&shard, Type::INT8)])
            .await?;

        transaction.finish("COMMIT").await
    }

    /// Runs a query for records. A move deletes them only after its fence, so that is checked last.
    async fn select(
        &self,
        query: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, PostgresError> {
        let transaction = self.pool.begin().await?;
        let rows = transaction.query_typed(query, parameters).err_into();
        let check = self.check_shard(&transaction, Moves::Allowed);
        let (rows, ()) = pipelined(rows, check).await?;

        transaction.finish("ROLLBACK").await?;
        Ok(rows.iter().map(decode_row).collect::<Result<_, _>>()?)
    }

    /// Reads records, and remembers their journal's write sequence number, so that a later write
    /// can detect that another owner has written in between.
    async fn read_tracked(
        &mut self,
        keys: &RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, PostgresError> {
        let start = keys.start();
        let mut observed = None;
        let name = owner_key(start.journal);
        if start.journal == keys.end().journal && !self.sequences.contains_key(&name) {
            observed = Some(retry(self.reconnect_timeout, || self.read_owner(&name)).await?);
        }

        let records = retry(self.reconnect_timeout, || self.read_range(keys, max_bytes)).await?;

        // Ordinary writes do not change the recorded owner, so they must not defeat a claim.
        let is_claim = start.keyspace == OWNER_KEYSPACE && !records.is_empty();
        if is_claim {
            if self.unwritten.remove(&name) {
                self.sequences.remove(&name);
            }
        } else if let Some(owner) = observed {
            self.unwritten.insert(name.clone());
            self.sequences.insert(name, owner.sequence);
        }

        Ok(records)
    }

    async fn write_ops(&mut self, ops: &[WriteOp]) -> Result<(), StorageError> {
        if self.epoch == 0 {
            self.epoch = retry(self.reconnect_timeout, || self.pool.new_epoch(0)).await?;
        }

        let mut journals = Vec::new();

        // Sorted, so that competing owners lock in the same order.
        for journal in ops.iter().map(WriteOp::journal).collect::<BTreeSet<_>>() {
            let name = owner_key(journal);
            let is_new = !self.sequences.contains_key(&name);
            if is_new {
                let sequence = retry(self.reconnect_timeout, || self.take_over(&name)).await?;
                self.sequences.insert(name.clone(), sequence);
            }

            let was_only_read = self.unwritten.remove(&name);
            if was_only_read || is_new {
                retry(self.reconnect_timeout, || self.register(journal)).await?;
            }

            journals.push(name);
        }

        retry(self.reconnect_timeout, || {
            self.try_write_ops(&journals, ops)
        })
        .await??;

        for journal in journals {
            *self.sequences.entry(journal).or_default() += 1;
        }

        Ok(())
    }

    /// Applies `ops` in one transaction. The inner error means that this storage is fenced, or that
    /// the database has lost acknowledged writes.
    async fn try_write_ops(
        &self,
        journals: &[String],
        ops: &[WriteOp],
    ) -> Result<Result<(), StorageError>, PostgresError> {
        let transaction = self.pool.begin().await?;
        let owners = transaction
            .query_typed(
                ADVANCE_SEQUENCE,
                &[(&journals, Type::TEXT_ARRAY), (&self.epoch, Type::INT8)],
            )
            .await?;

        for row in owners {
            let journal: &str = row.try_get(0)?;
            let sequence: i64 = row.try_get(1)?;
            if sequence != self.sequences[journal] + 1 {
                self.check_shard(&transaction, Moves::Allowed).await?;
                transaction.finish("ROLLBACK").await?;

                let observed = self.read_owner(journal).await?;
                let label = self.label(journal, ops).await?;
                return Ok(self.resolve_conflict(journal, &label, observed));
            }
        }

        // Consecutive changes of single records share statements, with the last one for each key.
        let mut records = BTreeMap::new();
        for op in ops {
            match op {
                WriteOp::Put(key, record) => {
                    records.insert(*key, Some(&record[..]));
                }
                WriteOp::DeleteRange(keys) if keys.start() == keys.end() => {
                    records.insert(*keys.start(), None);
                }
                WriteOp::DeleteRange(keys) => {
                    apply(&transaction, std::mem::take(&mut records)).await?;
                    let start = columns(keys.start());
                    let end = columns(keys.end());
                    let remove = format!("DELETE FROM greenroom_journal WHERE {}", condition(keys));
                    transaction
                        .execute_typed(&remove, &range_parameters(&start, &end))
                        .await?;
                }
            }
        }

        apply(&transaction, records).await?;
        transaction.finish("COMMIT").await?;
        Ok(Ok(()))
    }

    /// Returns the name of a journal for error messages. Only a claimed journal has a recorded
    /// name; others are identified by `key`.
    async fn label(&self, key: &str, ops: &[WriteOp]) -> Result<String, PostgresError> {
        let journal = ops
            .iter()
            .map(WriteOp::journal)
            .find(|journal| owner_key(*journal) == key)
            .unwrap_or_default();
        let name_key = RecordKey {
            journal,
            keyspace: OWNER_KEYSPACE,
            index: NAME_INDEX,
        };

        let record = self.read_range(&(name_key..=name_key), 0).await?.pop();
        let name =
            record.and_then(|(_, record)| verify_and_strip_trailer(key, name_key, record).ok());

        Ok(match name {
            Some(name) => format!("journal {:?}", String::from_utf8_lossy(&name)),
            None => key.to_owned(),
        })
    }

    fn resolve_conflict(
        &self,
        journal: &str,
        label: &str,
        Owner { epoch, sequence }: Owner,
    ) -> Result<(), StorageError> {
        match sequence - self.sequences[journal] {
            // An earlier attempt committed, but its response was lost.
            1 if epoch == self.epoch => Ok(()),
            missing @ ..=-1 => Err(lost_writes(missing.unsigned_abs(), label)),
            _ => Err(StorageError::new(format!(
                "this process (epoch {}) is fenced: another one (epoch {epoch}) has taken over \
                 {label}; run one process per journal name",
                self.epoch
            ))),
        }
    }

    async fn read_range(
        &self,
        keys: &RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, PostgresError> {
        let start = columns(keys.start());
        let end = columns(keys.end());
        let max_bytes = i64::try_from(max_bytes).unwrap_or(i64::MAX);

        // Every record has a trailer with its key and checksum, so none is shorter than 16 bytes.
        let rows = max_bytes / 16 + 1;
        let mut parameters = range_parameters(&start, &end).to_vec();
        parameters.push((&rows, Type::INT8));
        parameters.push((&max_bytes, Type::INT8));

        self.select(&read_query(keys), &parameters).await
    }
}

fn lost_writes(count: u64, journal: &str) -> StorageError {
    PostgresError::DataLost(format!("{count} acknowledged writes to {journal}")).into()
}

fn owner_key(journal: u64) -> String {
    format!("journal {journal:x}")
}

/// A [`RecordKey`] as the values of its columns.
struct Columns {
    journal: i64,
    keyspace: i16,
    index: i64,
}

fn range_parameters<'a>(from: &'a Columns, to: &'a Columns) -> [(&'a (dyn ToSql + Sync), Type); 6] {
    [
        (&from.journal, Type::INT8),
        (&from.keyspace, Type::INT2),
        (&from.index, Type::INT8),
        (&to.journal, Type::INT8),
        (&to.keyspace, Type::INT2),
        (&to.index, Type::INT8),
    ]
}

fn decode_row(row: &Row) -> Result<(RecordKey, Vec<u8>), tokio_postgres::Error> {
    let key = RecordKey {
        journal: to_unsigned(row.try_get(0)?),
        keyspace: row.try_get::<_, i16>(1)? as u8,
        index: to_unsigned(row.try_get(2)?),
    };
    Ok((key, row.try_get(3)?))
}

/// Stores the `records` that are `Some`, and deletes the others.
async fn apply(
    transaction: &Client,
    records: BTreeMap<RecordKey, Option<&[u8]>>,
) -> Result<(), tokio_postgres::Error> {
    let values: Vec<_> = records.values().flatten().collect();
    for (statement, is_put) in [(DELETE, false), (PUT, true)] {
        let (journals, keyspaces, indices): (Vec<_>, Vec<_>, Vec<_>) = records
            .iter()
            .filter(|(_, record)| record.is_some() == is_put)
            .map(|(key, _)| columns(key))
            .map(|key| (key.journal, key.keyspace, key.index))
            .collect();

        let mut parameters: Vec<(&(dyn ToSql + Sync), _)> = vec![
            (&journals, Type::INT8_ARRAY),
            (&keyspaces, Type::INT2_ARRAY),
            (&indices, Type::INT8_ARRAY),
        ];
        if is_put {
            parameters.push((&values, Type::BYTEA_ARRAY));
        }

        if !journals.is_empty() {
            transaction.execute_typed(statement, &parameters).await?;
        }
    }

    Ok(())
}

/// Maps `u64` to `i64` by flipping the top bit, which preserves order. PostgreSQL has no unsigned
/// integers.
const fn to_signed(number: u64) -> i64 {
    (number ^ 1 << 63).cast_signed()
}

const fn to_unsigned(number: i64) -> u64 {
    number.cast_unsigned() ^ 1 << 63
}

const fn columns(key: &RecordKey) -> Columns {
    Columns {
        journal: to_signed(key.journal),
        keyspace: key.keyspace as i16,
        index: to_signed(key.index),
    }
}

/// Blocks the calling thread until the database `operation` completes, or fails if the Tokio
/// runtime shuts down first. Otherwise, an operation that is waiting out a database outage would
/// poll its timer after the shutdown and panic.
fn block_on<T>(operation: impl Future<Output = T>) -> Result<T, StorageError> {
    let runtime = Handle::current();
    let (_waiting, finished) = oneshot::channel::<()>();

    // The runtime cancels its tasks before it stops its timers.
    let cancelled = runtime.spawn(finished);
    match runtime.block_on(select(cancelled, pin!(operation))) {
        Either::Left(_) => Err(StorageError::new(
            "the Tokio runtime shut down before PostgreSQL responded".to_owned(),
        )),
        Either::Right((output, _)) => Ok(output),
    }
}

impl Storage for PostgresStorage {
    const BLOCKING: bool = true;

    fn write(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError> {
        block_on(self.write_ops(&ops))?
    }

    fn read(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
        // With this read, a store looks for an unfinished restore when it opens. It must not wait
        // for one of several databases, which only the tools of PostgreSQL restore.
        if self.pool.is_lazy() && keys == RecordKey::ALL && max_bytes == 0 {
            return Ok(Vec::new());
        }

        Ok(block_on(self.read_tracked(&keys, max_bytes))??)
    }

    fn cluster_id(&self) -> u8 {
        self.cluster_id
    }
}
