//! Transactions on a deadpool-postgres pool.

use deadpool_postgres::{Object, Pool, PoolError, Transaction};
use tokio::runtime::Handle;
use tokio_postgres::Error;

use super::attempt::{BoxFuture, ConnectionSource, Phase, Progress};
use super::cancel::Canceler;
use super::error_chain::AsError;
use super::open_transaction::{OpenTransaction, finish, mark, prepare};
use super::tokio_postgres_transaction::first_value;
use super::transaction::TransactionBuilder;
use super::transaction_body::{self, TransactionBody};
use crate::pipeline::CallError;

#[cfg(feature = "deadpool-postgres")]
impl TransactionBuilder<'_> {
    /// Runs `body` in a transaction on a connection from `pool` (feature `deadpool-postgres`).
    /// Commits if it returns `Ok`, and otherwise rolls back.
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
    /// rolled back and the call fails. If the transaction ends inside `body`, as by a `COMMIT`
    /// statement, the call fails with an unknown outcome and is not retried.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes the connection. Unless `COMMIT` has been sent, the server rolls
    /// back, and a background task tries to cancel the running statement. Cancellation is best
    /// effort: it needs a tokio runtime and a new connection to the server, and gives up after 5 s.
    /// If it fails, the statement runs until `statement_timeout`, which is set from the deadline.
    ///
    /// # Examples
    ///
    /// ```
    /// use deadpool_postgres::Pool;
    /// use greenroom_resilience::Pipeline;
    /// use greenroom_resilience::pipeline::CallError;
    /// use greenroom_resilience::postgres::IsolationLevel::RepeatableRead;
    ///
    /// async fn sell(db: &Pipeline, pool: &Pool, item: &str) -> anyhow::Result<()> {
    ///     let sold = db.transaction(RepeatableRead).run_deadpool(pool, async |tx| {
    ///         let sql = "UPDATE stock SET count = count - 1 WHERE item = $1 AND count > 0";
    ///         let updated = tx.execute(&tx.prepare_cached(sql).await?, &[&item]).await?;
    ///         anyhow::ensure!(updated == 1, "{item} is sold out");
    ///         Ok(())
    ///     });
    ///     sold.await.map_err(CallError::flatten)
    /// }
    /// ```
    #[expect(clippy::manual_async_fn, reason = "the signature guarantees `Send`")]
    pub fn run_deadpool<F, T, E, M>(
        self,
        pool: &Pool,
        body: F,
    ) -> impl Future<Output = Result<T, CallError<E>>> + Send
    where
        F: AsyncFnOnce(&mut Transaction<'_>) -> Result<T, E>,
        F: for<'t, 'c> TransactionBody<&'t mut Transaction<'c>, Result<T, E>>,
        T: Send,
        E: AsError<M> + From<Error> + From<PoolError> + Send,
    {
        async move {
            let progress = &Progress::default();
            let level = self.isolation_level;
            let canceler = &self.canceler;
            let call = self.run(progress, ConnectionSource::Pool, move || {
                let body = body.clone();
                Box::pin(async move {
                    let mut guard = ObjectGuard {
                        object: None,
                        has_begun: false,
                        progress,
                        canceler,
                    };
                    let client = guard.object.insert(pool.get().await?);
                    let begin = client.build_transaction().isolation_level(level.into());

                    // `NOT DEFERRABLE` fails if the previous user left a transaction open, which
                    // this one would otherwise join and commit.
                    let mut transaction = begin.deferrable(false).start().await?;
                    guard.has_begun = true;
                    prepare::<Error>(&mut transaction, &mark(level)).await?;

                    progress.start_body(level);
                    let result = transaction_body::call(body, &mut transaction).await;
                    finish::<Error, _, _, _>(transaction, result, progress).await
                })
            });

            call.await
        }
    }
}

/// A guard that returns a connection to the pool if its attempt reached `Phase::Ended`, and
/// otherwise closes it. Between `BEGIN` and `COMMIT`, it first tries to cancel the running
/// statement.
struct ObjectGuard<'a> {
    object: Option<Object>,
    /// Whether `BEGIN` succeeded. Until then, a running statement belongs to the connection's
    /// previous user, and must not be canceled.
    has_begun: bool,
    progress: &'a Progress,
    canceler: &'a Canceler,
}

impl Drop for ObjectGuard<'_> {
    fn drop(&mut self) {
        let phase = self.progress.phase();
        if matches!(phase, Phase::Ended(_)) {
            return;
        }

        let Some(object) = self.object.take() else {
            return;
        };

        // Once it is detached from the pool, the connection closes when `client` is dropped.
        let client = Object::take(object);

        // Canceling a `COMMIT` that waits for a synchronous standby would commit it unreplicated.
        if self.has_begun
            && matches!(phase, Phase::BeforeCommit | Phase::Unguarded)
            && let Ok(runtime) = Handle::try_current()
        {
            let cancel = self.canceler.cancel_if_busy(&client);
            runtime.spawn(async move {
                cancel.await;
                drop(client);
            });
        }
    }
}

impl<'a> OpenTransaction<'a, Error> for Transaction<'a> {
    fn run<'s>(&'s mut self, sql: &'s str) -> BoxFuture<'s, Result<Option<String>, Error>> {
        Box::pin(first_value(self.client(), sql))
    }

    fn commit(self) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.commit())
    }

    fn rollback(self) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.rollback())
    }
}
