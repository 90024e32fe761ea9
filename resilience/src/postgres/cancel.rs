//! [`Canceler`]: cancels the statement of an abandoned deadpool-postgres transaction.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use tokio::time::timeout;
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{CancelToken, Client, Error, Socket};

use super::attempt::BoxFuture;
use super::transaction::TransactionBuilder;
use crate::logging;

/// How long to wait for the answer to an empty query before assuming that the connection is busy
/// with a statement. It exceeds the round-trip time to a database in the same region.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// How long to wait for a cancel request to be sent and the statement to stop, so that the
/// background tasks that do this do not accumulate during an outage.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

type SendCancel = dyn Fn(CancelToken) -> BoxFuture<'static, Result<(), Error>> + Send + Sync;

/// A sender of requests that cancel a running PostgreSQL statement, each on a new connection.
#[derive(Clone)]
pub(super) struct Canceler(Arc<SendCancel>);

impl Canceler {
    pub(super) fn new<Tls>(tls: Tls) -> Self
    where
        Tls: MakeTlsConnect<Socket, Stream: Send, TlsConnect: Send> + Clone + Send + Sync + 'static,
        <Tls::TlsConnect as TlsConnect<Socket>>::Future: Send,
    {
        Self(Arc::new(move |token| {
            let tls = tls.clone();
            Box::pin(async move { token.cancel_query(tls).await })
        }))
    }

    /// Returns a future that tries to cancel the statement that `client` is running now, if there
    /// is one. A failure is only logged.
    ///
    /// A cancel request stops whichever statement is running when it arrives, so `client` must not
    /// be used again. It must stay open until the future completes, because PgBouncer discards the
    /// request of a client that has left.
    ///
    /// An empty query is queued first. Its answer shows that no statement is running any more.
    pub(super) fn cancel_if_busy(&self, client: &Client) -> BoxFuture<'static, ()> {
        let probe = client.simple_query_raw("").now_or_never();
        let cancel = (self.0)(client.cancel_token());
        Box::pin(async move {
            let Some(Ok(probe)) = probe else {
                return; // The connection is closed.
            };

            let mut probe = pin!(probe);
            if timeout(PROBE_TIMEOUT, probe.next()).await.is_ok() {
                return;
            }

            let cancel_and_wait = async {
                cancel.await?;
                probe.next().await;
                Ok::<_, Error>(())
            };
            let error: Box<dyn std::error::Error> =
                match timeout(CANCEL_TIMEOUT, cancel_and_wait).await {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => error.into(),
                    Err(elapsed) => elapsed.into(),
                };

            logging::warn!(
                ?error,
                "failed to cancel the statement of an abandoned PostgreSQL transaction; if the \
                 connection requires TLS, set `TransactionBuilder::cancel_tls`"
            );
        })
    }
}

impl fmt::Debug for Canceler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Canceler").finish_non_exhaustive()
    }
}

#[cfg(feature = "deadpool-postgres")]
impl TransactionBuilder<'_> {
    /// Sets the TLS connector for the request that cancels a statement after a timeout. Pass the
    /// connector that the connection was made with. Only `run_deadpool` uses it.
    ///
    /// Default: `NoTls`. With `sslmode=require`, the request then fails and a warning is logged.
    /// With `sslmode=prefer`, the request, which holds the session's cancel key, is not encrypted.
    pub fn cancel_tls<Tls>(mut self, tls: Tls) -> Self
    where
        Tls: MakeTlsConnect<Socket, Stream: Send, TlsConnect: Send> + Clone + Send + Sync + 'static,
        <Tls::TlsConnect as TlsConnect<Socket>>::Future: Send,
    {
        self.canceler = Canceler::new(tls);
        self
    }
}
