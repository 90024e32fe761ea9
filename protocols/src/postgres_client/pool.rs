//! Pooled connections that keep no session state, so they also work behind a transaction pooler.

use std::hash::{BuildHasher, RandomState};
use std::ops::{Deref, Range};
use std::sync::Arc;
use std::time::Duration;

use deadpool::Runtime;
use deadpool::managed::{Object, PoolError, QueueMode, Timeouts, WeakPool};
use futures::FutureExt;
use futures::future::try_join;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use super::connection::Connection;
use super::connector::Connector;
use super::placement::{Placement, Record, check_schema_privilege};
use super::privileges::create_private;
use super::{Postgres, PostgresError};
use crate::host::Retry;

/// How long a [detached](PostgresPool::detach_attempts) attempt waits for its turn. It bounds how
/// many can be waiting.
const DETACHED_WAIT: Duration = Duration::from_secs(10);

/// How long a pool keeps a connection that it does not need, unless that is its only one.
const MAX_IDLE_TIME: Duration = Duration::from_secs(10);

/// A connection that returns to its pool when it is dropped.
pub(crate) type PooledConnection = Object<Connector>;

/// Whether a move can fence shards while the transaction that has checked them is still open.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub enum Moves {
    /// A move waits until the transaction ends.
    Blocked,
    /// The check takes no lock.
    Allowed,
}

/// The connections of one component. Components do not share a pool, so that transactions waiting
/// for locks cannot starve the journal write that would release them.
///
/// To work behind a transaction pooler, use only unnamed statements (`query_typed`) and
/// `SET LOCAL`.
#[derive(Debug)]
pub struct PostgresPool {
    connections: deadpool::managed::Pool<Connector>,
    /// Whether an attempt to connect continues if its caller is cancelled.
    is_detached: bool,
    lock_timeout: String,
    /// `BEGIN`, followed by the settings that depend on those of the server.
    begin_sql: OnceCell<String>,
    /// The further statements at the start of each transaction.
    on_begin_sql: String,
    /// If set, the database has all tables, and is verified before its first use.
    placement: Option<Arc<Placement>>,
}

impl PostgresPool {
    /// Creates a pool of up to `size` connections, and connects once to check the database.
    /// `lock_timeout`, such as `"10s"`, applies unless the role or the server has one. One of
    /// several `Databases` is checked before its first use instead.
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
        let pool = Self::new(postgres, size, lock_timeout);
        if !pool.is_lazy() {
            pool.begin_sql().await?;
            pool.create_schema(postgres).await?;
        }

