//! Pooled connections that keep no session state, so they also work behind a transaction pooler.

use std::ops::Deref;
use std::time::Duration;

use deadpool_postgres::{Manager, Object, PoolError, Runtime};
use futures::FutureExt;
use tokio::time::Instant;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use super::{Postgres, PostgresError};
use crate::host::{Retry, WarningLimiter};

/// The connections of one component. Components do not share a pool, so that transactions waiting
/// for locks cannot starve the journal write that would release them.
///
/// To work behind a transaction pooler, use only unnamed statements (`query_typed`) and
/// `SET LOCAL`.
#[derive(Debug)]
pub struct Pool {
    connections: deadpool_postgres::Pool,
    /// The SQL that starts each transaction: `BEGIN`, followed by the transaction's settings.
    begin_sql: String,
}

impl Pool {
    /// Creates a pool of up to `size` connections, and connects once to check the database.
    /// `lock_timeout`, such as `"10s"`, applies unless the role or the server has one.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be reached, or the [schema](Postgres::schema) cannot be
    /// created.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the schema may have been created.
    pub async fn open(
        postgres: &Postgres,
        size: usize,
        lock_timeout: &str,
    ) -> Result<Self, PostgresError> {
        let config = &postgres.config;
        // `connect_timeout` covers only TCP, for each host. This also bounds TLS and
        // authentication.
        let attempts = config.get_hosts().len() as u32 + 1;
        let timeout = config
            .get_connect_timeout()
            .map(|per_host| per_host.saturating_mul(attempts));
        let connections =
            deadpool_postgres::Pool::builder(Manager::new(config.clone(), postgres.tls.clone()))
                .max_size(size.max(1))
                .runtime(Runtime::Tokio1)
                .create_timeout(timeout)
                .build()
                .map_err(|error| PostgresError::config_caused_by(error.to_string(), error))?;
        let mut pool = Self {
            connections,
            begin_sql: "BEGIN".to_owned(),
        };
        for (name, unsafe_value, fallback) in [
            ("synchronous_commit", "off", "on"),
            ("lock_timeout", "0", lock_timeout),
            // Releases the locks of a process that is frozen or gone.
            ("idle_in_transaction_session_timeout", "0", "30s"),
        ] {
            let value = pool.setting(name).await?;
            let value = if value == unsafe_value {
                fallback
            } else {
                &value
            };
            pool.begin_sql += &format!("; SET LOCAL {name} = '{value}'");
        }
        if let Some(schema) = &postgres.schema {
            let sql = format!("CREATE SCHEMA IF NOT EXISTS {schema}");
            pool.create("to_regnamespace", schema, &sql).await?;
            pool.on_begin(&format!("SET LOCAL search_path = {schema}"));
        }
        Ok(pool)
    }

    /// Takes a connection from the pool without starting a transaction.
    pub(crate) async fn get(&self) -> Result<Object, PostgresError> {
        self.connections.get().await.map_err(|error| match error {
            PoolError::Backend(error) => error.into(),
            error => PostgresError::Unavailable(error.to_string()),
        })
    }

    pub(crate) async fn setting(&self, name: &str) -> Result<String, PostgresError> {
        let client = self.get().await?;
        let row = client.query_typed_one(&format!("SHOW {name}"), &[]).await?;
        Ok(row.try_get(0)?)
    }

    /// Adds `statement` to the SQL that this pool runs at the start of every transaction from now
    /// on.
    pub(crate) fn on_begin(&mut self, statement: &str) {
        self.begin_sql += &format!("; {statement}");
    }

    /// Waits for a free connection, and starts a transaction.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be reached.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the connection is closed.
    pub async fn begin(&self) -> Result<Transaction, PostgresError> {
        let transaction = Transaction(Some(self.get().await?));
        transaction.batch_execute(&self.begin_sql).await?;
        Ok(transaction)
    }

    /// Runs `sql` unless `table` exists, so a role without `CREATE` can use existing tables.
    /// Processes that race run it one after the other, so it must use `IF NOT EXISTS`.
    ///
    /// # Errors
    ///
    /// Fails if the database cannot be reached or `sql` fails.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the table may have been created.
    pub async fn create_table(&self, table: &str, sql: &str) -> Result<(), PostgresError> {
        self.create("to_regclass", table, sql).await
    }

