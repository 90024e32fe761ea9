//! [`BulkDatabases`]: the databases of a stopped cluster, as an export or an import uses them.
//!
//! # Design
//!
//! Each database has one transaction. That of an export is a read-only snapshot. That of an import
//! adds all records, builds their index, reads them back and activates the database, which nodes
//! refuse until then.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures::{SinkExt, TryStreamExt};
use greenroom::Failure;
use greenroom_protocols::internal::placement::{ACTIVE, IMPORTING, Placement, Record};
use greenroom_protocols::internal::{ConvertedLog, ExportedLog};
use greenroom_protocols::postgres::{Postgres, PostgresPool, PostgresTransaction, ShardRange};
use greenroom_protocols::replicated_log::external::ClusterState;
use tokio::runtime::Handle;
use tokio_postgres::CopyInSink;
use tokio_postgres::types::{ToSql, Type};

use crate::store::bulk::{BulkRead, BulkWrite, Visit};
use crate::store::databases::Catalog;
use crate::store::{TAIL, has_tail};

/// The size of the rows in one message of a `COPY`.
const COPY_SIZE: usize = 256 << 10;

/// The signature, the flags and the empty extension with which a binary `COPY` begins.
const COPY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

/// How long the connections of nodes must be unused. A pooler keeps them after the nodes have
/// stopped, and a running node checks each database four times per second by default.
const QUIET_TIME: Duration = Duration::from_secs(3);

/// A transaction waits for the other databases, and new tables have no statistics.
const SETTINGS: &str = "
    SET LOCAL idle_in_transaction_session_timeout = 0; SET LOCAL statement_timeout = 0;
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off";

/// A role cannot see when the connections of another one were used.
const HAS_NODES: &str = "
    SELECT EXISTS (
        SELECT FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = $1::name::text
            AND pid <> pg_backend_pid()
            AND coalesce(state_change > now() - make_interval(secs => $2), true)
    )";

/// Changes with each write, each claim and each entry of a log.
const COUNT_WRITES: &str = "
    SELECT coalesce(sum(merged), 0)::bigint + (SELECT count(*) FROM greenroom_writes)
        + (SELECT coalesce(sum(last_index), 0)::bigint FROM greenroom_logs)
    FROM greenroom_writers";

const SELECT_RECORDS: &str = "
    SELECT key, value FROM greenroom_records
    WHERE entity_type = $1 AND shard = $2 AND key >= $3 AND key < $4 ORDER BY key";

/// Its methods block the calling thread, which must belong to a tokio runtime.
pub(crate) struct BulkDatabases(Vec<BulkDatabase>);

struct BulkDatabase {
    shards: ShardRange,
    /// It stays open, so that the server stores rows while the next ones are prepared.
    copy: Option<Pin<Box<CopyInSink<Bytes>>>>,
    transaction: PostgresTransaction,
    /// The rows for the next message of `copy`.
    rows: Vec<u8>,
    /// The type whose tails were read last.
    tails_of: Option<String>,
    /// By shard, what its unmerged writes have appended.
    appended: BTreeMap<u32, Vec<u8>>,
}

/// Runs `work`, and names the database in its error.
fn run<T>(
    shards: ShardRange,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let result = Handle::current().block_on(work);
    result.map_err(|error| format!("the database for shards {shards}: {error:#}").into())
}

fn pool(postgres: &Postgres, mode: &str) -> PostgresPool {
    let mut pool = PostgresPool::new(&postgres.for_tool(), 1, "10s");
    pool.on_begin(&format!(
        "SET TRANSACTION ISOLATION LEVEL {mode}; {SETTINGS}"
    ));
    pool
}

async fn has_rows(transaction: &PostgresTransaction, table: &str) -> Result<bool, Failure> {
    let query = format!("SELECT EXISTS (SELECT FROM {table})");
    Ok(transaction.query_typed_one(&query, &[]).await?.try_get(0)?)
}

async fn check_stopped(pool: &PostgresPool, name: &str) -> Result<(), Failure> {
    for delay in [Duration::ZERO, QUIET_TIME] {
        tokio::time::sleep(delay).await;
        let parameters: [(&(dyn ToSql + Sync), _); _] = [
            (&name, Type::TEXT),
            (&QUIET_TIME.as_secs_f64(), Type::FLOAT8),
        ];
        let row = pool.call(HAS_NODES, &parameters, Duration::ZERO).await?;
        let has_nodes: bool = row.try_get(0)?;
        if !has_nodes {
            return Ok(());
        }
    }

    Err(format!("it is in use by connections named {name:?}; stop all nodes first").into())
}

