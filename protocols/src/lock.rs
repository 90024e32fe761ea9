//! Locks that several nodes share.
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

/// Who holds which lock: what the [log](Log) of locks is kept for.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Locks {
    holders: BTreeMap<String, Holder>,
    /// The last epoch of any lock, so that those of each one rise, and no lock has to be
    /// remembered.
    last_epoch: u64,
}

/// A holder, as others can tell it from the next one, and whether it is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    epoch: u64,
    renewals: u64,
    /// For how long after each of these nobody else may take the lock.
    ttl: Duration,
}

/// What is done to a lock.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum LockCommand {
    /// Somebody wants it, if it is free, or held still by this one, who has not been heard for
    /// long.
    Acquire(String, Duration, Option<Holder>),
    /// The holder of this epoch is still there.
    Renew(String, u64),
    /// The holder of this epoch needs it no more.
    Release(String, u64),
}

impl StateMachine for Locks {
    type Command = LockCommand;
    /// The epoch of who has asked, if it holds the lock, or has until now; or else who does.
    type Response = Result<u64, Option<Holder>>;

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

/// That a lock is held, as long as nobody else can have it. Cheap to clone.
///
/// The clock is read at each use. What the holder does elsewhere goes through
/// [`fence`](Self::fence): it may have stood still right after it had looked, or its machine was
/// suspended, and the clock with it.
#[derive(Debug, Clone)]
pub struct LockLease {
    epoch: Epoch<String>,
    expires_at: Arc<Mutex<Instant>>,
}

/// Why something was not done under a lock, or not to its end.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LockError {
    /// The log of locks does not answer. Nothing was begun.
    #[error("the lock can't be had: {0}")]
    Log(#[from] ProposeError),
    /// The holder could not say in time that it is still there. What it was doing was dropped.
    #[error("the lock was lost: the log did not answer in time")]
    Lost,
}

impl LockLease {
    /// Marks something as wanted by the holder; `None` once the lock may be somebody else's. Where
    /// it is done, a [`FenceGuard`](greenroom_protocols_core::FenceGuard) refuses it after the next
    /// holder has come.
    #[must_use]
    pub fn fence<T>(&self, value: T) -> Option<Fenced<T, String>> {
        let is_held = Instant::now() < *self.expires_at.lock();
        is_held.then(|| Fenced::new(self.epoch.clone(), value))
    }
}

/// Waits for a lock, does something as its holder, and gives the lock back.
///
/// The others take it from a holder that they have not heard of for this `time`: ten seconds or so,
/// more than it ever stands still. It says three times within it that it is there. Once it can't,
/// the task is dropped where it is.
///
/// # Errors
///
/// [`LockError`]: the lock could not be had, or was lost.
///
/// # Cancel safety
///
/// Dropped, the task is too, and others have to wait until the time is over.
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
    // The task may have handed it on.
    *lease.expires_at.lock() = Instant::now();
    let release = LockCommand::Release(name.to_owned(), lease.epoch.number());
    if let Err(error) = session.propose(release).await {
        tracing::debug!(lock = name, %error, "a lock is free only when its time is over");
    }
    Ok(result)
}

/// Until when a holder may rely on what it has said at this time: a little less long than the
/// others wait, since no two clocks are the same.
fn lease_expiry(sent_at: Instant, ttl: Duration) -> Instant {
    sent_at + ttl.mul_f64(0.9)
}

async fn acquire(
    session: &mut Session<Locks>,
    name: &str,
    ttl: Duration,
) -> Result<LockLease, LockError> {
    // The holder, if there is one, and when it was heard of first. It is taken for dead once it has
    // said nothing since then, by the clock of this node alone.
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

/// Says that the holder is there, until it can't any more.
async fn keep_alive(session: &mut Session<Locks>, lease: &LockLease, ttl: Duration) {
    loop {
        let expires_at = *lease.expires_at.lock();
        sleep_until(expires_at.min(Instant::now() + ttl / 3)).await;
        let sent_at = Instant::now();
        let renew = LockCommand::Renew(lease.epoch.scope().clone(), lease.epoch.number());
        match timeout_at(expires_at, session.propose(renew)).await {
            Ok(Ok(Ok(_))) => *lease.expires_at.lock() = lease_expiry(sent_at, ttl),
            // The log may answer the next time.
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
        let observed = locks.apply(acquire(None)).expect_err("it is held");
        // The holder says something while another one makes up its mind.
        assert_eq!(
            locks.apply(LockCommand::Renew("report".to_owned(), 1)),
            Ok(1)
        );
        let holder = locks
            .apply(acquire(observed))
            .expect_err("it is held still");
        assert_ne!(holder, observed);
        assert_eq!(locks.apply(acquire(holder)), Ok(2));
        assert!(
            locks
                .apply(LockCommand::Renew("report".to_owned(), 1))
                .is_err()
        );
    }
}
