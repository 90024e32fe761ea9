//! [`Database`]: the calls of the entity store to one database.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use greenroom::System;
use greenroom_protocols::internal::placement::{self, Placement};
use greenroom_protocols::internal::{Moves, pipelined, retry};
use greenroom_protocols::postgres::{Postgres, PostgresError, PostgresPool, PostgresTransaction};
use parking_lot::Mutex;
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{FromSql, ToSql, Type};

use super::writer::{Expected, Head, Writer};
use super::{CONNECTIONS, SCHEMA_SQL};
use crate::store::records::successor;
use crate::store::{Owner, Page, Rejection, Scan, ShardWrite, UNKNOWN_FORMAT, has_tail};

/// The size of a response after which a read adds no more records.
pub(super) const MAX_READ_SIZE: i64 = 4 << 20;

/// The most records in a page.
const MAX_PAGE_LEN: usize = 1 << 15;

/// The maximum wait for another process that is writing or claiming.
const LOCK_TIMEOUT: &str = "10s";

/// The time limit for reconnecting to the database. It is shorter than the timeout of an `ask`, so
/// that callers get the cause of an outage.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A statement must see what was committed while an earlier one waited for a lock. The other
/// settings make plans independent of statistics, which are missing or stale while a table grows.
/// The planner also overestimates ranges, and would spend longer compiling than executing.
const TRANSACTION_SETTINGS: &str = "
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off";

const CLAIM: &str = "SELECT * FROM greenroom_claim_v3($1, $2, $3, $4, $5, $6, $7, $8, $9)";

/// Returns the shards in `$2` and `$3`, and with `$4` all those of the writer `$1`.
const SELECT_HEADS: &str = "
    SELECT head.* FROM unnest($2, $3) AS it(entity_type, shard), LATERAL (
        SELECT * FROM greenroom_shards WHERE entity_type = it.entity_type AND shard = it.shard
        OFFSET 0
    ) head
    UNION ALL SELECT * FROM greenroom_shards WHERE $4 AND writer = $1";

type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

#[derive(Debug)]
pub(super) struct Database {
    pool: PostgresPool,
    /// The quoted name of the schema.
    schema: Option<String>,
    placement: Option<Arc<Placement>>,
    write_sql: String,
    read_sql: String,
    /// The random ID of this writer.
    id: i64,
    writer: Mutex<Writer>,
    /// Shared during a write, and exclusive during a merge.
    turn: RwLock<()>,
    /// Whether the server's defaults are unsafe, so that a write must begin by changing them.
    needs_settings: AtomicBool,
}

/// What a merge is for.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    Claim {
        entity_type: &'a str,
        shard_count: u32,
        claims: &'a [(u32, Owner)],
    },
    /// To read the heads of these writes, and of all shards of this writer.
    Refresh(&'a [Arc<ShardWrite>]),
    /// To keep `greenroom_writes` small.
    Cleanup,
}

