//! Runs the chain on one PostgreSQL schema, in one transaction.

use std::collections::BTreeMap;
use std::mem::take;

use greenroom_protocols::internal::placement::Record;
use greenroom_protocols::postgres::{Postgres, PostgresError, PostgresPool};
use greenroom_protocols::replicated_log::external::ClusterTables;
use greenroom_resilience::logging;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use super::chain::{Migration, NEWEST_FORMAT, ShardMigrations};

/// The size of the values after which a batch of records ends.
const BATCH_SIZE: usize = 4 << 20;

/// The name of the read function has the format.
const FIND_SCHEMA: &str = "
    SELECT substring(proname FROM '[0-9]+$')::integer AS format,
        pg_has_role(proowner, 'USAGE') AS is_owner, proowner::regrole::text AS owner
    FROM pg_proc
    WHERE proname ~ '^greenroom_read_v[0-9]{1,9}$' AND pg_function_is_visible(oid)
    ORDER BY format LIMIT 1";

/// A running node checks each database four times per second by default. A pooler keeps the
/// connections of one that has stopped, but does not use them. A role cannot see when the
/// connections of another one were used.
const HAS_NODES: &str = "
    SELECT EXISTS (
        SELECT FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = $1::name::text
            AND pid <> pg_backend_pid() AND coalesce(state_change > now() - interval '3 s', true)
    )";

const HAS_ROUNDS: &str = "SELECT to_regproc('greenroom_round_v3') IS NOT NULL";

/// A migration takes as long as the data needs, and other nodes wait for it. The lock is the one
/// with which nodes create tables.
const BEGIN: &str = "
    SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = 0;
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off;
    SELECT pg_advisory_xact_lock(hashtext('greenroom'))";

/// The next statements rename the functions, but that does not stop a call that begins before the
/// commit. So claims must wait, and writes must wait and then find that they are fenced.
const FENCE_WRITERS: &str = "
    LOCK greenroom_entity_types IN EXCLUSIVE MODE;
    SELECT greenroom_fence_v1(array_agg(writer)) FROM greenroom_shards";

const DECLARE_KEYS: &str = "
    DECLARE keys NO SCROLL CURSOR FOR
    SELECT entity_type, shard, key, size FROM greenroom_shards it, LATERAL (
        SELECT key, length(value) AS size FROM greenroom_records
        WHERE entity_type = it.entity_type AND shard = it.shard AND key >= $1 AND key < $2
        ORDER BY key
    ) records";

const SELECT_VALUES: &str = "
    SELECT (
        SELECT value FROM greenroom_records
        WHERE (entity_type, shard, key) = (it.entity_type, it.shard, it.key)
    ) FROM unnest($1, $2, $3) WITH ORDINALITY AS it(entity_type, shard, key, number)
    ORDER BY number";

/// The rows exist. Unlike a join, this always takes one index lookup for each.
const UPDATE_VALUES: &str = "
    INSERT INTO greenroom_records SELECT * FROM unnest($1, $2, $3, $4)
    ON CONFLICT (entity_type, shard, key) DO UPDATE SET value = excluded.value";

/// The connection with which a node migrates a schema. It does not count as that of a running node.
pub(crate) struct Migrator {
    pool: PostgresPool,
    /// The `application_name` of the nodes.
    node_name: String,
}

/// A schema in an earlier format.
struct Outdated {
    format: u32,
    migration: Migration,
}

impl Migrator {
    pub(crate) fn new(postgres: &Postgres) -> Self {
        let mut tool = postgres.for_tool();
        tool.set_placement(None);

        let mut pool = PostgresPool::new(&tool, 1, "10s");
        // A statement must see what was committed while an earlier one waited for a lock.
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
        Self {
            pool,
            node_name: postgres.application_name().to_owned(),
        }
    }

    /// Returns whether the schema has an earlier format. Fails if this role cannot migrate it.
    pub(crate) async fn is_outdated(&self) -> Result<bool, PostgresError> {
        let transaction = self.pool.begin().await?;
        let outdated = find_outdated(&transaction).await?;
        transaction.finish("ROLLBACK").await?;
        Ok(outdated.is_some())
    }

    /// Returns whether any node has just used the database.
    pub(crate) async fn has_running_nodes(&self) -> Result<bool, PostgresError> {
        let transaction = self.pool.begin().await?;
        let row = transaction
            .query_typed_one(HAS_NODES, &[(&self.node_name, Type::TEXT)])
            .await?;
        transaction.finish("ROLLBACK").await?;
        Ok(row.try_get(0)?)
    }

