//! The ways to acquire a lock that its holder keeps for as long as it runs.

use std::time::Duration;

use tokio::time::sleep;

use super::claim::{HeldLock, IfHeld};
use super::error::LockError;
use super::shutdown::LocalLocks;
use super::table::Locks;
use crate::replicated_log::ReplicatedLog;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Acquires the lock `name`, or returns `None` once its holder has shown that it is alive.
pub(crate) async fn acquire_unless_in_use(
    log: &ReplicatedLog<Locks>,
    name: &str,
    ttl: Duration,
) -> Result<Option<HeldLock>, LockError> {
    let mut first_seen = None;
    loop {
        if let Some(held) = HeldLock::acquire(log, name, ttl, IfHeld::GiveUp).await? {
            return Ok(Some(held));
        }

        if let Some(holder) = LocalLocks::of(log).room.leases.holder(name)
            && !first_seen.get_or_insert(holder).is_same_lease(&holder)
        {
            return Ok(None);
        }

        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for the lock `name`, through any outage. Unlike a waiter in line, this writes nothing to
/// the log while the lock is in use.
pub(crate) async fn acquire_when_free(
    log: &ReplicatedLog<Locks>,
    name: &str,
    ttl: Duration,
) -> HeldLock {
    loop {
        sleep(POLL_INTERVAL).await;
        if seems_free(log, name).await
            && let Ok(Some(held)) = HeldLock::acquire(log, name, ttl, IfHeld::GiveUp).await
        {
            return held;
        }
    }
}

/// Returns whether the lock is free or has expired, according to the local replica.
async fn seems_free(log: &ReplicatedLog<Locks>, name: &str) -> bool {
    let owned_name = name.to_owned();
    match log.read_local(move |locks| locks.holder(&owned_name)).await {
        Ok(None) => true,
        Ok(Some(holder)) => {
            let leases = &LocalLocks::of(log).room.leases;
            leases.observe(name, holder);
            leases.expired(name).is_some()
        }
        Err(_) => false,
    }
}
