//! Transactions on a sqlx pool.

use sqlx::pool::PoolConnection;
use sqlx::{
    AssertSqlSafe, Connection, Error, Executor, PgConnection, PgPool, Postgres, Row, Transaction,
};

use super::attempt::{BoxFuture, ConnectionSource, Phase, Progress};
use super::error_chain::{AsError, find_sqlstate};
use super::open_transaction::{OpenTransaction, UNDO, finish, mark, prepare};
use super::transaction::{IsolationLevel, TransactionBuilder};
use super::transaction_body::{self, TransactionBody};
use crate::classification::Classification;
use crate::pipeline::CallError;

const LEAKED: &str = "the transaction was rolled back because its body leaked a nested \
                      transaction; commit or drop the nested transaction";

const LOST: &str = "part of the transaction may have committed, because sqlx ended it when a \
                    nested `begin` failed or was dropped; return an error if that happens";

/// The statement that makes the server look for a closed connection while it runs a statement,
/// which sqlx cannot cancel. Each look is one system call, so the interval can be short.
const WATCH_CONNECTION: &str = "SET LOCAL client_connection_check_interval = '100ms'";

/// The SQLSTATE codes for [`WATCH_CONNECTION`] before version 14, and on Windows.
const CANNOT_WATCH: [&str; 2] = ["42704", "22023"];

/// The SQLSTATE code for a statement that was skipped because its transaction had failed.
const SKIPPED: &str = "25P02";

#[cfg(feature = "sqlx")]
impl TransactionBuilder<'_> {
    /// Runs `body` in a transaction on a connection from `pool` (feature `sqlx`). Commits if it
    /// returns `Ok`, and otherwise rolls back.
    ///
    /// Each attempt takes a connection from the pool. A connection that is lost or read-only, or
    /// whose attempt timed out, is closed instead of returned.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] with the error of `body`, the pool, `BEGIN` or `COMMIT`, or with a
    /// policy's rejection. If its [outcome](CallError::outcome) is unknown, the transaction may
    /// have committed.
    ///
    /// If `body` ignores an error that aborted the transaction and returns `Ok`, the transaction is
    /// rolled back and the call fails. If the transaction ends inside `body`, the call fails with
    /// an unknown outcome and is not retried. A `COMMIT` statement ends it, and so does a nested
    /// `begin` that fails or is dropped while it waits.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes the connection, so the server rolls back unless `COMMIT` has been
    /// sent. It stops the running statement within 100 ms. A server on Windows, or before version
    /// 14, only stops it at `statement_timeout`, which is set from the deadline if there is one.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::Pipeline;
    /// use greenroom_resilience::postgres::IsolationLevel::Serializable;
    ///
    /// async fn book(db: &Pipeline, pool: &sqlx::PgPool, guest: &str) -> anyhow::Result<bool> {
    ///     let booked = db.transaction(Serializable).run_sqlx(pool, async |tx| {
    ///         let sql = "INSERT INTO guests SELECT $1 WHERE (SELECT count(*) FROM guests) < 8";
    ///         sqlx::query(sql).bind(guest).execute(tx).await
    ///     });
    ///     Ok(booked.await?.rows_affected() == 1)
    /// }
    /// ```
    #[expect(clippy::manual_async_fn, reason = "the signature guarantees `Send`")]
    pub fn run_sqlx<F, T, E, M>(
        self,
        pool: &PgPool,
        body: F,
    ) -> impl Future<Output = Result<T, CallError<E>>> + Send
    where
        F: AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
        F: for<'t> TransactionBody<&'t mut PgConnection, Result<T, E>>,
        T: Send,
        E: AsError<M> + From<Error> + Send,
    {
        async move {
            let progress = &Progress::default();
            let level = self.isolation_level;
            let call = self.run(progress, ConnectionSource::Pool, move || {
                let body = body.clone();
                Box::pin(async move {
                    let mut guard = ConnectionGuard {
                        connection: pool.acquire().await?,
                        has_skipped_statement: false,
                        progress,
                    };
                    let mut open = guard.begin(level).await?;

                    progress.start_body(level);
                    let result = {
                        let watched = LossGuard {
                            connection: &mut open.transaction,
                            progress,
                        };
                        transaction_body::call(body, &mut *watched.connection).await
                    };
                    if progress.phase() == Phase::Lost {
                        return result.and(Err(Error::InvalidArgument(LOST.to_owned()).into()));
                    }

                    let has_body_succeeded = result.is_ok();
                    let result = finish(open, result, progress).await;

                    if guard.connection.is_in_transaction() && progress.phase() != Phase::Lost {
                        // sqlx has tried to end the nested transaction instead of this one.
                        progress.set(Phase::Unusable(Classification::Ignored));
                        if has_body_succeeded {
                            return Err(Error::InvalidArgument(LEAKED.to_owned()).into());
                        }
                    }

                    result
                })
            });

            call.await
        }
    }
}

