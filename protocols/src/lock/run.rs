//! [`with_lock`] and [`try_with_lock`]: run a task while holding a lock.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};

use super::claim::{HeldLock, IfHeld, LockLease};
use super::error::LockError;
use super::shutdown::{LocalLocks, Stage, Usage};
use super::table::Locks;
use crate::replicated_log::ReplicatedLog;

/// The address of a node's [`LocalLocks`], which identifies the table, and the name of a lock.
type LockId = (usize, String);

tokio::task_local! {
    /// The locks whose tasks enclose the running code.
    static ENCLOSING: Vec<LockId>;
}

/// Waits for the lock `name`, runs `task` while holding it, and releases it.
///
/// Other nodes take over the lock if the holder does not renew its lease for `ttl`, which must
/// be between 100 ms and 24 hours. Choose a `ttl` longer than any expected process pause,
/// such as 10 s. The lease is renewed three times per `ttl`. If it expires, `task` is cancelled.
///
/// The caller's [deadline](greenroom_resilience::Deadline) limits the wait and is visible to
/// `task`. It does not affect the renewal or the release.
///
/// In a `Cluster`, a shutdown gives `task` the system's
/// [`stop_grace`](greenroom::System::stop_grace) to [finish](LockLease::stopping), and then
/// releases the lock.
///
/// # Errors
///
/// Returns [`LockError`] if `ttl` is out of range, or the lock could not be acquired or was lost.
///
/// # Cancel safety
///
/// If cancelled, `task` is cancelled too, and the lock is released in the background.
pub async fn with_lock<R>(
    log: &ReplicatedLog<Locks>,
    name: &str,
    ttl: Duration,
    task: impl AsyncFnOnce(LockLease) -> R,
) -> Result<R, LockError> {
    let id = lock_id(log, name);
    if ENCLOSING.try_with(|locks| locks.contains(&id)) == Ok(true) {
        return Err(LockError::Nested);
    }

    let held = HeldLock::acquire(log, name, ttl, IfHeld::Wait).await?;
    let held = held.unwrap_or_else(|| unreachable!("a waiter does not give up"));
    run(held, id, task).await
}

/// Like [`with_lock`], but returns `None` without running `task` if the lock is held.
///
/// The lock of a crashed holder counts as held until the log's leader has seen it unrenewed for
/// its TTL, which takes up to 3 s more.
///
/// # Errors
///
/// Same as [`with_lock`].
///
/// # Cancel safety
///
/// Same as [`with_lock`].
pub async fn try_with_lock<R>(
    log: &ReplicatedLog<Locks>,
    name: &str,
    ttl: Duration,
    task: impl AsyncFnOnce(LockLease) -> R,
) -> Result<Option<R>, LockError> {
    match HeldLock::acquire(log, name, ttl, IfHeld::GiveUp).await? {
        Some(held) => run(held, lock_id(log, name), task).await.map(Some),
        None => Ok(None),
    }
}

fn lock_id(log: &ReplicatedLog<Locks>, name: &str) -> LockId {
    (Arc::as_ptr(LocalLocks::of(log)).addr(), name.to_owned())
}

/// Runs `task`, and releases the lock. A cancellation drops `held` last, because it is an argument.
async fn run<R>(
    held: HeldLock,
    id: LockId,
    task: impl AsyncFnOnce(LockLease) -> R,
) -> Result<R, LockError> {
    let mut enclosing = ENCLOSING.try_with(Vec::clone).unwrap_or_default();
    enclosing.push(id);

    let task = ENCLOSING.scope(enclosing, task(held.lease.clone()));
    let result = match select(interruption(&held), pin!(task)).await {
        Either::Left((error, _)) => return Err(error),
        Either::Right((result, _)) => result,
    };

    held.release().await;
    Ok(result)
}

/// Renews the lease until the task must be cancelled, and returns the reason. A shutdown waits for
/// the task as long as the future exists.
fn interruption(held: &HeldLock) -> BoxFuture<'static, LockError> {
    let locks = Arc::clone(&held.lease.locks);
    let running = locks.track(Usage::Task);
    let keep_alive = held.keep_alive();

    Box::pin(async move {
        let _running = running;
        match select(keep_alive, pin!(locks.reached(Stage::Overdue))).await {
            Either::Left(_) => LockError::Lost,
            Either::Right(_) => LockError::ShuttingDown,
        }
    })
}