impl BulkDatabases {
    /// Opens snapshots of the databases in `list`, which must be those of one stopped cluster.
    pub(crate) fn export(
        list: &[(Postgres, ShardRange)],
        shard_count: u32,
        mut store_id: Option<String>,
    ) -> Result<Self, Failure> {
        let open = |(postgres, shards): &(Postgres, ShardRange)| {
            run(*shards, async {
                let pool = pool(postgres, "REPEATABLE READ, READ ONLY");
                check_stopped(&pool, postgres.application_name()).await?;

                let transaction = pool.begin().await?;
                let record = Record::find(&transaction).await?;
                let record =
                    record.ok_or("no cluster uses it; correct the URL and `cluster.name`")?;

                let store_id = store_id.get_or_insert_with(|| record.store_id.clone());
                Placement::new(store_id, *shards, shard_count).verify(Some(&record))?;
                ClusterState::expect(&transaction, postgres.coordination()).await?;
                Ok(BulkDatabase::new(*shards, transaction))
            })
        };

        list.iter().map(open).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the ID of the cluster, if it runs on PostgreSQL alone.
    pub(crate) fn cluster_id(&self) -> Result<Option<u8>, Failure> {
        let first = &self.0[0];
        let read = async { Ok(ClusterState::read(&first.transaction).await?) };
        Ok(run(first.shards, read)?.map(|state| state.cluster_id))
    }

    /// Returns the replicated logs, all of which are in the first database.
    pub(crate) fn logs(&self) -> Result<Vec<ExportedLog>, Failure> {
        let first = &self.0[0];
        run(first.shards, async {
            Ok(ExportedLog::select_all(&first.transaction).await?)
        })
    }

    /// Returns whether a node has a journal of its own in one of the databases.
    pub(crate) fn has_journals(&self) -> Result<bool, Failure> {
        for database in &self.0 {
            let query = has_rows(&database.transaction, "greenroom_journal");
            if run(database.shards, query)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Ends the snapshots of `list`. Fails if a node has written since they began.
    pub(crate) fn check_unchanged(self, list: &[(Postgres, ShardRange)]) -> Result<(), Failure> {
        let count = async |transaction: PostgresTransaction| {
            let row = transaction.query_typed_one(COUNT_WRITES, &[]).await?;
            transaction.finish("ROLLBACK").await?;
            Ok::<i64, Failure>(row.try_get(0)?)
        };

        for (database, (postgres, shards)) in self.0.into_iter().zip(list) {
            run(*shards, async {
                let before = count(database.transaction).await?;
                let pool = pool(postgres, "READ COMMITTED");
                let after = count(pool.begin().await?).await?;
                if after != before {
                    return Err("it has changed during the export; stop all nodes first".into());
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Prepares the databases in `list` to become the store `store_id`. Each must be empty, or have
    /// what an earlier attempt has left.
    pub(crate) fn import(
        list: &[(Postgres, ShardRange)],
        shard_count: u32,
        store_id: &str,
    ) -> Result<Self, Failure> {
        for (postgres, shards) in list {
            let catalog = Catalog::new(&postgres.for_tool());
            let create = catalog.create(store_id, *shards, shard_count, IMPORTING);
            run(*shards, async { Ok(create.await?) })?;
        }

        let open = |(postgres, shards): &(Postgres, ShardRange)| {
            run(*shards, async {
                let transaction = pool(postgres, "READ COMMITTED").begin().await?;
                let lock = transaction
                    .batch_execute("SELECT FROM greenroom_database FOR UPDATE")
                    .await;
                lock.map_err(|error| {
                    format!(
                        "{:#}; list it once, and run one import at a time",
                        Failure::from(error)
                    )
                })?;

                let record = Record::read(&transaction).await?;
                // An attempt can have ended between the commits of two databases.
                let is_own = record.state == IMPORTING || record.store_id == store_id;
                let is_used = has_rows(&transaction, "greenroom_writers").await?
                    || (is_own && has_rows(&transaction, "greenroom_leaders").await?);
                if !is_own || is_used {
                    return Err("it is not empty; use another database or `cluster.name`".into());
                }

                let Range { start, end } = shards.shards();
                let reset = format!(
                    "TRUNCATE greenroom_records, greenroom_shards, greenroom_entity_types,
                    greenroom_cluster, greenroom_logs, greenroom_log_entries,
                    greenroom_log_snapshots;
                ALTER TABLE greenroom_records DROP CONSTRAINT greenroom_records_pkey;
                UPDATE greenroom_database SET
                    store_id = '{store_id}', shard_count = {shard_count}, state = '{ACTIVE}',
                    first_shard = {start}, end_shard = {end}, unfenced_end = {end}"
                );
                transaction.batch_execute(&reset).await?;
                Ok(BulkDatabase::new(*shards, transaction))
            })
        };

        list.iter().map(open).collect::<Result<_, _>>().map(Self)
    }

    /// Makes the import a cluster on PostgreSQL alone.
    pub(crate) fn create_cluster(&self, cluster_id: u8) -> Result<(), Failure> {
        let first = &self.0[0];
        let insert = format!("INSERT INTO greenroom_cluster VALUES ({cluster_id})");
        run(first.shards, async {
            Ok(first.transaction.batch_execute(&insert).await?)
        })
    }

    /// Adds `log` to the first database.
    pub(crate) fn insert_log(&self, log: &ConvertedLog) -> Result<(), Failure> {
        let first = &self.0[0];
        run(first.shards, async {
            Ok(log.insert(&first.transaction).await?)
        })
    }

    /// Indexes the imported records. One sort costs much less than an insertion for each.
    pub(crate) fn build_index(&self) -> Result<(), Failure> {
        let add = "ALTER TABLE greenroom_records
            ADD CONSTRAINT greenroom_records_pkey PRIMARY KEY (entity_type, shard, key)";
        for database in &self.0 {
            run(database.shards, async {
                Ok(database.transaction.batch_execute(add).await?)
            })?;
        }
        Ok(())
    }

    /// Completes an import.
    pub(crate) fn commit(self) -> Result<(), Failure> {
        for BulkDatabase {
            shards,
            transaction,
            ..
        } in self.0
        {
            run(shards, async { Ok(transaction.finish("COMMIT").await?) })?;
        }
        Ok(())
    }

    fn of_shard(&mut self, shard: u32) -> Result<&mut BulkDatabase, Failure> {
        let database = self
            .0
            .iter_mut()
            .find(|database| shard < database.shards.end());
        database.ok_or_else(|| format!("no database has shard {shard}").into())
    }
}

impl BulkDatabase {
    const fn new(shards: ShardRange, transaction: PostgresTransaction) -> Self {
        Self {
            shards,
            copy: None,
            transaction,
            rows: Vec::new(),
            tails_of: None,
            appended: BTreeMap::new(),
        }
    }

    /// Returns the end of the tail of `shard` that is not in its record.
    async fn appended(
        &mut self,
        entity_type: &str,
        shard: u32,
    ) -> Result<Option<Vec<u8>>, Failure> {
        // The view reads all unmerged writes, so it is not asked for each shard.
        if self.tails_of.as_deref() != Some(entity_type) {
            let query = "SELECT shard, appended FROM greenroom_unmerged
                WHERE entity_type = $1 AND appended <> ''";
            let name = entity_type.as_bytes();
            self.appended.clear();

            let rows = self
                .transaction
                .query_typed(query, &[(&name, Type::BYTEA)])
                .await?;
            for row in rows {
                let shard = row.try_get::<_, i32>(0)?.cast_unsigned();
                self.appended.insert(shard, row.try_get(1)?);
            }
            self.tails_of = Some(entity_type.to_owned());
        }

        Ok(self.appended.get(&shard).cloned())
    }

    /// Returns the `COPY` that has taken the rows.
    async fn send_rows(&mut self) -> Result<Pin<Box<CopyInSink<Bytes>>>, Failure> {
        let mut copy = match self.copy.take() {
            Some(copy) => copy,
            None => {
                // Without `FREEZE`, the first read and the first vacuum rewrite every page.
                let start = "COPY greenroom_records FROM STDIN (FORMAT binary, FREEZE)";
                let mut copy = Box::pin(self.transaction.copy_in(start).await?);
                copy.send(Bytes::from_static(COPY_HEADER)).await?;
                copy
            }
        };

        copy.send(Bytes::copy_from_slice(&self.rows)).await?;
        self.rows.clear();
        Ok(copy)
    }

    async fn finish_copy(&mut self) -> Result<(), Failure> {
        // The trailer of a binary `COPY`.
        self.rows.put_i16(-1);
        self.send_rows().await?.as_mut().finish().await?;
        Ok(())
    }
}

impl BulkRead for BulkDatabases {
    fn types(&mut self) -> Result<BTreeMap<String, u32>, Failure> {
        let mut types = BTreeMap::new();
        for database in &self.0 {
            let select = select_entity_types(&database.transaction);
            types.extend(run(database.shards, select)?);
        }
        Ok(types)
    }

    fn scan(
        &mut self,
        entity_type: &str,
        shard: u32,
        keys: &Range<Vec<u8>>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Failure> {
        let database = self.of_shard(shard)?;
        run(database.shards, async {
            let mut appended = if has_tail(keys) {
                database.appended(entity_type, shard).await?
            } else {
                None
            };

            let parameters: [(&(dyn ToSql + Sync), _); _] = [
                (&entity_type.as_bytes(), Type::BYTEA),
                (&i64::from(shard), Type::INT8),
                (&keys.start, Type::BYTEA),
                (&keys.end, Type::BYTEA),
            ];
            let rows = database
                .transaction
                .query_typed_raw(SELECT_RECORDS, parameters);
            let mut rows = pin!(rows.await?);

            while let Some(row) = rows.try_next().await? {
                let key: &[u8] = row.try_get(0)?;
                let value: &[u8] = row.try_get(1)?;
                match appended.take() {
                    Some(end) if key == TAIL => visit(key, &[value, &end].concat())?,
                    Some(tail) => {
                        visit(TAIL, &tail)?;
                        visit(key, value)?;
                    }
                    None => visit(key, value)?,
                }
            }

            if let Some(tail) = appended {
                visit(TAIL, &tail)?;
            }
            Ok(())
        })
    }
}

impl BulkWrite for BulkDatabases {
    fn insert(
        &mut self,
        entity_type: &str,
        shard: u32,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), Failure> {
        let database = self.of_shard(shard)?;
        let fields = [
            entity_type.as_bytes(),
            &i64::from(shard).to_be_bytes(),
            key,
            value,
        ];

        database.rows.put_u16(fields.len() as u16);
        for field in fields {
            database.rows.put_u32(field.len() as u32);
            database.rows.put_slice(field);
        }

        if database.rows.len() >= COPY_SIZE {
            database.copy = Some(run(database.shards, database.send_rows())?);
        }
        Ok(())
    }

    fn finish_type(
        &mut self,
        entity_type: &str,
        shard_count: u32,
        written: &[u32],
    ) -> Result<(), Failure> {
        let insert = "WITH it AS (INSERT INTO greenroom_entity_types VALUES ($1, $2))
            INSERT INTO greenroom_shards SELECT $1, unnest($3), 0, 0, 1";

        for database in &mut self.0 {
            let own = written
                .iter()
                .filter(|shard| database.shards.shards().contains(shard));
            let own: Vec<_> = own.map(|shard| i64::from(*shard)).collect();
            let parameters: [(&(dyn ToSql + Sync), _); _] = [
                (&entity_type.as_bytes(), Type::BYTEA),
                (&i64::from(shard_count), Type::INT8),
                (&own, Type::INT8_ARRAY),
            ];

            run(database.shards, async {
                database.finish_copy().await?;
                Ok(database
                    .transaction
                    .execute_typed(insert, &parameters)
                    .await?)
            })?;
        }
        Ok(())
    }
}

/// Returns the name and the number of shards of each entity type.
async fn select_entity_types(
    transaction: &PostgresTransaction,
) -> Result<Vec<(String, u32)>, Failure> {
    let query = "SELECT entity_type, shard_count FROM greenroom_entity_types";
    let mut types = Vec::new();
    for row in transaction.query_typed(query, &[]).await? {
        let name = String::from_utf8_lossy(row.try_get(0)?).into_owned();
        types.push((name, row.try_get::<_, i64>(1)? as u32));
    }
    Ok(types)
}
