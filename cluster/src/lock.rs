//! [`Lock`]: a handle to a distributed lock.

use std::sync::Arc;
use std::time::Duration;

use greenroom_protocols::lock::{LockError, LockLease, Locks, try_with_lock, with_lock};
use greenroom_protocols::replicated_log::ReplicatedLog;

use crate::cluster::Cluster;
use crate::error::ClusterError;

/// A handle to a distributed lock, created by [`Cluster::lock`]. Cheap to clone.
///
/// See `docs/cluster/election.md#distributed-locks`.
#[derive(Debug, Clone)]
pub struct Lock {
    log: ReplicatedLog<Locks>,
    name: Arc<str>,
}

impl Cluster {
    /// Returns a handle to the lock `name`, without acquiring it. Unlike the name of a component,
    /// `name` can be any text, and can be requested any number of times.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the node failed to start.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn lock(&self, name: &str) -> Result<Lock, ClusterError> {
        Ok(Lock {
            log: self.services().await?.locks,
            name: name.into(),
        })
    }
}

impl Lock {
    /// Waits for the lock, runs `task` while holding it, and releases it.
    ///
    /// Another node takes the lock if this one does not renew its lease for `ttl`, which must be
    /// between 100 ms and 24 hours. Choose one that exceeds any process pause, such as 10 s.
    ///
    /// The caller's [deadline](greenroom_resilience::Deadline) limits the wait. It does not affect
    /// the renewal or the release.
    ///
    /// A shutdown gives `task` the system's [`stop_grace`](greenroom::System::stop_grace) to
    /// [finish](LockLease::stopping), and then releases the lock.
    ///
    /// # Errors
    ///
    /// Returns [`LockError`] if `ttl` is out of range, if the lock could not be acquired, or if it
    /// was lost and `task` cancelled.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, `task` is cancelled too, and the lock is released in the background.
    pub async fn run<R>(
        &self,
        ttl: Duration,
        task: impl AsyncFnOnce(LockLease) -> R,
    ) -> Result<R, LockError> {
        with_lock(&self.log, &self.name, ttl, task).await
    }

    /// Like [`run`](Self::run), but returns `None` without running `task` if the lock is held.
    ///
    /// The lock of a crashed holder counts as held until the log's leader has seen it unrenewed for
    /// its TTL, which takes up to 3 s more.
    ///
    /// ```no_run
    /// # async fn demo(lock: greenroom::cluster::Lock) -> Result<(), greenroom::lock::LockError> {
    /// let ttl = std::time::Duration::from_secs(10);
    /// if lock.try_run(ttl, async |_lease| println!("importing")).await?.is_none() {
    ///     println!("an import is already running");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Same as [`run`](Self::run).
    ///
    /// # Cancel safety
    ///
    /// Same as [`run`](Self::run).
    pub async fn try_run<R>(
        &self,
        ttl: Duration,
        task: impl AsyncFnOnce(LockLease) -> R,
    ) -> Result<Option<R>, LockError> {
        try_with_lock(&self.log, &self.name, ttl, task).await
    }
}
