//! [`Lock`]: a handle to a distributed lock.

use std::sync::Arc;
use std::time::Duration;

use greenroom_protocols::lock::{LockError, LockLease, Locks, with_lock};
use greenroom_protocols::replicated_log::ReplicatedLog;

use crate::cluster::Cluster;
use crate::error::ClusterError;

/// A handle to a distributed lock, created by [`Cluster::lock`]. Cheap to clone.
///
/// See `docs/protocols/lock.md`.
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
}
