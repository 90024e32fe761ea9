//! Distributed locks with leases and fencing tokens.
//!
//! `greenroom::lock` re-exports the stable items, and has an overview and an example. The guide is
//! `docs/protocols/lock.md` in the repository.
//!
//! # Design
//!
//! The table remembers only the oldest waiter that has polled recently, and a release reserves the
//! lock for it. A queue of all waiters would fill with cancelled ones under overload, and each
//! would block the lock until its reservation expired.
//!
//! Each caller has a unique ticket, which makes its commands idempotent. Locks therefore need no
//! client sessions, and the table has no limit at which one lock could affect another.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use greenroom_protocols_core::{Epoch, Fenced};
use greenroom_resilience::deadline::{self, Deadline};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::replicated_log::{ProposeError, ReplicatedLog, StateMachine};

/// The shortest TTL, below which a lease would expire during its own renewal.
const MIN_TTL: Duration = Duration::from_millis(100);

/// The longest TTL, which is how long a crashed holder can block a lock.
const MAX_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// The shortest interval at which the next waiter in line polls, unless its TTL is very short.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The TTL above which waiters do not poll less often, so that a short wait stays short.
const MAX_POLLING_TTL: Duration = Duration::from_secs(10);

/// The time by which a waiter's poll can be late before it loses its reservation.
const CLAIM_MARGIN: Duration = Duration::from_millis(100);

/// The lock table: a [`StateMachine`] that records the holder of each lock.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Locks {
    holders: BTreeMap<String, Holder>,
    /// The last epoch (fencing token) granted for any lock. One shared counter keeps each lock's
    /// epochs increasing without storing released locks.
    last_epoch: u64,
    last_ticket: u64,
}

/// The current holder of a lock. Its lease changes with every acquisition and renewal, so a waiter
/// that sees the same lease for a whole TTL knows that it has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    epoch: u64,
    renewals: u64,
    /// How long other nodes must wait after the acquisition or a renewal before taking the lock.
    ttl: Duration,
    /// The ticket of the caller that holds the lock, or for which it is reserved.
    ticket: u64,
    /// The oldest waiter that has polled since the last release.
    next: Option<Waiter>,
}

impl Holder {
    const fn is_same_lease(&self, other: &Self) -> bool {
        self.epoch == other.epoch && self.renewals == other.renewals
    }
}

/// A caller that waits for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiter {
    /// The unique position in the order of arrival. The lowest goes first.
    pub ticket: u64,
    /// How long the lock stays reserved for this waiter after a release.
    pub claim_within: Duration,
}

/// A command of the [`Locks`] state machine. Each can be repeated. A `String` is a lock's name.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LockCommand {
    /// Returns a new [ticket](Waiter::ticket).
    TakeTicket,
    /// Acquires the named lock with the given TTL if it is free, already belongs to the waiter, or
    /// still has the given holder, whose lease has expired. Otherwise the waiter may become next.
    Acquire(String, Duration, Option<Holder>, Waiter),
    /// Renews the lease of the holder with the given epoch.
    Renew(String, u64),
    /// Gives up the claim of the given ticket. If it had the lock, that is reserved for the next
    /// waiter.
    Release(String, u64),
}

impl Locks {
    /// Gives the lock `name` to `ticket`, and returns its epoch.
    fn grant(&mut self, name: String, ticket: u64, ttl: Duration, next: Option<Waiter>) -> u64 {
        self.last_epoch += 1;
        let holder = Holder {
            epoch: self.last_epoch,
            renewals: 0,
            ttl,
            ticket,
            next,
        };
        self.holders.insert(name, holder);

        holder.epoch
    }
}

impl StateMachine for Locks {
    type Command = LockCommand;
    /// The caller's ticket or epoch (fencing token) if the command succeeded, or else the lock's
    /// current holder, if any.
    type Response = Result<u64, Option<Holder>>;

    fn raise_tokens(&mut self, floor: u64) {
        self.last_epoch = self.last_epoch.max(floor);
        self.last_ticket = self.last_ticket.max(floor);
    }

