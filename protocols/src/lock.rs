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

use crate::log::{Application, Log, ProposeError, Session, Sessions};

/// Who holds which lock: what the [log](Log) of locks is kept for.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Locks {
    held: BTreeMap<String, Holder>,
    /// The last epoch of any lock, so that those of each one rise, and no lock has to be
    /// remembered.
    last: u64,
}

/// A holder, as others can tell it from the next one, and whether it is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    epoch: u64,
    renewals: u64,
    /// For how long after each of these nobody else may take the lock.
    time: Duration,
}

/// What is done to a lock.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Change {
    /// Somebody wants it, if it is free, or held still by this one, who has not been heard for
    /// long.
    Take(String, Duration, Option<Holder>),
    /// The holder of this epoch is still there.
    Renew(String, u64),
    /// The holder of this epoch needs it no more.
    Release(String, u64),
}

impl Application for Locks {
    type Command = Change;
    /// The epoch of who has asked, if it holds the lock, or has until now; or else who does.
    type Answer = Result<u64, Option<Holder>>;

    fn apply(&mut self, change: Change) -> Self::Answer {
        match change {
            Change::Take(name, time, silent) => {
                let holder = self.held.get(&name).copied();
                if holder != silent {
                    return Err(holder);
                }
                self.last += 1;
                let epoch = self.last;
                let holder = Holder {
                    epoch,
                    renewals: 0,
                    time,
                };
                self.held.insert(name, holder);
                Ok(epoch)
            }
            Change::Renew(name, epoch) => match self.held.get_mut(&name) {
                Some(holder) if holder.epoch == epoch => {
                    holder.renewals += 1;
                    Ok(epoch)
                }
                holder => Err(holder.copied()),
            },
            Change::Release(name, epoch) => match self.held.get(&name) {
                Some(holder) if holder.epoch == epoch => {
                    self.held.remove(&name);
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
pub struct Held {
    epoch: Epoch<String>,
    until: Arc<Mutex<Instant>>,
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

impl Held {
    /// Marks something as wanted by the holder; `None` once the lock may be somebody else's. Where
    /// it is done, a [`FenceGuard`](greenroom_protocols_core::FenceGuard) refuses it after the next
    /// holder has come.
    #[must_use]
    pub fn fence<T>(&self, content: T) -> Option<Fenced<T, String>> {
        let is_held = Instant::now() < *self.until.lock();
        is_held.then(|| Fenced::new(self.epoch.clone(), content))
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
pub async fn hold<R>(
    log: &Log<Sessions<Locks>>,
    name: &str,
    time: Duration,
    task: impl AsyncFnOnce(Held) -> R,
) -> Result<R, LockError> {
    let mut session = log.session().await?;
    let held = take(&mut session, name, time).await?;
    let result = {
        let renewing = pin!(renew(&mut session, &held, time));
        match select(renewing, pin!(task(held.clone()))).await {
            Either::Left(((), _)) => return Err(LockError::Lost),
            Either::Right((result, _)) => result,
        }
    };
    // The task may have handed it on.
    *held.until.lock() = Instant::now();
    let release = Change::Release(name.to_owned(), held.epoch.number());
    if let Err(error) = session.propose(release).await {
        tracing::debug!(lock = name, %error, "a lock is free only when its time is over");
    }
    Ok(result)
}

/// Until when a holder may rely on what it has said at this time: a little less long than the
/// others wait, since no two clocks are the same.
fn until(said: Instant, time: Duration) -> Instant {
    said + time.mul_f64(0.9)
}

async fn take(session: &mut Session<Locks>, name: &str, time: Duration) -> Result<Held, LockError> {
    // The holder, if there is one, and when it was heard of first. It is taken for dead once it has
    // said nothing since then, by the clock of this node alone.
    let mut seen: Option<(Holder, Instant)> = None;
    loop {
        let said = Instant::now();
        let silent = seen.filter(|(holder, since)| since.elapsed() >= holder.time);
        let take = Change::Take(name.to_owned(), time, silent.map(|(holder, _)| holder));
        match session.propose(take).await? {
            Ok(epoch) => {
                return Ok(Held {
                    epoch: Epoch::of(name.to_owned(), epoch),
                    until: Arc::new(Mutex::new(until(said, time))),
                });
            }
            Err(holder) if holder == seen.map(|(holder, _)| holder) => {}
            Err(holder) => seen = holder.map(|holder| (holder, Instant::now())),
        }
        sleep(time / 20).await;
    }
}

/// Says that the holder is there, until it can't any more.
async fn renew(session: &mut Session<Locks>, held: &Held, time: Duration) {
    loop {
        let end = *held.until.lock();
        sleep_until(end.min(Instant::now() + time / 3)).await;
        let said = Instant::now();
        let renew = Change::Renew(held.epoch.scope().clone(), held.epoch.number());
        match timeout_at(end, session.propose(renew)).await {
            Ok(Ok(Ok(_))) => *held.until.lock() = until(said, time),
            // The log may answer the next time.
            Ok(Err(_)) if Instant::now() < end => {}
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_not_taken_from_who_has_been_heard_since() {
        let (mut locks, time) = (Locks::default(), Duration::from_secs(10));
        let take = |silent| Change::Take("report".to_owned(), time, silent);
        assert_eq!(locks.apply(take(None)), Ok(1));
        let seen = locks.apply(take(None)).expect_err("it is held");
        // The holder says something while another one makes up its mind.
        assert_eq!(locks.apply(Change::Renew("report".to_owned(), 1)), Ok(1));
        let holder = locks.apply(take(seen)).expect_err("it is held still");
        assert_ne!(holder, seen);
        assert_eq!(locks.apply(take(holder)), Ok(2));
        assert!(locks.apply(Change::Renew("report".to_owned(), 1)).is_err());
    }
}
