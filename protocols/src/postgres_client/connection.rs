//! [`Connection`]: a client that notices when a commit has not reached the synchronous standbys.
//!
//! # Design
//!
//! PostgreSQL commits locally, and then waits for its standbys. If that wait is cancelled, it
//! reports success, and only a warning tells the difference. The drivers' pools discard warnings,
//! so each connection has a task of ours.

use std::future::poll_fn;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use greenroom_resilience::logging;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio_postgres::error::DbError;
use tokio_postgres::{AsyncMessage, Client, Socket};

use super::PostgresError;

/// The function that warns of a cancelled wait. Unlike the text, its name is not translated.
const STANDBY_WAIT: &str = "SyncRepWaitForLSN";

/// A connection, which is closed when it is dropped.
#[derive(Debug)]
#[doc(hidden)]
pub struct Connection {
    client: Client,
    has_skipped_standby: Arc<AtomicBool>,
    task: AbortHandle,
}

impl Connection {
    /// Runs `socket` until the server closes it, or `abandoned` is complete.
    pub(super) fn spawn<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        client: Client,
        mut socket: tokio_postgres::Connection<Socket, S>,
        abandoned: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let has_skipped_standby = Arc::<AtomicBool>::default();
        let flag = Arc::clone(&has_skipped_standby);

        // A warning is handled before the response that follows it is passed to the client.
        let run = async move {
            while let Some(message) = poll_fn(|cx| socket.poll_message(cx)).await {
                match message {
                    Ok(AsyncMessage::Notice(notice)) => on_notice(&notice, &flag),
                    Ok(_) => {}
                    Err(error) => {
                        logging::debug!(%error, "lost a PostgreSQL connection");
                        return;
                    }
                }
            }
        };

        let task = tokio::spawn(async move {
            tokio::select! {
                biased;
                () = abandoned => {}
                () = run => {}
            }
        });

        Self {
            client,
            has_skipped_standby,
            task: task.abort_handle(),
        }
    }

    /// Fails if a commit on this connection was only local. Call it after each one.
    pub(crate) fn check_replicated(&self) -> Result<(), PostgresError> {
        if self.has_skipped_standby.load(Ordering::Acquire) {
            return Err(PostgresError::Unreplicated);
        }
        Ok(())
    }

    pub(super) fn is_reusable(&self) -> bool {
        !self.client.is_closed() && self.check_replicated().is_ok()
    }
}

fn on_notice(notice: &DbError, has_skipped_standby: &AtomicBool) {
    if notice.routine() == Some(STANDBY_WAIT) {
        has_skipped_standby.store(true, Ordering::Release);
    }
    logging::debug!(%notice, "PostgreSQL has sent a notice");
}

impl Deref for Connection {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}