    fn apply(&mut self, command: LockCommand) -> Self::Response {
        match command {
            LockCommand::TakeTicket => {
                self.last_ticket += 1;
                Ok(self.last_ticket)
            }
            LockCommand::Acquire(name, ttl, expired, waiter) => match self.holders.get_mut(&name) {
                None => Ok(self.grant(name, waiter.ticket, ttl, None)),
                // The waiter claims its reservation, or did not get the earlier response.
                Some(holder) if holder.ticket == waiter.ticket => {
                    holder.renewals += 1;
                    holder.ttl = ttl;
                    Ok(holder.epoch)
                }
                Some(holder) if expired.is_some_and(|expired| expired.is_same_lease(holder)) => {
                    let next = holder.next.filter(|next| next.ticket != waiter.ticket);
                    Ok(self.grant(name, waiter.ticket, ttl, next))
                }
                Some(holder) => {
                    if holder.next.is_none_or(|next| waiter.ticket <= next.ticket) {
                        holder.next = Some(waiter);
                    }
                    Err(Some(*holder))
                }
            },
            LockCommand::Renew(name, epoch) => match self.holders.get_mut(&name) {
                Some(holder) if holder.epoch == epoch => {
                    holder.renewals += 1;
                    Ok(epoch)
                }
                holder => Err(holder.copied()),
            },
            LockCommand::Release(name, ticket) => {
                let holder = self.holders.get_mut(&name).ok_or(None)?;
                if holder.ticket != ticket {
                    holder.next.take_if(|next| next.ticket == ticket);
                    return Err(Some(*holder));
                }

                let Holder { epoch, next, .. } = *holder;
                match next {
                    Some(next) => {
                        self.grant(name, next.ticket, next.claim_within, None);
                    }
                    None => {
                        self.holders.remove(&name);
                    }
                }

                Ok(epoch)
            }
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
    /// The caller's [deadline](Deadline) passed while it waited. The task did not start.
    #[error("the caller's deadline passed while it waited for the lock")]
    DeadlineExceeded,
    /// The lease expired before it could be renewed. The task was cancelled, or did not start.
    #[error("lost the lock: its lease could not be renewed before it expired")]
    Lost,
    /// The TTL is out of range. The task did not start.
    #[error("invalid lock TTL of {0:?}: choose one between 100 ms and 24 hours")]
    InvalidTtl(Duration),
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
/// Other nodes take over the lock if the holder does not renew its lease for `ttl`, which must
/// be between 100 ms and 24 hours. Choose a `ttl` longer than any expected process pause,
/// such as 10 s. The lease is renewed three times per `ttl`. If it expires, `task` is cancelled.
///
/// The caller's [deadline](Deadline) limits the wait and is visible to `task`. It does not affect
/// the renewal or the release.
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
    if !(MIN_TTL..=MAX_TTL).contains(&ttl) {
        return Err(LockError::InvalidTtl(ttl));
    }

    // Declared first, so that a cancellation drops the task before it releases the lock.
    let mut claim = Claim {
        log,
        name,
        ticket: take_ticket(log).await?,
        ttl,
        expires_at: Arc::new(Mutex::new(Instant::now())),
        is_released: false,
    };

    let lease = claim.acquire().await?;
    let result = {
        let renewal = pin!(deadline::none(keep_alive(log, &lease, ttl)));
        match select(renewal, pin!(task(lease.clone()))).await {
            Either::Left(((), _)) => return Err(LockError::Lost),
            Either::Right((result, _)) => result,
        }
    };

    match deadline::none(propose(log, &claim.end())).await {
        Ok(_) => claim.is_released = true,
        Err(error) => tracing::warn!(lock = name, %error, "failed to release lock; retrying"),
    }

    Ok(result)
}

async fn take_ticket(log: &ReplicatedLog<Locks>) -> Result<u64, LockError> {
    let ticket = propose(log, &LockCommand::TakeTicket).await?;
    Ok(ticket.expect("a ticket is always issued"))
}

/// Proposes `command`, unless the caller's deadline has passed.
async fn propose(
    log: &ReplicatedLog<Locks>,
    command: &LockCommand,
) -> Result<<Locks as StateMachine>::Response, LockError> {
    let is_expired = || Deadline::current().is_some_and(Deadline::is_expired);
    if is_expired() {
        return Err(LockError::DeadlineExceeded);
    }

    match log.propose_with_retry(command).await {
        Ok(retried) => Ok(retried.response),
        Err(_) if is_expired() => Err(LockError::DeadlineExceeded),
        Err(error) => Err(error.into()),
    }
}

/// Returns when the holder must stop relying on a lease that it requested at `sent_at`. This is 10%
/// earlier than other nodes assume, to allow for clock drift.
fn lease_expiry(sent_at: Instant, ttl: Duration) -> Instant {
    sent_at + ttl.mul_f64(0.9)
}

/// The leases that the waiters on this node have seen. A lease has expired once it has stayed
/// unchanged for its TTL, measured on the local clock only. This outlives each waiter, which may
/// give up sooner.
#[derive(Default)]
struct SeenLeases(Mutex<SeenTable>);

#[derive(Default)]
struct SeenTable {
    by_name: BTreeMap<String, SeenLease>,
    /// The size at which the leases that nobody waits for are next removed.
    sweep_at: usize,
}

struct SeenLease {
    holder: Holder,
    first_seen: Instant,
    last_seen: Instant,
}

impl SeenLeases {
    fn observe(&self, name: &str, holder: Holder) {
        let mut table = self.0.lock();
        let now = Instant::now();
        if table.by_name.len() >= table.sweep_at.max(1_024) {
            // Forgetting a lease only delays its takeover.
            let is_recent = |seen: &SeenLease| now - seen.last_seen < seen.holder.ttl * 2;
            table.by_name.retain(|_, seen| is_recent(seen));
            table.sweep_at = table.by_name.len() * 2;
        }

        let earlier = table
            .by_name
            .get(name)
            .filter(|seen| seen.holder.is_same_lease(&holder));
        let seen = SeenLease {
            holder,
            first_seen: earlier.map_or(now, |earlier| earlier.first_seen),
            last_seen: now,
        };
        table.by_name.insert(name.to_owned(), seen);
    }

    /// Returns the holder of the lock `name` if its lease, as last seen, has expired.
    fn expired(&self, name: &str) -> Option<Holder> {
        let table = self.0.lock();
        let seen = table.by_name.get(name)?;
        (seen.first_seen.elapsed() >= seen.holder.ttl).then_some(seen.holder)
    }
}

/// A caller's place in line for a lock, and then its lease. Dropping it gives up both.
struct Claim<'a> {
    log: &'a ReplicatedLog<Locks>,
    name: &'a str,
    ticket: u64,
    ttl: Duration,
    expires_at: Arc<Mutex<Instant>>,
    is_released: bool,
}

impl Claim<'_> {
    async fn acquire(&self) -> Result<LockLease, LockError> {
        let ttl = self.ttl;
        let leases = self.log.observations::<SeenLeases>();
        let mut next_since = Instant::now();
        let mut round_trip = Duration::ZERO;
        let mut was_late = false;

        // The spread keeps waiters that arrived together from polling together.
        let base = ttl.min(MAX_POLLING_TTL);
        let poll_interval = base / 40 + base / 680 * (self.ticket % 17) as u32;

        loop {
            let sent_at = Instant::now();

            // The lock is idle until the next in line polls, so that one polls more often at first.
            let delay_if_next = (next_since.elapsed() / 4)
                .max(MIN_POLL_INTERVAL)
                .min(poll_interval);
            let waiter = Waiter {
                ticket: self.ticket,
                // A round trip can include an outage. If this waiter then crashes, it must not
                // block the lock for longer than a dead holder does.
                claim_within: (delay_if_next + round_trip * 2 + CLAIM_MARGIN).min(ttl),
            };

            let expired = leases.expired(self.name);
            let acquire = LockCommand::Acquire(self.name.to_owned(), ttl, expired, waiter);
            let holder = match propose(self.log, &acquire).await? {
                // After an election, too little of the lease may be left to renew it in time.
                Ok(_) if !was_late && sent_at.elapsed() > ttl / 3 => {
                    was_late = true;
                    continue;
                }
                Ok(epoch) => {
                    leases.0.lock().by_name.remove(self.name);
                    return self.lease(epoch, lease_expiry(sent_at, ttl));
                }
                Err(holder) => holder.expect("a free lock is granted"),
            };

            round_trip = sent_at.elapsed();
            leases.observe(self.name, holder);

            let is_next = holder.next == Some(waiter);
            let delay = if is_next {
                delay_if_next
            } else {
                poll_interval
            };
            sleep(Deadline::current().map_or(delay, |deadline| deadline.remaining().min(delay)))
                .await;

            if !is_next {
                next_since = Instant::now();
            }
        }
    }

