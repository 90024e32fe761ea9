//! [`Record`]: the store and the shards that a database says it has, and the [`Placement`] that a
//! node expects.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_postgres::Client;

use super::PostgresError;
use super::shard_range::ShardRange;

/// `greenroom_database` has one row, which is a [`Record`]. `greenroom_journal_shards` has the
/// shard that each journal moves with.
pub const SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_database (
        store_id text NOT NULL, shard_count bigint NOT NULL, first_shard bigint NOT NULL,
        end_shard bigint NOT NULL, unfenced_end bigint NOT NULL, state text NOT NULL,
        database_id text NOT NULL DEFAULT gen_random_uuid()::text, moving_to text, first_list text,
        is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row)
    );
    CREATE TABLE IF NOT EXISTS greenroom_journal_shards (
        journal bigint PRIMARY KEY, shard bigint NOT NULL
    )";

const SELECT_RECORD: &str = "
    SELECT store_id, database_id, shard_count, first_shard, end_shard, unfenced_end, state,
        moving_to FROM greenroom_database";

/// The state of a database whose first start is not complete.
pub const CREATED: &str = "created";
/// The state of the target of a move that is not complete.
pub const RECEIVING: &str = "receiving";
/// The state of the destination of an import that is not complete.
pub const IMPORTING: &str = "importing";

/// The only state in which nodes use a database.
pub const ACTIVE: &str = "active";

#[derive(Debug, Clone)]
pub struct Record {
    /// The random ID that all databases of a cluster share.
    pub store_id: String,
    pub database_id: String,
    pub shard_count: u32,
    /// Empty once all have moved away.
    pub shards: Range<u32>,
    /// Those of `shards` that no move has fenced.
    pub unfenced: Range<u32>,
    pub state: String,
    /// The `database_id` of the target of an unfinished move.
    pub moving_to: Option<String>,
}

impl Record {
    /// Returns the record, or `None` if the schema is empty or missing.
    pub async fn find(client: &Client) -> Result<Option<Self>, PostgresError> {
        let query = "SELECT to_regclass('greenroom_database') IS NOT NULL";
        let exists: bool = client.query_typed_one(query, &[]).await?.try_get(0)?;
        if !exists {
            check_schema_privilege(client).await?;
            return Ok(None);
        }

        Self::select(client, SELECT_RECORD).await
    }

    /// Reads the record in one statement.
    pub async fn read(client: &Client) -> Result<Self, PostgresError> {
        Self::select(client, SELECT_RECORD).await?.ok_or_else(empty)
    }

    /// Reads the record, and keeps it from changing until the transaction ends.
    pub async fn lock(client: &Client) -> Result<Self, PostgresError> {
        let query = format!("{SELECT_RECORD} FOR SHARE");
        Self::select(client, &query).await?.ok_or_else(empty)
    }

    async fn select(client: &Client, query: &str) -> Result<Option<Self>, PostgresError> {
        let Some(row) = client.query_typed_opt(query, &[]).await? else {
            return Ok(None);
        };

        let number = |column: usize| row.try_get::<_, i64>(column).map(|number| number as u32);
        Ok(Some(Self {
            store_id: row.try_get(0)?,
            database_id: row.try_get(1)?,
            shard_count: number(2)?,
            shards: number(3)?..number(4)?,
            unfenced: number(3)?..number(5)?,
            state: row.try_get(6)?,
            moving_to: row.try_get(7)?,
        }))
    }

    #[must_use]
    pub fn describe_shards(&self) -> String {
        if self.shards.is_empty() {
            "no shards, because they have moved".to_owned()
        } else {
            format!("shards {}-{}", self.shards.start, self.shards.end - 1)
        }
    }
}

/// Fails if the role may not use the schema in the `search_path`, which then only seems empty.
pub(crate) async fn check_schema_privilege(client: &Client) -> Result<(), PostgresError> {
    const QUERY: &str = r#"
        SELECT quote_ident(nspname), quote_ident(current_user) FROM pg_catalog.pg_namespace
        WHERE current_setting('search_path') IN (quote_ident(nspname), '"' || nspname || '"')
            AND NOT has_schema_privilege(oid, 'USAGE')"#;

    let Some(row) = client.query_typed_opt(QUERY, &[]).await? else {
        return Ok(());
    };

    let schema: &str = row.try_get(0)?;
    let role: &str = row.try_get(1)?;
    Err(PostgresError::config(format!(
        "the role {role} lacks the privilege to use the schema {schema}; run `GRANT USAGE ON \
         SCHEMA {schema} TO {role}`"
    )))
}

#[must_use]
pub fn empty() -> PostgresError {
    PostgresError::Mismatch(
        "it is empty, but the cluster has already stored its shards in a database; correct the \
         URL or restore the database, and add a new one only with `greenroom shards move`"
            .to_owned(),
    )
}

/// What a database must have before a node uses it.
#[derive(Debug)]
pub struct Placement {
    store_id: String,
    shards: ShardRange,
    shard_count: u32,
    is_verified: AtomicBool,
}

impl Placement {
    #[must_use]
    pub fn new(store_id: &str, shards: ShardRange, shard_count: u32) -> Self {
        Self {
            store_id: store_id.to_owned(),
            shards,
            shard_count,
            is_verified: AtomicBool::new(false),
        }
    }

    /// Returns the placement of a database that this process has just activated.
    #[must_use]
    pub fn verified(mut self) -> Self {
        self.is_verified = AtomicBool::new(true);
        self
    }

    pub fn is_verified(&self) -> bool {
        self.is_verified.load(Ordering::Relaxed)
    }

    /// Fails unless the database may be used. Its range is compared only once, because a node keeps
    /// using the shards that a move leaves behind.
    pub fn verify(&self, record: Option<&Record>) -> Result<(), PostgresError> {
        let record = record.ok_or_else(empty)?;
        if self.is_verified() {
            return self.compare_store(&record.store_id);
        }

        self.compare(record)?;
        if record.state != ACTIVE {
            let reason = "no first start of the cluster has completed with it; correct the URL, or \
                          restart this node while all databases are available";
            return Err(PostgresError::Mismatch(reason.to_owned()));
        }

        self.is_verified.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Fails unless `record` is that of this database, although its first start may be incomplete.
    pub fn compare(&self, record: &Record) -> Result<(), PostgresError> {
        self.compare_store(&record.store_id)?;

        let reason = if record.state == IMPORTING {
            "it holds an unfinished import; repeat `greenroom import`".to_owned()
        } else if record.shard_count != self.shard_count {
            let count = record.shard_count;
            format!(
                "its cluster has {count} shards; set `sharding.shard_count` to that number, or \
                 change it with `greenroom export` and `greenroom import`"
            )
        } else if record.shards != self.shards.shards() {
            format!(
                "it holds {}; list each database once, with the shards that it holds, and change \
                 them only with `greenroom shards move`",
                record.describe_shards()
            )
        } else if record.state == RECEIVING {
            "the move to it is not complete; repeat `greenroom shards move`".to_owned()
        } else {
            return Ok(());
        };

        Err(PostgresError::Mismatch(reason))
    }

    pub fn compare_store(&self, store_id: &str) -> Result<(), PostgresError> {
        if store_id == self.store_id {
            return Ok(());
        }

        Err(PostgresError::Mismatch(format!(
            "it has another cluster's data, with the ID {store_id} instead of {}; correct the URL",
            self.store_id
        )))
    }
}