        Ok(pool)
    }

    /// Creates a pool without connecting.
    #[doc(hidden)]
    #[must_use]
    pub fn new(postgres: &Postgres, size: usize, lock_timeout: &str) -> Self {
        let connector = Connector {
            postgres: postgres.clone(),
        };
        let connections = deadpool::managed::Pool::builder(connector)
            .max_size(size.max(1))
            // Otherwise a light load would use all connections in turn, and none would be closed.
            .queue_mode(QueueMode::Lifo)
            .runtime(Runtime::Tokio1)
            .build()
            .expect("the runtime is set");

        if size > 1
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(close_unneeded(connections.weak()));
        }

        let mut pool = Self {
            connections,
            is_detached: false,
            lock_timeout: lock_timeout.to_owned(),
            begin_sql: OnceCell::new(),
            on_begin_sql: String::new(),
            placement: postgres.placement.clone(),
        };

        if let Some(schema) = &postgres.schema {
            pool.on_begin(&format!("SET LOCAL search_path = {schema}"));
        }

        pool
    }

    /// Lets each attempt to connect finish, even if its caller is cancelled. A caller whose timeout
    /// is shorter than an attempt could otherwise never get a connection.
    #[doc(hidden)]
    pub const fn detach_attempts(&mut self) {
        self.is_detached = true;
    }

    /// Returns whether the database is one of several `Databases`, so
    /// that opening a component must not wait for it.
    pub(crate) const fn is_lazy(&self) -> bool {
        self.placement.is_some()
    }

    #[doc(hidden)]
    pub async fn create_schema(&self, postgres: &Postgres) -> Result<(), PostgresError> {
        let Some(schema) = &postgres.schema else {
            return Ok(());
        };
        let sql = format!("CREATE SCHEMA IF NOT EXISTS {schema}");
        self.create("to_regnamespace", schema, &sql).await
    }

    async fn begin_sql(&self) -> Result<&str, PostgresError> {
        let read = || async {
            // A higher level would hide the warning that a commit was not replicated.
            let mut sql = "BEGIN; SET LOCAL client_min_messages = warning".to_owned();
            for (name, unsafe_value, fallback) in [
                ("synchronous_commit", "off", "on"),
                ("lock_timeout", "0", &self.lock_timeout),
                // Releases the locks of a process that is frozen or gone.
                ("idle_in_transaction_session_timeout", "0", "30s"),
            ] {
                let value = self.setting(name).await?;
                let value = if value == unsafe_value {
                    fallback
                } else {
                    &value
                };
                sql += &format!("; SET LOCAL {name} = '{value}'");
            }

            Ok::<_, PostgresError>(sql)
        };

        Ok(self.begin_sql.get_or_try_init(read).await?)
    }

    async fn verify(&self) -> Result<(), PostgresError> {
        let Some(placement) = &self.placement else {
            return Ok(());
        };
        if placement.is_verified() {
            return Ok(());
        }

        // Boxed, because it would otherwise enlarge the future of every request.
        Box::pin(async {
            let transaction = self.begin_unverified().await?;
            let record = Record::find(&transaction).await?;
            transaction.finish("ROLLBACK").await?;
            placement.verify(record.as_ref())
        })
        .await
    }

    /// Takes a connection from the pool without starting a transaction.
    #[doc(hidden)]
    pub async fn get(&self) -> Result<PooledConnection, PostgresError> {
        self.verify().await?;
        self.connect().await
    }

    async fn connect(&self) -> Result<PooledConnection, PostgresError> {
        let connection = if self.is_detached {
            let pool = self.connections.clone();
            let mut timeouts = Timeouts::new();
            timeouts.wait = Some(DETACHED_WAIT);

            let attempt = tokio::spawn(async move { pool.timeout_get(&timeouts).await });
            let stopped = |error| PostgresError::Unavailable(format!("cannot connect: {error}"));
            attempt.await.map_err(stopped)?
        } else {
            self.connections.get().await
        };

        connection.map_err(|error| match error {
            PoolError::Backend(error) => error,
            error => PostgresError::Unavailable(error.to_string()),
        })
    }

    pub(crate) async fn setting(&self, name: &str) -> Result<String, PostgresError> {
        let client = self.connect().await?;
        let row = client.query_typed_one(&format!("SHOW {name}"), &[]).await?;
        Ok(row.try_get(0)?)
    }

    /// Adds `statement` to the SQL that this pool runs at the start of every transaction from now
    /// on.
    #[doc(hidden)]
    pub fn on_begin(&mut self, statement: &str) {
        self.on_begin_sql += &format!("; {statement}");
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
    pub async fn begin(&self) -> Result<PostgresTransaction, PostgresError> {
        self.verify().await?;
        self.begin_unverified().await
    }

    async fn begin_unverified(&self) -> Result<PostgresTransaction, PostgresError> {
        let sql = [self.begin_sql().await?, &self.on_begin_sql].concat();
        let transaction = PostgresTransaction(Some(self.connect().await?));
        transaction.batch_execute(&sql).await?;
        Ok(transaction)
    }

    /// Runs one statement as a transaction, in one round trip. It tries to connect for up to
    /// `reconnect_timeout`. The transaction can commit even if this fails or is cancelled.
    #[doc(hidden)]
    pub async fn commit_one(
        &self,
        sql: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
        reconnect_timeout: Duration,
    ) -> Result<Row, PostgresError> {
        let connect = || async { Ok((self.begin_sql().await?, self.get().await?)) };
        let (begin, connection) = retry(reconnect_timeout, connect).await?;
        let begin = [begin, &self.on_begin_sql].concat();
        run_between(connection, &begin, sql, parameters).await
    }

    /// Like [`commit_one`](Self::commit_one), but without the pool's settings, for a function that
    /// takes care of them. That saves the server several statements.
    #[doc(hidden)]
    pub async fn call(
        &self,
        sql: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
        reconnect_timeout: Duration,
    ) -> Result<Row, PostgresError> {
        let connection = retry(reconnect_timeout, || self.get()).await?;
        let transaction = PostgresTransaction(Some(connection));

        // The row arrives before the commit, whose result is at the end of the response.
        let mut rows = transaction.query_typed(sql, parameters).await?;
        transaction.release()?;

        let no_row = || PostgresError::Unavailable("a function has returned no row".to_owned());
        rows.pop().ok_or_else(no_row)
    }

    /// Like [`call`](Self::call), for a query of tables that the application uses too. It leaves no
    /// predicate lock that could abort a serializable transaction, and fails if row-level security
    /// could hide a row.
    #[doc(hidden)]
    pub async fn read_shared(
        &self,
        sql: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Row, PostgresError> {
        let begin = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL row_security = off";
        let connection = retry(Duration::ZERO, || self.get()).await?;
        run_between(connection, begin, sql, parameters).await
    }

    /// Closes the connections that are not in use.
    #[doc(hidden)]
    pub fn close_idle(&self) {
        self.connections.retain(|_, _| false);
    }

    /// Returns the shards that the database may serve, as `transaction` sees them. Takes one
    /// statement, or none unless the pool is lazy.
    #[doc(hidden)]
    pub async fn unfenced_shards(
        &self,
        transaction: &PostgresTransaction,
        moves: Moves,
    ) -> Result<Range<u32>, PostgresError> {
        let Some(placement) = &self.placement else {
            return Ok(0..u32::MAX);
        };

        let record = match moves {
            Moves::Blocked => Record::lock(transaction).await?,
            Moves::Allowed => Record::read(transaction).await?,
        };
        placement.verify(Some(&record))?;

        Ok(record.unfenced)
    }

    /// Runs `sql` unless `table` exists, so a role without `CREATE` can use existing tables.
    /// Processes that race run it one after the other, so it must use `IF NOT EXISTS`.
    ///
    /// The new schemas, and the new objects whose names start with `greenroom_`, lose their default
    /// privileges in the same transaction.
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

    /// Like [`create_table`](Self::create_table), for the function with this `signature`.
    #[doc(hidden)]
    pub async fn create_function(&self, signature: &str, sql: &str) -> Result<(), PostgresError> {
        self.create("to_regprocedure", signature, sql).await
    }

    /// Runs `sql` unless the SQL function `lookup` finds the object `name`.
    async fn create(&self, lookup: &str, name: &str, sql: &str) -> Result<(), PostgresError> {
        if self.is_lazy() {
            return Ok(());
        }

        let transaction = self.begin().await?;
        let query = format!("SELECT {lookup}($1) IS NULL");
        let ((), row) = pipelined(
            // What the previous holder of the lock has created must not seem new.
            transaction.batch_execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED"),
            transaction.query_typed_one(&query, &[(&name, Type::TEXT)]),
        )
        .await?;
        let is_missing: bool = row.try_get(0)?;

        if is_missing {
            check_schema_privilege(&transaction).await?;

            // Concurrent `CREATE TABLE IF NOT EXISTS` statements can conflict.
            let lock = "SELECT pg_advisory_xact_lock(hashtext('greenroom'))";
            // The advisory lock does not refresh the session's catalog cache, which now says that
            // the object is missing. Locking a table does.
            let refresh = "SELECT FROM pg_catalog.pg_namespace LIMIT 1";
            let statements = format!("{lock}; {refresh}");
            transaction.batch_execute(&statements).await?;

            create_private(&transaction, sql).await?;
        }

        transaction.finish("COMMIT").await
    }

    /// Returns a new owner epoch (fencing token), higher than `floor` and than all earlier ones in
    /// this database.
    #[doc(hidden)]
    pub async fn new_epoch(&self, floor: i64) -> Result<i64, PostgresError> {
        self.create_table("greenroom_owners", super::OWNERS_SCHEMA_SQL)
            .await?;

        let next = "INSERT INTO greenroom_owners AS it VALUES ('last epoch', $1 + 1, 0)
            ON CONFLICT ON CONSTRAINT greenroom_owners_pkey
            DO UPDATE SET epoch = greatest(it.epoch, $1) + 1 RETURNING epoch";

        let transaction = self.begin().await?;
        let row = transaction
            .query_typed_one(next, &[(&floor, Type::INT8)])
            .await?;
        transaction.finish("COMMIT").await?;

        Ok(row.try_get(0)?)
    }
}

/// Sends `begin`, `sql` and `COMMIT` in one round trip.
async fn run_between(
    connection: PooledConnection,
    begin: &str,
    sql: &str,
    parameters: &[(&(dyn ToSql + Sync), Type)],
) -> Result<Row, PostgresError> {
    let transaction = PostgresTransaction(Some(connection));

    // After an error, `COMMIT` rolls back.
    let statements = pipelined(
        transaction.batch_execute(begin),
        transaction.query_typed_one(sql, parameters),
    );
    let (((), row), ()) = pipelined(statements, transaction.batch_execute("COMMIT")).await?;

    transaction.release()?;
    Ok(row)
}

/// Closes the connections that a peak has left behind, until the pool is dropped.
async fn close_unneeded(pool: WeakPool<Connector>) {
    loop {
        sleep(MAX_IDLE_TIME / 4).await;
        let Some(pool) = pool.upgrade() else { return };

        let mut count = pool.status().size;
        pool.retain(|_, metrics| {
            let is_needed = count <= 1 || metrics.last_used() < MAX_IDLE_TIME;
            count -= usize::from(!is_needed);
            is_needed
        });
    }
}

/// An open transaction. Dropping it closes the connection, which rolls it back.
#[derive(Debug)]
pub struct PostgresTransaction(Option<PooledConnection>);

impl PostgresTransaction {
    /// Runs `COMMIT`, `ROLLBACK` or `PREPARE TRANSACTION`, and returns the connection to the pool.
    ///
    /// # Errors
    ///
    /// Fails if the statement does. Its outcome is unknown if the connection was lost, and after
    /// [`PostgresError::Unreplicated`].
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the outcome is unknown.
    pub async fn finish(self, statement: &str) -> Result<(), PostgresError> {
        self.batch_execute(statement).await?;
        self.release()
    }

    /// Returns the connection to the pool, after a statement has ended the transaction. Fails if
    /// that has committed only locally.
    #[doc(hidden)]
    pub fn release(mut self) -> Result<(), PostgresError> {
        self.connection().check_replicated()?;
        self.0 = None;
        Ok(())
    }

    fn connection(&self) -> &Connection {
        self.0
            .as_ref()
            .expect("only `release` and `drop` take the connection")
    }
}

impl Deref for PostgresTransaction {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.connection()
    }
}

