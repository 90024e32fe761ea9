//! Distributed locks with leases and fencing tokens.
//!
#![doc = include_str!("../docs/lock.md")]

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use greenroom_protocols_core::{Epoch, Fenced};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::replicated_log::{ProposeError, ReplicatedLog, Session, Sessions, StateMachine};

/// The lock table: a [`StateMachine`] that records the holder of each lock.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Locks {
    holders: BTreeMap<String, Holder>,
    /// The last epoch (fencing token) granted for any lock. One shared counter keeps each lock's
    /// epochs increasing without storing released locks.
    last_epoch: u64,
}

/// The current holder of a lock. The value changes with every acquisition and renewal, so a waiter
/// that sees the same value for a whole TTL knows that the lease has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    epoch: u64,
    renewals: u64,
    /// How long other nodes must wait after the acquisition or a renewal before taking the lock.
    ttl: Duration,
}

/// A command of the [`Locks`] state machine. The first field of each variant is the lock's name.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum LockCommand {
    /// Acquires the named lock with the given TTL, as a compare-and-swap on its holder. The last
    /// field is the expected holder: `None` for a free lock, or a holder whose lease has expired.
    Acquire(String, Duration, Option<Holder>),
    /// Renews the lease of the holder with the given epoch.
    Renew(String, u64),
    /// Releases the lock if its holder has the given epoch.
    Release(String, u64),
}

impl StateMachine for Locks {
    type Command = LockCommand;
    /// The caller's epoch (fencing token) if the lock command succeeded, or else the lock's current
    /// holder, if any.
    type Response = Result<u64, Option<Holder>>;

    fn raise_tokens(&mut self, floor: u64) {
        self.last_epoch = self.last_epoch.max(floor);
    }

    fn apply(&mut self, command: LockCommand) -> Self::Response {
        match command {
            LockCommand::Acquire(name, ttl, expired) => {
                let holder = self.holders.get(&name).copied();
                if holder != expired {
                    return Err(holder);
                }
                self.last_epoch += 1;
                let epoch = self.last_epoch;
                let holder = Holder {
                    epoch,
                    renewals: 0,
                    ttl,
                };
                self.holders.insert(name, holder);
                Ok(epoch)
            }
            LockCommand::Renew(name, epoch) => match self.holders.get_mut(&name) {
                Some(holder) if holder.epoch == epoch => {
                    holder.renewals += 1;
                    Ok(epoch)
                }
                holder => Err(holder.copied()),
            },
            LockCommand::Release(name, epoch) => match self.holders.get(&name) {
                Some(holder) if holder.epoch == epoch => {
                    self.holders.remove(&name);
                    Ok(epoch)
                }
                holder => Err(holder.copied()),
            },
        }
    }
}

/// A time-limited lease on a lock. While it is valid, no other node can acquire the lock. Cheap to
/// clone.
///
/// Each use checks the expiry against the clock. The process can still be paused right after a
/// check, and the clock stops while the host is suspended. Therefore attach a fencing token to
/// every external effect with [`fence`](Self::fence).
#[derive(Debug, Clone)]
pub struct LockLease {
    epoch: Epoch<String>,
    expires_at: Arc<Mutex<Instant>>,
}

/// An error from [`with_lock`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LockError {
    /// The lock could not be acquired because a proposal to the log failed. The task did not start.
    #[error("failed to acquire the lock: {0}")]
    Log(#[from] ProposeError),
    /// The lease expired before it could be renewed. The task was cancelled.
    #[error("lost the lock: its lease could not be renewed before it expired")]
    Lost,
}

impl LockLease {
    /// Attaches this lease's fencing token to `value`, or returns `None` if the lease has expired.
    /// A [`FenceGuard`](greenroom_protocols_core::FenceGuard) at the receiver rejects the value
    /// once it has seen the token of a later holder.
    #[must_use]
    pub fn fence<T>(&self, value: T) -> Option<Fenced<T, String>> {
        let is_held = Instant::now() < *self.expires_at.lock();
        is_held.then(|| Fenced::new(self.epoch.clone(), value))
    }
}