    /// Migrates the schema, unless another node has. `definitions` replaces the functions and the
    /// views by those of the newest format. It has no time limit.
    pub(crate) async fn run(&self, definitions: &str) -> Result<(), PostgresError> {
        let transaction = self.pool.begin().await?;
        transaction.batch_execute(BEGIN).await?;
        let Some(Outdated { format, migration }) = find_outdated(&transaction).await? else {
            return transaction.finish("ROLLBACK").await;
        };

        logging::info!(
            from = format,
            to = NEWEST_FORMAT,
            "migrating a PostgreSQL schema"
        );
        transaction.batch_execute(FENCE_WRITERS).await?;
        transaction.batch_execute(&migration.sql()).await?;
        transaction.batch_execute(definitions).await?;

        let row = transaction.query_typed_one(HAS_ROUNDS, &[]).await?;
        if row.try_get(0)? {
            let function = ClusterTables::FUNCTION_SQL;
            transaction.batch_execute(function).await?;
        }

        convert_records(&transaction, migration).await?;
        transaction.finish("COMMIT").await
    }
}

/// Returns `None` also for the format of a later release, which the store itself refuses.
async fn find_outdated(client: &Client) -> Result<Option<Outdated>, PostgresError> {
    let Some(row) = client.query_typed_opt(FIND_SCHEMA, &[]).await? else {
        return Ok(None);
    };

    let format = row.try_get::<_, i32>("format")?.cast_unsigned();
    let migration = Migration::from_format(format);
    let Some(migration) = migration.filter(|migration| migration.is_needed()) else {
        return Ok(None);
    };

    let is_owner: bool = row.try_get("is_owner")?;
    if !is_owner {
        let owner: &str = row.try_get("owner")?;
        return Err(PostgresError::Mismatch(format!(
            "it has format {format}, and only its owner can migrate it; stop all nodes, and start \
             one node of this release once with the role {owner}"
        )));
    }

    // The target of the move has some rows in the earlier format, and no node would migrate them.
    let record = Record::find(client).await?;
    if record.is_some_and(|record| record.moving_to.is_some()) {
        return Err(PostgresError::Mismatch(format!(
            "it has format {format} and an unfinished move; first repeat `greenroom shards move` \
             with the release that began it"
        )));
    }

    Ok(Some(Outdated { format, migration }))
}

/// Reads the keys first, so that the events stay in the database and a batch has a bounded size.
async fn convert_records(client: &Client, migration: Migration) -> Result<(), PostgresError> {
    let keys = migration.keys();
    let range: [(&(dyn ToSql + Sync), _); _] =
        [(&keys.start, Type::BYTEA), (&keys.end, Type::BYTEA)];
    client.execute_typed(DECLARE_KEYS, &range).await?;

    // The head of each shard decides, in case a later release has imported it into this schema.
    let mut types = BTreeMap::new();
    loop {
        let rows = client.query_typed("FETCH 4096 FROM keys", &[]).await?;
        if rows.is_empty() {
            return Ok(());
        }

        let mut batch = Batch::default();
        for row in &rows {
            if migration.changes(row.try_get("key")?) {
                batch.push(row)?;
            }
            if batch.size >= BATCH_SIZE {
                take(&mut batch).convert(client, &mut types).await?;
            }
        }
        batch.convert(client, &mut types).await?;
    }
}

/// The primary keys of some records, as columns.
#[derive(Default)]
struct Batch<'a> {
    types: Vec<&'a [u8]>,
    shards: Vec<i64>,
    keys: Vec<&'a [u8]>,
    /// The size of their values.
    size: usize,
}

impl<'a> Batch<'a> {
    fn push(&mut self, row: &'a Row) -> Result<(), PostgresError> {
        self.types.push(row.try_get("entity_type")?);
        self.shards.push(row.try_get("shard")?);
        self.keys.push(row.try_get("key")?);
        self.size += row.try_get::<_, i32>("size")?.cast_unsigned() as usize;
        Ok(())
    }

    async fn convert(
        self,
        client: &Client,
        types: &mut BTreeMap<String, ShardMigrations>,
    ) -> Result<(), PostgresError> {
        if self.keys.is_empty() {
            return Ok(());
        }

        let mut columns: Vec<(&(dyn ToSql + Sync), _)> = vec![
            (&self.types, Type::BYTEA_ARRAY),
            (&self.shards, Type::INT8_ARRAY),
            (&self.keys, Type::BYTEA_ARRAY),
        ];
        let rows = client.query_typed(SELECT_VALUES, &columns).await?;

        let mut values = Vec::with_capacity(rows.len());
        for (index, row) in rows.iter().enumerate() {
            let entity_type = String::from_utf8_lossy(self.types[index]);
            let shard = self.shards[index] as u32;
            let shards = types.entry(entity_type.to_string()).or_default();
            let value = shards
                .record(&entity_type, shard, self.keys[index], row.try_get(0)?)
                .map_err(|error| PostgresError::Mismatch(error.to_string()))?;
            values.push(value.into_owned());
        }

        columns.push((&values, Type::BYTEA_ARRAY));
        client.execute_typed(UPDATE_VALUES, &columns).await?;
        Ok(())
    }
}
