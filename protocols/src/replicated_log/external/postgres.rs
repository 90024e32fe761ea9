//! [`PostgresLogStore`]: the entries of a log in PostgreSQL.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::statements::{Parameter, Statements, column};
use super::store::{LogStore, Page, Position, StoreError};
use crate::postgres_client::{Postgres, PostgresError, PostgresPool};

/// `format` fences the earlier releases, as in `greenroom_owners`.
const SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_logs (
        log text, last_index bigint NOT NULL, format smallint DEFAULT 3, PRIMARY KEY (log, format)
    );
    CREATE TABLE IF NOT EXISTS greenroom_log_entries (
        log text, index bigint, entry bytea NOT NULL, PRIMARY KEY (log, index)
    );
    CREATE TABLE IF NOT EXISTS greenroom_log_snapshots (
        log text, index bigint NOT NULL, trimmed_index bigint NOT NULL, snapshot bytea NOT NULL,
        format smallint DEFAULT 3, PRIMARY KEY (log, format)
    )";

/// The lock on the row in `greenroom_logs` makes entries visible in the order of their indexes.
const APPEND_SQL: &str = "
    WITH head AS (
        INSERT INTO greenroom_logs AS it VALUES ($1, 1)
        ON CONFLICT ON CONSTRAINT greenroom_logs_pkey
        DO UPDATE SET last_index = it.last_index + 1 RETURNING last_index
    )
    INSERT INTO greenroom_log_entries SELECT $1, last_index, $2 FROM head
    RETURNING index, {durable}";

/// An entry is visible before it is replicated if the wait of its append was cancelled. So a read
/// that finds one after `$4` writes to the WAL, which makes it wait for the standbys itself.
const READ_SQL: &str = "
    SELECT pg_is_in_recovery() AS is_standby, last_index,
        coalesce((SELECT index FROM greenroom_log_snapshots WHERE log = $1), 0)
            AS snapshot_index,
        coalesce((SELECT trimmed_index FROM greenroom_log_snapshots WHERE log = $1), 0)
            AS trimmed_index,
        ARRAY(SELECT entry FROM greenroom_log_entries
            WHERE log = $1 AND index >= $2 AND index < $2 + $3 ORDER BY index) AS entries,
        CASE WHEN last_index > $4 AND NOT pg_is_in_recovery()
            AND current_setting('synchronous_standby_names') <> ''
        THEN concat({durable}, pg_logical_emit_message(true, 'greenroom', ''::text)) END
    FROM (
        SELECT coalesce((SELECT last_index FROM greenroom_logs WHERE log = $1), 0) AS last_index
    ) head";

const READ_SNAPSHOT_SQL: &str = "
    SELECT snapshot, pg_is_in_recovery() AS is_standby FROM greenroom_log_snapshots WHERE log = $1";

const WRITE_SNAPSHOT_SQL: &str = "
    WITH saved AS (
        INSERT INTO greenroom_log_snapshots AS it VALUES ($1, $2, 0, $3)
        ON CONFLICT ON CONSTRAINT greenroom_log_snapshots_pkey
        DO UPDATE SET index = $2, trimmed_index = it.index, snapshot = $3
        WHERE it.index < $2 RETURNING trimmed_index
    ), deleted AS (
        DELETE FROM greenroom_log_entries
        WHERE log = $1 AND index <= (SELECT trimmed_index FROM saved)
    )
    SELECT {durable}";

/// How long an append or a read may take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// How long the transfer of a snapshot may take.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// A [`LogStore`] in the tables `greenroom_logs`, `greenroom_log_entries` and
/// `greenroom_log_snapshots` (feature `postgres`). It uses up to two connections, reconnects by
/// itself, and works behind PgBouncer.
#[derive(Debug)]
pub struct PostgresLogStore {
    statements: Statements,
    name: String,
    /// The last entry that is known to have reached the synchronous standbys.
    replicated_index: AtomicI64,
}