/// A guard that returns a connection to the pool if its attempt reached `Phase::Ended`, and
/// otherwise closes it. If returned, such a connection could occupy its pool slot until its
/// statement ends, or forever if the server is gone.
struct ConnectionGuard<'a> {
    connection: PoolConnection<Postgres>,
    /// Whether the server skipped a statement that sqlx may have queued. If that was the unlock of
    /// a `PgAdvisoryLock`, only closing the connection frees the lock.
    has_skipped_statement: bool,
    progress: &'a Progress,
}

impl ConnectionGuard<'_> {
    fn begin(
        &mut self,
        level: IsolationLevel,
    ) -> BoxFuture<'_, Result<SqlxTransaction<'_>, Error>> {
        let mark = format!("{}; {WATCH_CONNECTION}", mark(level));
        let level = match level {
            IsolationLevel::ReadCommitted => "READ COMMITTED",
            IsolationLevel::RepeatableRead => "REPEATABLE READ",
            IsolationLevel::Serializable => "SERIALIZABLE",
        };

        // `NOT DEFERRABLE` fails if the previous user left a transaction open, which this one would
        // otherwise join and commit.
        let begin = format!("BEGIN ISOLATION LEVEL {level} NOT DEFERRABLE");

        Box::pin(async move {
            let mut open = SqlxTransaction {
                transaction: self.connection.begin_with(AssertSqlSafe(begin)).await?,
                has_skipped_statement: &mut self.has_skipped_statement,
            };

            if let Err(error) = prepare(&mut open, &mark).await {
                if !find_sqlstate(&error).is_some_and(|code| CANNOT_WATCH.contains(&code)) {
                    return Err(error);
                }
                prepare(&mut open, UNDO).await?;
            }

            Ok(open)
        })
    }
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        let has_ended = matches!(self.progress.phase(), Phase::Ended(_));
        if !has_ended || self.has_skipped_statement {
            self.connection.close_on_drop();
        }
    }
}

/// A guard that records whether sqlx ended the transaction while the body ran. sqlx 0.9.1 rolls
/// back two levels when a nested `begin` does not complete, and later statements then commit one by
/// one. Unlike the savepoint, this also shows after a timeout or a lost connection.
struct LossGuard<'a> {
    connection: &'a mut PgConnection,
    progress: &'a Progress,
}

impl Drop for LossGuard<'_> {
    fn drop(&mut self) {
        if !self.connection.is_in_transaction() {
            self.progress.set(Phase::Lost);
        }
    }
}

struct SqlxTransaction<'a> {
    transaction: Transaction<'a, Postgres>,
    has_skipped_statement: &'a mut bool,
}

impl SqlxTransaction<'_> {
    /// Reads the replies to all queued statements after `error`, so that the next error belongs to
    /// the next statement. sqlx returns one error at a time, instead of running that statement.
    async fn drain_after(&mut self, error: &Error) {
        *self.has_skipped_statement |= find_sqlstate(error) == Some(SKIPPED);

        // A ping has no error of its own, so this ends with the queue or with the connection.
        while let Err(error @ Error::Database(_)) = self.transaction.ping().await {
            *self.has_skipped_statement |= find_sqlstate(&error) == Some(SKIPPED);
        }
    }
}

impl<'a> OpenTransaction<'a, Error> for SqlxTransaction<'a> {
    fn run<'s>(&'s mut self, sql: &'s str) -> BoxFuture<'s, Result<Option<String>, Error>> {
        Box::pin(async move {
            let sql = AssertSqlSafe(sql.to_owned());
            match (&mut *self.transaction).fetch_optional(sql).await {
                Ok(row) => row.map(|row| row.try_get(0)).transpose(),
                Err(error) => {
                    self.drain_after(&error).await;
                    Err(error)
                }
            }
        })
    }

    fn commit(self) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.transaction.commit())
    }

    fn rollback(self) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.transaction.rollback())
    }
}