    fn lease(&self, epoch: u64, expires_at: Instant) -> Result<LockLease, LockError> {
        if expires_at <= Instant::now() {
            return Err(LockError::Lost);
        }

        *self.expires_at.lock() = expires_at;
        Ok(LockLease {
            epoch: Epoch::new(self.name.to_owned(), epoch),
            expires_at: Arc::clone(&self.expires_at),
        })
    }

    /// Ends the lease, and returns the command that releases the lock.
    fn end(&self) -> LockCommand {
        // The task may have passed clones of the lease elsewhere, so invalidate them.
        *self.expires_at.lock() = Instant::now();
        LockCommand::Release(self.name.to_owned(), self.ticket)
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if !self.is_released {
            self.log.propose_in_background(&self.end(), self.ttl);
        }
    }
}

/// Renews `lease` periodically. Returns when the lease is lost.
async fn keep_alive(log: &ReplicatedLog<Locks>, lease: &LockLease, ttl: Duration) {
    let renew = LockCommand::Renew(lease.epoch.scope().clone(), lease.epoch.number());
    let mut delay = ttl / 3;
    loop {
        let expires_at = *lease.expires_at.lock();
        sleep_until(expires_at.min(Instant::now() + delay)).await;

        let sent_at = Instant::now();
        delay = match timeout_at(expires_at, propose(log, &renew)).await {
            Ok(Ok(Ok(_))) => {
                *lease.expires_at.lock() = lease_expiry(sent_at, ttl);
                (ttl / 3).saturating_sub(sent_at.elapsed())
            }
            // The lease is still valid, so try again.
            Ok(Err(_)) if Instant::now() < expires_at => ttl / 40,
            _ => return,
        };
    }
}