impl PostgresLogStore {
    #[doc(hidden)]
    pub const SCHEMA_SQL: &str = SCHEMA_SQL;

    /// Opens the log `name`, and creates the tables if they are missing.
    ///
    /// # Errors
    ///
    /// Returns [`PostgresError`] if the database is unavailable or the tables cannot be created.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the tables may have been created.
    pub async fn open(postgres: &Postgres, name: &str) -> Result<Self, PostgresError> {
        let pool = PostgresPool::open(postgres, 2, "10s").await?;
        pool.create_table("greenroom_log_snapshots", SCHEMA_SQL)
            .await?;

        Ok(Self::new(Statements::new(postgres, pool), name))
    }

    pub(super) fn new(statements: Statements, name: &str) -> Self {
        Self {
            statements,
            name: name.to_owned(),
            replicated_index: AtomicI64::new(0),
        }
    }

    /// Runs `sql`, which returns one row. Its first parameter is the name of the log.
    async fn query(
        &self,
        sql: &str,
        parameters: &[Parameter<'_>],
        limit: Duration,
    ) -> Result<Row, StoreError> {
        let name: Parameter<'_> = (&self.name, Type::TEXT);
        let parameters = [&[name], parameters].concat();
        self.statements.query_one(sql, &parameters, limit).await
    }

    async fn read(&self, from: Position) -> Result<Page, StoreError> {
        let first = from.index.max(1).cast_signed();
        let len = Page::LEN.cast_signed();
        let replicated = self.replicated_index.load(Ordering::Relaxed);
        let parameters: [Parameter<'_>; _] = [
            (&first, Type::INT8),
            (&len, Type::INT8),
            (&replicated, Type::INT8),
        ];

        let row = self.query(READ_SQL, &parameters, TIMEOUT).await?;
        self.replicated_index
            .fetch_max(column(&row, "last_index")?, Ordering::Relaxed);

        let index = |name| column(&row, name).map(i64::cast_unsigned);
        let entries = column::<Vec<Vec<u8>>>(&row, "entries")?.into_iter();
        Ok(Page {
            appended_index: None,
            last_index: index("last_index")?,
            snapshot_index: index("snapshot_index")?,
            trimmed_index: index("trimmed_index")?,
            entries: entries.map(|entry| (0, entry.into())).collect(),
        })
    }
}

impl LogStore for PostgresLogStore {
    fn sync(
        &self,
        from: Position,
        entry: Option<Bytes>,
    ) -> BoxFuture<'_, Result<Page, StoreError>> {
        Box::pin(async move {
            let Some(entry) = entry.as_deref() else {
                return self.read(from).await;
            };

            let row = self
                .query(APPEND_SQL, &[(&entry, Type::BYTEA)], TIMEOUT)
                .await?;
            let index = column::<i64>(&row, "index")?;
            self.replicated_index.fetch_max(index, Ordering::Relaxed);

            let appended_index = Some(index.cast_unsigned());
            match self.read(from).await {
                Ok(page) => Ok(Page {
                    appended_index,
                    ..page
                }),
                Err(error) => Err(StoreError::Unknown(error.to_string())),
            }
        })
    }

    fn read_snapshot(&self) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        Box::pin(async move {
            let row = self.query(READ_SNAPSHOT_SQL, &[], SNAPSHOT_TIMEOUT).await?;
            column::<Vec<u8>>(&row, "snapshot").map(Bytes::from)
        })
    }

    fn write_snapshot(&self, index: u64, snapshot: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let index = index.cast_signed();
            let snapshot = &snapshot[..];
            let parameters: [Parameter<'_>; _] = [(&index, Type::INT8), (&snapshot, Type::BYTEA)];
            self.query(WRITE_SNAPSHOT_SQL, &parameters, SNAPSHOT_TIMEOUT)
                .await
                .map(drop)
        })
    }
}