impl Database {
    pub(super) fn new(system: &System, postgres: &Postgres) -> Self {
        let mut pool = PostgresPool::new(postgres, CONNECTIONS, LOCK_TIMEOUT);
        pool.on_begin(TRANSACTION_SETTINGS);

        let call = |function: &str, parameters: usize| {
            let schema = postgres.quoted_schema().map(|schema| format!("{schema}."));
            let parameters: Vec<_> = (1..=parameters)
                .map(|number| format!("${number}"))
                .collect();
            format!(
                "{}{function}({})",
                schema.unwrap_or_default(),
                parameters.join(",")
            )
        };

        #[allow(
            clippy::disallowed_methods,
            reason = "two processes with the same seed must not share an ID"
        )]
        let id = RandomState::new().hash_one(system.random()).cast_signed();

        Self {
            pool,
            schema: postgres.quoted_schema().map(str::to_owned),
            placement: postgres.placement().cloned(),
            write_sql: format!("SELECT {}", call("greenroom_write_v3", 21)),
            read_sql: format!("SELECT * FROM {}", call("greenroom_read_v3", 13)),
            id,
            writer: Mutex::default(),
            turn: RwLock::default(),
            needs_settings: AtomicBool::new(false),
        }
    }

    /// Creates the tables, unless they exist. Those of a later release are left as they are.
    pub(super) async fn create_tables(&self, postgres: &Postgres) -> Result<(), PostgresError> {
        self.pool.create_schema(postgres).await?;
        self.pool
            .create_table("greenroom_shards", SCHEMA_SQL)
            .await?;
        self.read("", &[]).await.map(drop)
    }

    async fn begin(&self) -> Result<PostgresTransaction, PostgresError> {
        retry(RECONNECT_TIMEOUT, || self.pool.begin()).await
    }

    pub(super) async fn claim(
        &self,
        entity_type: &str,
        shard_count: u32,
        claims: &[(u32, Owner)],
    ) -> Result<Vec<Result<u64, Rejection>>, PostgresError> {
        let turn = self.exclusive_turn().await?;
        let transaction = self.begin().await?;
        let unfenced = self
            .pool
            .unfenced_shards(&transaction, Moves::Blocked)
            .await?;

        let allowed = claims.iter().filter(|(shard, _)| unfenced.contains(shard));
        let allowed: Vec<_> = allowed.copied().collect();
        let purpose = Purpose::Claim {
            entity_type,
            shard_count,
            claims: &allowed,
        };
        let stored_count = self.merge(&turn, transaction, purpose).await?;

        let writer = self.writer.lock();
        let result = |&(shard, owner)| match stored_count {
            Some(count) if count != shard_count => Err(Rejection::ShardCount(count)),
            _ if !unfenced.contains(&shard) => Err(Rejection::Moved(unfenced.end)),
            // The claim has been accepted if it is the stored one.
            _ => Ok(writer.owned(entity_type, shard, owner)?.sequence),
        };
        Ok(claims.iter().map(result).collect())
    }

    /// Waits until no write runs. It connects first, so that calls do not fail one after the other
    /// during an outage.
    async fn exclusive_turn(&self) -> Result<RwLockWriteGuard<'_, ()>, PostgresError> {
        drop(retry(RECONNECT_TIMEOUT, || self.pool.get()).await?);
        Ok(self.turn.write().await)
    }

    /// Merges the rows of this writer, after which none of its earlier writes can take effect.
    /// Returns the stored number of shards of a claimed type.
    async fn merge(
        &self,
        _turn: &RwLockWriteGuard<'_, ()>,
        transaction: PostgresTransaction,
        purpose: Purpose<'_>,
    ) -> Result<Option<u32>, PostgresError> {
        let mut name = None;
        let mut count = None;
        let mut types = Vec::new();
        let mut shards = Vec::new();
        let mut epochs = Vec::new();
        let mut tokens = Vec::new();
        match purpose {
            Purpose::Claim {
                entity_type,
                shard_count,
                claims,
            } => {
                name = Some(entity_type.as_bytes());
                count = Some(i64::from(shard_count));
                for (shard, owner) in claims {
                    types.push(entity_type.as_bytes());
                    shards.push(shard.cast_signed());
                    epochs.push(owner.epoch.cast_signed());
                    tokens.push(owner.token.cast_signed());
                }
            }
            Purpose::Refresh(writes) => {
                types.extend(writes.iter().map(|write| write.entity_type.as_bytes()));
                shards.extend(writes.iter().map(|write| write.shard.cast_signed()));
            }
            Purpose::Cleanup => {}
        }

        let (number, expected) = self.next_row(&[]);
        let claim: [Parameter<'_>; _] = [
            (&self.id, Type::INT8),
            (&number, Type::INT8),
            (&expected.predecessors, Type::INT8_ARRAY),
            (&expected.count, Type::INT8),
            (&name, Type::BYTEA),
            (&count, Type::INT8),
            (&shards, Type::INT4_ARRAY),
            (&epochs, Type::INT8_ARRAY),
            (&tokens, Type::INT8_ARRAY),
        ];
        let select: [Parameter<'_>; _] = [
            (&self.id, Type::INT8),
            (&types, Type::BYTEA_ARRAY),
            (&shards, Type::INT4_ARRAY),
            (&matches!(purpose, Purpose::Refresh(_)), Type::BOOL),
        ];

        // Pipelined, so that other writers do not wait for a round trip of this process.
        let queries = pipelined(
            transaction.query_typed_one(CLAIM, &claim),
            transaction.query_typed(SELECT_HEADS, &select),
        );
        let results = pipelined(queries, transaction.batch_execute("COMMIT")).await;
        let ((row, heads), ()) = results.map_err(|error| explain(error.into(), &expected))?;
        transaction.release()?;

        let mut writer = self.writer.lock();
        let write_count = row.try_get("write_count")?;
        let was_fenced = row.try_get("was_fenced")?;
        writer.on_merged(number, write_count, was_fenced);
        for head in &heads {
            self.set_head(&mut writer, head)?;
        }

        let stored_count: Option<i64> = row.try_get("stored_count")?;
        Ok(stored_count.map(|count| count as u32))
    }

    fn set_head(&self, writer: &mut Writer, row: &Row) -> Result<(), PostgresError> {
        let number = |column| row.try_get::<_, i64>(column).map(i64::cast_unsigned);
        let head = Head {
            owner: Owner {
                epoch: number("epoch")?,
                token: number("token")?,
            },
            sequence: number("sequence")?,
            is_own: row.try_get::<_, Option<i64>>("writer")? == Some(self.id),
            is_in_doubt: false,
        };

        let entity_type = String::from_utf8_lossy(row.try_get("entity_type")?);
        writer.set_head(entity_type.into_owned(), number("shard")? as u32, head);
        Ok(())
    }

    /// Returns the number of a row for `writes`, and what its transaction must find.
    fn next_row(&self, writes: &[&ShardWrite]) -> (i64, Expected) {
        let mut writer = self.writer.lock();
        writer.begin(writes);
        (writer.next_number(), writer.expected.clone())
    }

    /// Returns why a merge must precede `writes`, if one must.
    fn needed_merge<'a>(&self, writes: &'a [Arc<ShardWrite>]) -> Option<Purpose<'a>> {
        let writer = self.writer.lock();
        if writes.iter().any(|write| writer.check(write).is_some()) {
            Some(Purpose::Refresh(writes))
        } else {
            writer.is_merge_due().then_some(Purpose::Cleanup)
        }
    }

    pub(super) async fn write(
        &self,
        writes: &[Arc<ShardWrite>],
    ) -> Result<Vec<Result<(), Rejection>>, PostgresError> {
        // It is repeated only if another transaction has fenced this writer meanwhile.
        loop {
            let mut _turn = self.turn.read().await;
            if self.needed_merge(writes).is_some() {
                drop(_turn);
                let turn = self.exclusive_turn().await?;
                while let Some(purpose) = self.needed_merge(writes) {
                    let transaction = self.begin().await?;
                    Box::pin(self.merge(&turn, transaction, purpose)).await?;
                    if matches!(purpose, Purpose::Refresh(_)) {
                        break;
                    }
                }
                _turn = turn.downgrade();
            }

            let mut results = Vec::new();
            let mut next = Vec::new();
            for write in writes {
                let result = self.writer.lock().check(write);
                if result.is_none() {
                    next.push(&**write);
                }
                results.push(result.unwrap_or(Ok(())));
            }
            if next.is_empty() {
                return Ok(results);
            }

            let is_applied = self.send(&next).await?;
            if is_applied {
                return Ok(results);
            }
        }
    }

    /// Applies `writes`, and returns `false` if that has had no effect.
    async fn send(&self, writes: &[&ShardWrite]) -> Result<bool, PostgresError> {
        let (number, expected) = self.next_row(writes);

        let types: Vec<_> = writes
            .iter()
            .map(|write| write.entity_type.as_bytes())
            .collect();
        let shards: Vec<_> = writes
            .iter()
            .map(|write| write.shard.cast_signed())
            .collect();
        let sequences: Vec<_> = writes
            .iter()
            .map(|write| write.sequence.cast_signed())
            .collect();
        let replaces_tails: Vec<_> = writes.iter().map(|write| write.replaces_tail()).collect();
        let appends: Vec<_> = writes.iter().map(|write| &write.appended[..]).collect();

        let mut ranges = Pairs::default();
        let mut puts = Pairs::default();
        let mut inserts = Pairs::default();
        for write in writes {
            for keys in &write.deleted_ranges {
                ranges.push(write, &keys.start, keys.end.clone());
            }
            for (key, value) in &write.changes {
                match value {
                    Some(value) => puts.push(write, key, &value[..]),
                    None => ranges.push(write, key, successor(key)),
                }
            }
            for (key, value) in &write.inserts {
                inserts.push(write, key, &value[..]);
            }
        }

        let mut parameters: Vec<Parameter<'_>> = vec![
            (&self.schema, Type::TEXT),
            (&self.id, Type::INT8),
            (&number, Type::INT8),
            (&expected.predecessors, Type::INT8_ARRAY),
            (&types, Type::BYTEA_ARRAY),
            (&shards, Type::INT4_ARRAY),
            (&sequences, Type::INT8_ARRAY),
            (&replaces_tails, Type::BOOL_ARRAY),
            (&appends, Type::BYTEA_ARRAY),
        ];
        let changes = [ranges.parameters(), puts.parameters(), inserts.parameters()];
        parameters.extend(changes.into_iter().flatten());

        let sql = &self.write_sql;
        let row = if self.needs_settings.load(Ordering::Relaxed) {
            self.pool
                .commit_one(sql, &parameters, RECONNECT_TIMEOUT)
                .await?
        } else {
            self.pool.call(sql, &parameters, RECONNECT_TIMEOUT).await?
        };

        // The function returns null if the settings of the connection are unsafe.
        let is_applied: Option<bool> = row.try_get(0)?;
        match is_applied {
            Some(true) => self.writer.lock().acknowledge(number, &expected, writes),
            Some(false) => {}
            None => self.needs_settings.store(true, Ordering::Relaxed),
        }
        Ok(is_applied == Some(true))
    }

    pub(super) async fn read(
        &self,
        entity_type: &str,
        scans: &[Scan],
    ) -> Result<Vec<Page>, PostgresError> {
        // What is loaded later could come from a transaction that the snapshot does not have.
        let (expected, acknowledged) = {
            let writer = self.writer.lock();
            let sequence = |scan: &Scan| {
                let head = writer.head(entity_type, scan.shard);
                head.map_or(0, |head| head.sequence)
            };
            let acknowledged: Vec<_> = scans.iter().map(sequence).collect();
            (writer.expected.clone(), acknowledged)
        };

        let row = self.query(entity_type, scans, &expected).await?;
        if let Some(placement) = &self.placement {
            check_placement(placement, &row, scans)?;
        }

        let mut pages = decode_pages(&row, scans)?;
        let is_complete = check_count(row.try_get("write_count")?, &expected);
        if is_complete.is_ok() {
            for (page, sequence) in pages.iter_mut().zip(acknowledged) {
                page.sequence = page.sequence.max(sequence);
            }
        }

        let is_standby: bool = row.try_get("is_standby")?;
        if !is_standby {
            is_complete?;
        } else if let Err(error) = check_standby(scans, &pages) {
            // The next attempt can reach the primary only on a new connection.
            self.pool.close_idle();
            return Err(error);
        }
        Ok(pages)
    }

    async fn query(
        &self,
        entity_type: &str,
        scans: &[Scan],
        expected: &Expected,
    ) -> Result<Row, PostgresError> {
        let tails = scans.iter().filter(|scan| has_tail(&scan.keys));
        let tail_shards: Vec<_> = tails.map(|scan| scan.shard.cast_signed()).collect();
        let shards: Vec<_> = scans.iter().map(|scan| scan.shard.cast_signed()).collect();
        let starts: Vec<_> = scans.iter().map(|scan| &scan.keys.start[..]).collect();
        let ends: Vec<_> = scans.iter().map(|scan| &scan.keys.end[..]).collect();
        let limits: Vec<_> = scans
            .iter()
            .map(|scan| scan.limit.min(MAX_PAGE_LEN) as i64)
            .collect();
        let skips: Vec<_> = scans.iter().map(|scan| scan.skip.as_deref()).collect();

        let parameters: [Parameter<'_>; _] = [
            (&self.schema, Type::TEXT),
            (&self.id, Type::INT8),
            (&expected.predecessors, Type::INT8_ARRAY),
            (&expected.count, Type::INT8),
            (&self.placement.is_some(), Type::BOOL),
            (&MAX_READ_SIZE, Type::INT8),
            (&entity_type.as_bytes(), Type::BYTEA),
            (&tail_shards, Type::INT4_ARRAY),
            (&shards, Type::INT4_ARRAY),
            (&starts, Type::BYTEA_ARRAY),
            (&ends, Type::BYTEA_ARRAY),
            (&limits, Type::INT8_ARRAY),
            (&skips, Type::BYTEA_ARRAY),
        ];

        // A connection that the server has closed shows only when it is used.
        let call = || {
            self.pool
                .call(&self.read_sql, &parameters, RECONNECT_TIMEOUT)
        };
        let row = match call().await {
            Err(error) if error.client_error().is_some_and(|cause| cause.is_closed()) => {
                call().await
            }
            row => row,
        };
        row.map_err(|error| explain(error, expected))
    }
}