impl Drop for PostgresTransaction {
    fn drop(&mut self) {
        // The transaction is still open, so the connection must not return to the pool.
        if let Some(connection) = self.0.take() {
            drop(Object::take(connection));
        }
    }
}

/// Sends two statements of one transaction without a round trip between them.
///
/// If the first fails, the second only says that the transaction is aborted. A plain `try_join`
/// could see that error first, and would hide the cause.
#[doc(hidden)]
pub async fn pipelined<A, B, E>(
    first: impl Future<Output = Result<A, E>>,
    second: impl Future<Output = Result<B, E>>,
) -> Result<(A, B), E> {
    let (first, second) = try_join(first, second.map(Ok)).await?;
    Ok((first, second?))
}

/// Retries an idempotent `operation` with backoff while it fails transiently, for up to `timeout`.
#[doc(hidden)]
pub async fn retry<T, F>(timeout: Duration, operation: impl Fn() -> F) -> Result<T, PostgresError>
where
    F: Future<Output = Result<T, PostgresError>>,
{
    // TCP keepalive does not detect a server that is reachable but hung.
    let limit = timeout.clamp(Duration::from_secs(15), Duration::from_secs(60));
    let timed_out = |_| PostgresError::Unavailable(format!("no response within {limit:?}"));
    let attempt =
        || tokio::time::timeout(limit, operation()).map(move |result| result.map_err(timed_out)?);

    let started = Instant::now();
    let mut warnings = WarningLimiter::default();
    let is_transient = |error: &PostgresError| {
        if error.is_transient()
            && let Some(suppressed) = warnings.admit()
        {
            logging::warn!(%error, suppressed, "PostgreSQL is unavailable; retrying");
        }
        error.is_transient()
    };

    #[allow(
        clippy::disallowed_methods,
        reason = "a pool belongs to no system, and a real database is never simulated"
    )]
    let seed = RandomState::new().hash_one(());
    let delays = Duration::from_millis(25)..=Duration::from_secs(1);
    let retry = Retry::seeded(delays, seed).limit(timeout);
    let value = retry.run(attempt, is_transient).await?;

    if warnings.reset() {
        logging::info!(outage = ?started.elapsed(), "reconnected to PostgreSQL");
    }

    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn error_of_the_first_statement_wins_even_if_it_is_seen_last() {
        let first = tokio::task::yield_now().map(|()| Err::<(), _>("the cause"));
        let second = async { Err::<(), _>("the transaction is aborted") };

        assert_eq!(pipelined(first, second).await, Err("the cause"));
    }

    #[tokio::test(start_paused = true)]
    async fn hung_server_counts_as_outage() {
        let error = retry::<(), _>(Duration::from_secs(300), std::future::pending)
            .await
            .unwrap_err();
        assert!(error.to_string().contains("no response"), "{error}");
    }
}