/// Waits for the lock `name`, runs `task` while holding it, and releases it.
///
/// Other nodes take over the lock if the holder does not renew its lease for `ttl`. Choose a `ttl`
/// longer than any expected process pause, such as 10 s. The lease is renewed three times per
/// `ttl`. If it expires, `task` is cancelled.
///
/// # Errors
///
/// Returns [`LockError`] if the lock could not be acquired or was lost.
///
/// # Cancel safety
///
/// If cancelled, `task` is cancelled too. The lock is not released, so other nodes must wait for
/// `ttl` to expire.
pub async fn with_lock<R>(
    log: &ReplicatedLog<Sessions<Locks>>,
    name: &str,
    ttl: Duration,
    task: impl AsyncFnOnce(LockLease) -> R,
) -> Result<R, LockError> {
    let mut session = log.session().await?;
    let lease = acquire(&mut session, name, ttl).await?;
    let result = {
        let renewal = pin!(keep_alive(&mut session, &lease, ttl));
        match select(renewal, pin!(task(lease.clone()))).await {
            Either::Left(((), _)) => return Err(LockError::Lost),
            Either::Right((result, _)) => result,
        }
    };
    // The task may have passed clones of the lease elsewhere, so invalidate them.
    *lease.expires_at.lock() = Instant::now();
    let release = LockCommand::Release(name.to_owned(), lease.epoch.number());
    if let Err(error) = session.propose(release).await {
        tracing::debug!(lock = name, %error, "failed to release lock; held until its TTL expires");
    }
    Ok(result)
}

/// Returns when the holder must stop relying on a lease that it requested at `sent_at`. This is 10%
/// earlier than other nodes assume, to allow for clock drift.
fn lease_expiry(sent_at: Instant, ttl: Duration) -> Instant {
    sent_at + ttl.mul_f64(0.9)
}

async fn acquire(
    session: &mut Session<Locks>,
    name: &str,
    ttl: Duration,
) -> Result<LockLease, LockError> {
    // The current holder, and when this node first saw that value. Its lease counts as expired if
    // the value stays unchanged for its TTL, measured on the local clock only.
    let mut observed: Option<(Holder, Instant)> = None;
    loop {
        let sent_at = Instant::now();
        let expired = observed.filter(|(holder, observed_at)| observed_at.elapsed() >= holder.ttl);
        let acquire = LockCommand::Acquire(name.to_owned(), ttl, expired.map(|(holder, _)| holder));
        match session.propose(acquire).await? {
            Ok(epoch) => {
                return Ok(LockLease {
                    epoch: Epoch::new(name.to_owned(), epoch),
                    expires_at: Arc::new(Mutex::new(lease_expiry(sent_at, ttl))),
                });
            }
            Err(holder) if holder == observed.map(|(holder, _)| holder) => {}
            Err(holder) => observed = holder.map(|holder| (holder, Instant::now())),
        }
        sleep(ttl / 20).await;
    }
}

/// Renews `lease` periodically. Returns when the lease is lost.
async fn keep_alive(session: &mut Session<Locks>, lease: &LockLease, ttl: Duration) {
    loop {
        let expires_at = *lease.expires_at.lock();
        sleep_until(expires_at.min(Instant::now() + ttl / 3)).await;
        let sent_at = Instant::now();
        let renew = LockCommand::Renew(lease.epoch.scope().clone(), lease.epoch.number());
        match timeout_at(expires_at, session.propose(renew)).await {
            Ok(Ok(Ok(_))) => *lease.expires_at.lock() = lease_expiry(sent_at, ttl),
            // The lease is still valid, so try again.
            Ok(Err(_)) if Instant::now() < expires_at => {}
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_not_stolen_after_holder_renews() {
        let (mut locks, ttl) = (Locks::default(), Duration::from_secs(10));
        let acquire = |expired| LockCommand::Acquire("report".to_owned(), ttl, expired);
        assert_eq!(locks.apply(acquire(None)), Ok(1));
        let observed = locks
            .apply(acquire(None))
            .expect_err("the lock should be held");
        // The holder renews between the waiter's observation and its takeover attempt.
        assert_eq!(
            locks.apply(LockCommand::Renew("report".to_owned(), 1)),
            Ok(1)
        );
        let holder = locks
            .apply(acquire(observed))
            .expect_err("the lock should still be held after a renewal");
        assert_ne!(holder, observed);
        assert_eq!(locks.apply(acquire(holder)), Ok(2));
        assert!(
            locks
                .apply(LockCommand::Renew("report".to_owned(), 1))
                .is_err()
        );
    }
}