/// Keys with their values or with the ends of their ranges, as columns. They are null if there are
/// none, which is cheaper for the server than an empty array.
#[derive(Default)]
struct Pairs<'a, T> {
    types: Option<Vec<&'a [u8]>>,
    shards: Option<Vec<i32>>,
    keys: Option<Vec<&'a [u8]>>,
    values: Option<Vec<T>>,
}

impl<'a, T: ToSql + Sync> Pairs<'a, T> {
    fn push(&mut self, write: &'a ShardWrite, key: &'a [u8], value: T) {
        self.types
            .get_or_insert_default()
            .push(write.entity_type.as_bytes());
        self.shards
            .get_or_insert_default()
            .push(write.shard.cast_signed());
        self.keys.get_or_insert_default().push(key);
        self.values.get_or_insert_default().push(value);
    }

    fn parameters(&self) -> [Parameter<'_>; 4] {
        [
            (&self.types, Type::BYTEA_ARRAY),
            (&self.shards, Type::INT4_ARRAY),
            (&self.keys, Type::BYTEA_ARRAY),
            (&self.values, Type::BYTEA_ARRAY),
        ]
    }
}

/// Fails if the `row` of a read is from another store, or a shard of `scans` has been fenced.
fn check_placement(placement: &Placement, row: &Row, scans: &[Scan]) -> Result<(), PostgresError> {
    let store: Option<&str> = row.try_get("found_store")?;
    let unfenced = array::<i64>(row, "unfenced")?;
    let (Some(store), &[first, end]) = (store, &unfenced[..]) else {
        return Err(placement::empty());
    };
    placement.compare_store(store)?;

    let has_moved = |scan: &Scan| !(first..end).contains(&i64::from(scan.shard));
    if scans.iter().any(has_moved) {
        return Err(PostgresError::Moved(end as u32));
    }
    Ok(())
}

