//! [`LockError`].

use std::time::Duration;

use thiserror::Error;

use crate::replicated_log::ProposeError;

/// An error from [`with_lock`](super::with_lock).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LockError {
    /// The lock could not be acquired because a proposal to the log failed. The task did not start.
    #[error("failed to acquire the lock: {0}")]
    Log(#[from] ProposeError),
    /// The caller's [deadline](greenroom_resilience::Deadline) passed while it waited. The task did
    /// not start.
    #[error("the caller's deadline passed while it waited for the lock")]
    DeadlineExceeded,
    /// The lease expired before it could be renewed. The task was cancelled, or did not start.
    #[error("lost the lock: its lease could not be renewed before it expired")]
    Lost,
    /// The node is shutting down. The task did not start, or was cancelled after the system's
    /// [`stop_grace`](greenroom::System::stop_grace).
    #[error("the node is shutting down, so the lock's task did not start or was cancelled")]
    ShuttingDown,
    /// The caller is itself the task that holds the lock. The inner task did not start.
    #[error("cannot wait for a lock inside the task that holds it; pass its lease instead")]
    Nested,
    /// The TTL is out of range. The task did not start.
    #[error("invalid lock TTL of {0:?}: choose one between 100 ms and 24 hours")]
    InvalidTtl(Duration),
}
