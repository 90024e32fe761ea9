//! Transactions on one tokio-postgres client.

use tokio::sync::Mutex;
use tokio_postgres::{Client, Error, Transaction};

use super::attempt::{
    BoxFuture, CHECK_BEFORE_COMMIT, ConnectionSource, OpenTransaction, Phase, Progress, finish,
};
use super::error_chain::AsError;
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
    /// rolled back and the call fails.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future rolls back, unless `COMMIT` has been sent. The running statement is not
    /// canceled; see "Timeouts" in `docs/resilience/postgres.md` in the repository. Later
    /// statements on `client` wait for it, and run outside the transaction.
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
            let level = self.isolation_level.into();
            let call = self.run(progress, ConnectionSource::Client, move || {
                let body = body.clone();
                Box::pin(async move {
                    // An abandoned statement is not canceled, because the request could arrive
                    // late and stop the next statement on this client.
                    let mut client = client.lock().await;
                    let begin = client.build_transaction().isolation_level(level);
                    let mut transaction = match begin.start().await {
                        Ok(transaction) => transaction,
                        Err(error) => {
                            if error.is_closed() {
                                progress.set(Phase::Unusable(Classification::Refused));
                            }
                            return Err(error.into());
                        }
                    };

                    let result = transaction_body::call(body, &mut transaction).await;
                    finish(transaction, result, progress).await
                })
            });

            call.await
        }
    }
}

impl<'a> OpenTransaction<'a, Error> for Transaction<'a> {
    fn check(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.batch_execute(CHECK_BEFORE_COMMIT))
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