/// Fails if acknowledged transactions are missing.
fn check_count(stored: i64, expected: &Expected) -> Result<(), PostgresError> {
    match expected.count - stored {
        ..=0 => Ok(()),
        lost => Err(PostgresError::DataLost(format!(
            "{lost} acknowledged writes to the entities"
        ))),
    }
}

/// Converts the errors that report missing transactions, or the schema of another release.
fn explain(error: PostgresError, expected: &Expected) -> PostgresError {
    let Some(cause) = error.client_error() else {
        return error;
    };
    if cause.code() == Some(&SqlState::UNDEFINED_FUNCTION) {
        return PostgresError::Mismatch(format!("{UNKNOWN_FORMAT} ({error})"));
    }

    let loss = cause
        .as_db_error()
        .filter(|cause| cause.code().code() == "GR001");
    let stored = loss.and_then(|loss| loss.detail()?.parse().ok());
    stored
        .and_then(|stored| check_count(stored, expected).err())
        .unwrap_or(error)
}

/// Returns an array of the read function, which is null if it is empty.
fn array<'a, T: FromSql<'a>>(row: &'a Row, column: &str) -> Result<Vec<T>, PostgresError> {
    Ok(row.try_get::<_, Option<_>>(column)?.unwrap_or_default())
}

fn decode_pages(row: &Row, scans: &[Scan]) -> Result<Vec<Page>, PostgresError> {
    let sequences = array::<i64>(row, "page_sequences")?;
    let appends = array::<&[u8]>(row, "page_appends")?;
    let lengths = array::<i64>(row, "page_lengths")?;
    let has_more = array::<bool>(row, "page_has_more")?;
    let keys = array(row, "found_keys")?.into_iter();
    let mut records = keys.zip(array(row, "found_values")?);

    let page = |(index, scan): (usize, _)| {
        let mut page = Page {
            sequence: sequences[index].cast_unsigned(),
            records: records.by_ref().take(lengths[index] as usize).collect(),
            has_more: has_more[index],
        };
        page.extend_tail(scan, appends[index]);
        page
    };
    Ok(scans.iter().enumerate().map(page).collect())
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