#[cfg(test)]
mod tests {
    use greenroom_support::golden::{cbor, check};

    use super::*;

    const TTL: Duration = Duration::from_secs(10);

    fn acquire(ticket: u64, expired: Option<Holder>) -> LockCommand {
        let waiter = Waiter {
            ticket,
            claim_within: TTL,
        };
        LockCommand::Acquire("report".to_owned(), TTL, expired, waiter)
    }

    #[test]
    fn lock_is_not_stolen_after_holder_renews() {
        let renew = LockCommand::Renew("report".to_owned(), 1);
        // A repeated acquisition extends the holder's lease too.
        for renewal in [renew.clone(), acquire(1, None)] {
            let mut locks = Locks::default();
            assert_eq!(locks.apply(acquire(1, None)), Ok(1));

            let observed = locks
                .apply(acquire(2, None))
                .expect_err("the lock should be held");

            // The holder renews between the waiter's observation and its takeover attempt.
            assert_eq!(locks.apply(renewal), Ok(1));
            let holder = locks
                .apply(acquire(2, observed))
                .expect_err("the lock should still be held after a renewal");
            assert_ne!(holder, observed);
            assert_eq!(locks.apply(acquire(2, holder)), Ok(2));
            assert!(locks.apply(renew.clone()).is_err());
        }
    }

    #[test]
    fn release_affects_only_its_own_ticket() {
        let release = |ticket| LockCommand::Release("report".to_owned(), ticket);
        let mut locks = Locks::default();
        assert_eq!(locks.apply(acquire(1, None)), Ok(1));

        for command in [acquire(2, None), release(2), acquire(3, None)] {
            assert!(locks.apply(command).is_err());
        }

        assert_eq!(locks.apply(release(1)), Ok(1));
        assert!(locks.apply(release(1)).is_err());
        assert_eq!(locks.apply(acquire(3, None)), Ok(2));
        assert_eq!(locks.apply(release(3)), Ok(2));
        assert!(locks.holders.is_empty());
    }

    #[test]
    fn log_records_match_their_fixture() {
        check(
            "log@1.locks",
            &[
                ("command", cbor!(<Locks as StateMachine>::Command)),
                ("response", cbor!(<Locks as StateMachine>::Response)),
                ("state", cbor!(Locks)),
            ],
        );
    }
}