    /// Runs `sql` unless the SQL function `lookup` finds the object `name`.
    async fn create(&self, lookup: &str, name: &str, sql: &str) -> Result<(), PostgresError> {
        let transaction = self.begin().await?;
        let is_missing = transaction
            .query_typed_one(
                &format!("SELECT {lookup}($1) IS NULL"),
                &[(&name, Type::TEXT)],
            )
            .await?;
        if is_missing.try_get(0)? {
            // Concurrent `CREATE TABLE IF NOT EXISTS` statements can conflict.
            let lock = "SELECT pg_advisory_xact_lock(hashtext('greenroom'))";
            // The advisory lock does not refresh the session's catalog cache, which now says that
            // the object is missing. Locking a table does.
            let refresh = "SELECT FROM pg_catalog.pg_namespace LIMIT 1";
            let statements = format!("{lock}; {refresh}; {sql}");
            transaction.batch_execute(&statements).await?;
        }
        Ok(transaction.finish("COMMIT").await?)
    }

    /// Returns a new owner epoch (fencing token), higher than `floor` and than all earlier ones in
    /// this database.
    pub(crate) async fn new_epoch(&self, floor: i64) -> Result<i64, PostgresError> {
        self.create_table("greenroom_owners", super::OWNERS_SCHEMA_SQL)
            .await?;
        let next = "INSERT INTO greenroom_owners AS it VALUES ('last epoch', $1 + 1, 0)
            ON CONFLICT (name) DO UPDATE SET epoch = greatest(it.epoch, $1) + 1 RETURNING epoch";
        let transaction = self.begin().await?;
        let row = transaction
            .query_typed_one(next, &[(&floor, Type::INT8)])
            .await?;
        transaction.finish("COMMIT").await?;
        Ok(row.try_get(0)?)
    }
}

/// An open transaction. Dropping it closes the connection, which rolls it back.
#[derive(Debug)]
pub struct Transaction(Option<Object>);

impl Transaction {
    /// Runs `COMMIT`, `ROLLBACK` or `PREPARE TRANSACTION`, and returns the connection to the pool.
    ///
    /// # Errors
    ///
    /// Fails if the statement does. If the connection was lost, its outcome is unknown.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the outcome is unknown.
    pub async fn finish(mut self, statement: &str) -> Result<(), Error> {
        self.batch_execute(statement).await?;
        self.0 = None;
        Ok(())
    }
}

impl Deref for Transaction {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.0
            .as_ref()
            .expect("only `finish` and `drop` take the connection")
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        drop(self.0.take().map(Object::take));
    }
}

/// Retries an idempotent `operation` with backoff while it fails transiently, for up to `timeout`.
pub(crate) async fn retry<T, F>(
    timeout: Duration,
    operation: impl Fn() -> F,
) -> Result<T, PostgresError>
where
    F: Future<Output = Result<T, PostgresError>>,
{
    // TCP keepalive does not detect a server that is reachable but hung.
    let limit = timeout.clamp(Duration::from_secs(15), Duration::from_secs(60));
    let timed_out = |_| PostgresError::Unavailable(format!("no response within {limit:?}"));
    let attempt = || {
        let attempt = tokio::time::timeout(limit, operation());
        attempt.map(move |result| result.map_err(timed_out)?)
    };
    let (started, mut warnings) = (Instant::now(), WarningLimiter::default());
    let is_transient = |error: &PostgresError| {
        if error.is_transient()
            && let Some(suppressed) = warnings.admit()
        {
            tracing::warn!(%error, suppressed, "PostgreSQL is unavailable; retrying");
        }
        error.is_transient()
    };
    let retry = Retry::new(Duration::from_millis(25)..=Duration::from_secs(1)).limit(timeout);
    let value = retry.run(attempt, is_transient).await?;
    if warnings.reset() {
        tracing::info!(outage = ?started.elapsed(), "reconnected to PostgreSQL");
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hung_server_counts_as_outage() {
        let error = retry::<(), _>(Duration::from_secs(300), std::future::pending)
            .await
            .unwrap_err();
        assert!(error.to_string().contains("no response"), "{error}");
    }
}
