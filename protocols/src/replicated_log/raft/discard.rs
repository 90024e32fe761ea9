//! [`RaftHandle::discard`]: deletes a replica that has left its log.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::handle::RaftHandle;
use crate::host::Retry;
use crate::journal::{Journal, JournalError, JournalExt, StorageError, WriteBatch};

/// How often the journal is checked, and for how long, while tasks of the replica still use it.
/// They end at their next read or write.
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(600);

impl RaftHandle {
    /// Stops this replica, and atomically deletes all of its `journal`. The node can then join the
    /// log again as a new replica. Backups no longer include the log, and this waits for
    /// those that do.
    ///
    /// Call it only once the removal of the replica from the log is committed. Before that, it
    /// equals the loss of a disk.
    ///
    /// # Errors
    ///
    /// Returns [`JournalError::Claimed`] if the journal is another component's or stays in use for
    /// 10 minutes, and another [`JournalError`] if the storage fails.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the replica may have stopped, and the journal is either intact or empty.
    pub async fn discard(&self, journal: &Journal) -> Result<(), JournalError> {
        self.discard_boxed(journal).await
    }

    fn discard_boxed<'a>(
        &'a self,
        journal: &'a Journal,
    ) -> BoxFuture<'a, Result<(), JournalError>> {
        Box::pin(async move {
            self.driver.stop();
            self.driver.terminated().await;

            // A snapshot that is being written could otherwise add records after the deletion.
            let retry = Retry::polling(RELEASE_INTERVAL).limit(RELEASE_TIMEOUT);
            let is_in_use = |error: &JournalError| match error {
                JournalError::Claimed { owner, .. } => *owner == self.owner,
                _ => false,
            };
            let journal = retry.run(|| journal.claim(&self.owner), is_in_use).await?;
            journal.remove_barrier();

            let mut batch = WriteBatch::default();
            for keyspace in 0..=u8::MAX {
                batch.delete_range(keyspace, ..);
            }
            journal.write(batch).await?;

            let Some((directory, snapshots)) = journal.directory() else {
                return Ok(());
            };

            // A backup that has begun keeps its snapshot.
            loop {
                let directory = Arc::clone(directory);
                let snapshots = snapshots.clone();
                let is_removed = spawn_blocking(move || directory.remove(&snapshots))
                    .await
                    .map_err(|_| JournalError::Closed)?
                    .map_err(StorageError::from_error)?;
                if is_removed {
                    return Ok(());
                }

                sleep(RELEASE_INTERVAL).await;
            }
        })
    }
}
