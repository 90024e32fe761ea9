//! Transactions on a sqlx pool.

use sqlx::pool::PoolConnection;
use sqlx::{Connection, Error, Executor, PgConnection, PgPool, Postgres, Transaction};

use super::attempt::{
    BoxFuture, CHECK_BEFORE_COMMIT, ConnectionSource, OpenTransaction, Phase, Progress, finish,
};
use super::error_chain::AsError;
use super::transaction::{IsolationLevel, TransactionBuilder};
use super::transaction_body::{self, TransactionBody};
use crate::classification::Classification;
use crate::pipeline::CallError;

const LEAKED: &str = "the transaction was rolled back because its body leaked a nested \
                      transaction; commit or drop the nested transaction";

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
    /// rolled back and the call fails.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes the connection, so the server rolls back unless `COMMIT` has been
    /// sent. sqlx cannot cancel the running statement; see "Timeouts" in
    /// `docs/resilience/postgres.md` in the repository.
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
        let begin = match self.isolation_level {
            IsolationLevel::ReadCommitted => "BEGIN ISOLATION LEVEL READ COMMITTED",
            IsolationLevel::RepeatableRead => "BEGIN ISOLATION LEVEL REPEATABLE READ",
            IsolationLevel::Serializable => "BEGIN ISOLATION LEVEL SERIALIZABLE",
        };

        async move {
            let progress = &Progress::default();
            let call = self.run(progress, ConnectionSource::Pool, move || {
                let body = body.clone();
                Box::pin(async move {
                    let mut guard = ConnectionGuard {
                        connection: pool.acquire().await?,
                        progress,
                    };
                    let mut transaction = guard.connection.begin_with(begin).await?;

                    let result = transaction_body::call(body, &mut *transaction).await;
                    let result = finish(transaction, result, progress).await;

                    if guard.connection.is_in_transaction() {
                        // sqlx has ended the nested transaction instead of this one.
                        progress.set(Phase::Unusable(Classification::Ignored));
                        let leaked = Error::InvalidArgument(LEAKED.to_owned());
                        return result.and(Err(leaked.into()));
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
    progress: &'a Progress,
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        if !matches!(self.progress.phase(), Phase::Ended(_)) {
            self.connection.close_on_drop();
        }
    }
}

impl<'a> OpenTransaction<'a, Error> for Transaction<'a, Postgres> {
    fn check(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        let executed = (&mut **self).execute(CHECK_BEFORE_COMMIT);
        Box::pin(async move { executed.await.map(drop) })
    }

    fn commit(self) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.commit())
    }

    fn rollback(self) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.rollback())
    }
}
