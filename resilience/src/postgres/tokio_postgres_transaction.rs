//! Transactions on one tokio-postgres client.

use tokio::sync::Mutex;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, SimpleQueryMessage, Transaction};

use super::attempt::{BoxFuture, ConnectionSource, Phase, Progress};
use super::error_chain::AsError;
use super::open_transaction::{OpenTransaction, finish, mark, prepare};
use super::transaction::{IsolationLevel, TransactionBuilder};
use super::transaction_body::{self, TransactionBody};
use crate::classification::Classification;
use crate::pipeline::CallError;

#[cfg(feature = "tokio-postgres")]
impl TransactionBuilder<'_> {
    /// Runs `body` in a transaction on `client` (feature `tokio-postgres`). Commits if it returns
    /// `Ok`, and otherwise rolls back.
    ///
    /// A client cannot reconnect, so the transaction is not retried if the connection is lost or
    /// read-only. Use a pool for that.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] with the error of `body`, `BEGIN` or `COMMIT`, or with a policy's
    /// rejection. If its [outcome](CallError::outcome) is unknown, the transaction may have
    /// committed.
    ///
    /// If `body` ignores an error that aborted the transaction and returns `Ok`, the transaction is
    /// rolled back and the call fails. If the transaction ends inside `body`, as by a `COMMIT`
    /// statement, the call fails with an unknown outcome and is not retried.
    ///
    /// If `client` has run a query in a transaction that is still open, that transaction is rolled
    /// back, and the call fails with SQLSTATE 25001.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future rolls back, unless `COMMIT` has been sent. The running statement is not
    /// canceled, but ends at `statement_timeout`, which is set from the deadline if there is one.
    /// Later statements on `client` wait for it, and run outside the transaction.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::Pipeline;
    /// use greenroom_resilience::postgres::IsolationLevel::Serializable;
    /// use tokio_postgres::Client;
    ///
    /// async fn book(db: &Pipeline, client: &mut Client, guest: &str) -> anyhow::Result<u64> {
    ///     let booked = db.transaction(Serializable).run_tokio_postgres(client, async |tx| {
    ///         let sql = "INSERT INTO guests SELECT $1 WHERE (SELECT count(*) FROM guests) < 8";
    ///         tx.execute(sql, &[&guest]).await
    ///     });
    ///     Ok(booked.await?)
    /// }
    /// ```
    #[expect(clippy::manual_async_fn, reason = "the signature guarantees `Send`")]
    pub fn run_tokio_postgres<F, T, E, M>(
        self,
        client: &mut Client,
        body: F,
    ) -> impl Future<Output = Result<T, CallError<E>>> + Send
    where
        F: AsyncFnOnce(&mut Transaction<'_>) -> Result<T, E>,
        F: for<'t, 'c> TransactionBody<&'t mut Transaction<'c>, Result<T, E>>,
        T: Send,
        E: AsError<M> + From<Error> + Send,
    {
        async move {
            // The mutex lends the client to one attempt after another. It is never contended.
            let client = &Mutex::new(client);
            let progress = &Progress::default();
            let level = self.isolation_level;
            let call = self.run(progress, ConnectionSource::Client, move || {
                let body = body.clone();
                Box::pin(async move {
                    // An abandoned statement is not canceled, because the request could arrive
                    // late and stop the next statement on this client.
                    let mut client = client.lock().await;
                    let begun = begin(&mut client, level).await;
                    let mut transaction = begun.inspect_err(|error| {
                        if error.is_closed() {
                            progress.set(Phase::Unusable(Classification::Refused));
                        } else if error.code() == Some(&SqlState::ACTIVE_SQL_TRANSACTION) {
                            // A retry would hide that the caller's own transaction is gone.
                            progress.set(Phase::Ended(Classification::Ignored));
                        }
                    })?;

                    progress.start_body(level);
                    let result = transaction_body::call(body, &mut transaction).await;
                    finish(transaction, result, progress).await
                })
            });

            call.await
        }
    }
}

fn begin(
    client: &mut Client,
    level: IsolationLevel,
) -> BoxFuture<'_, Result<Transaction<'_>, Error>> {
    Box::pin(async move {
        // `NOT DEFERRABLE` fails if the caller left a transaction open, which this one would
        // otherwise join and commit.
        let builder = client.build_transaction().isolation_level(level.into());
        let mut transaction = builder.deferrable(false).start().await?;

        prepare(&mut transaction, &mark(level)).await?;
        Ok(transaction)
    })
}

/// Runs the statements in `sql`, and returns the first value of their first row.
pub(super) async fn first_value(client: &Client, sql: &str) -> Result<Option<String>, Error> {
    for message in client.simple_query(sql).await? {
        if let SimpleQueryMessage::Row(row) = message {
            return Ok(row.try_get(0)?.map(str::to_owned));
        }
    }

    Ok(None)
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

impl From<IsolationLevel> for tokio_postgres::IsolationLevel {
    fn from(level: IsolationLevel) -> Self {
        match level {
            IsolationLevel::ReadCommitted => Self::ReadCommitted,
            IsolationLevel::RepeatableRead => Self::RepeatableRead,
            IsolationLevel::Serializable => Self::Serializable,
        }
    }
}
