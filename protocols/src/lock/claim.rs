//! [`HeldLock`]: acquires, renews and releases one lock.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use greenroom_protocols_core::{Epoch, Fenced};
use greenroom_resilience::deadline::{self, Deadline};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::error::LockError;
use super::shutdown::{LocalLocks, RELEASE_TIMEOUT, Stage, Usage, UsageGuard};
use super::table::{LockCommand, Locks, Waiter};
use crate::replicated_log::{ReplicatedLog, StateMachine};

/// The shortest TTL, below which a lease would expire during its own renewal.
const MIN_TTL: Duration = Duration::from_millis(100);

/// The longest TTL, which is how long a crashed holder can block a lock.
const MAX_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// The time for which a lock stays reserved for a waiter, besides two of its round trips. It covers
/// the news of the reservation, and is lost whenever a waiter's node has crashed.
const CLAIM_MARGIN: Duration = Duration::from_millis(500);

/// A time-limited lease on a lock. While it is valid, no other node can acquire the lock. Cheap to
/// clone.
///
/// Each use checks the expiry against the clock. The process can still be paused right after a
/// check, and the clock stops while the host is suspended. Therefore attach a fencing token to
/// every external effect with [`fence`](Self::fence).
#[derive(Clone)]
pub struct LockLease {
    epoch: Epoch<String>,
    expires_at: Arc<Mutex<Instant>>,
    pub(super) locks: Arc<LocalLocks>,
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

    /// Waits until this node's shutdown begins. The holder then has the system's
    /// [`stop_grace`](greenroom::System::stop_grace) to finish, unless its future is dropped, as an
    /// actor does with those of [`spawn_task`](greenroom::Context::spawn_task).
    ///
    /// A task that repeats its work waits for this between two rounds, and then returns.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn stopping(&self) {
        self.locks.reached(Stage::Announced).await;
    }
}

impl fmt::Debug for LockLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockLease")
            .field("epoch", &self.epoch)
            .field("expires_at", &self.expires_at)
            .finish_non_exhaustive()
    }
}

/// What a caller does if another one holds the lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfHeld {
    Wait,
    GiveUp,
}

/// A lock that this node has acquired. Dropping it releases the lock in the background.
pub(crate) struct HeldLock {
    claim: Claim,
    pub(super) lease: LockLease,
}

impl HeldLock {
    /// Acquires the lock `name`. Returns `None` only for [`IfHeld::GiveUp`].
    pub(super) fn acquire<'a>(
        log: &'a ReplicatedLog<Locks>,
        name: &'a str,
        ttl: Duration,
        if_held: IfHeld,
    ) -> BoxFuture<'a, Result<Option<Self>, LockError>> {
        let acquire = async move {
            if !(MIN_TTL..=MAX_TTL).contains(&ttl) {
                return Err(LockError::InvalidTtl(ttl));
            }

            let started_at = Instant::now();
            let claim = Claim {
                ticket: take_ticket(log).await?,
                log: log.clone(),
                name: name.to_owned(),
                ttl,
                expires_at: Arc::new(Mutex::new(Instant::now())),
                unreleased: Some(LocalLocks::of(log).track(Usage::Ticket)),
            };

            match claim.acquire(if_held, started_at.elapsed()).await? {
                Some(lease) => Ok(Some(Self { claim, lease })),
                None => {
                    // Otherwise the lock could be reserved for a caller that has left.
                    claim.release().await;
                    Ok(None)
                }
            }
        };

        Box::pin(async move {
            let stopping = LocalLocks::of(log).reached(Stage::Stopping);
            match select(pin!(stopping), pin!(acquire)).await {
                Either::Left(_) => Err(LockError::ShuttingDown),
                Either::Right((held, _)) => held,
            }
        })
    }

    /// Returns the fencing token.
    pub(crate) const fn epoch(&self) -> u64 {
        self.lease.epoch.number()
    }

    /// Returns a future that renews the lease, and completes when that is lost.
    pub(crate) fn keep_alive(&self) -> BoxFuture<'static, ()> {
        let log = self.claim.log.clone();
        let lease = self.lease.clone();
        let ttl = self.claim.ttl;
        Box::pin(deadline::none(async move {
            keep_alive(&log, &lease, ttl).await
        }))
    }

    pub(super) fn release(self) -> BoxFuture<'static, ()> {
        Box::pin(self.claim.release())
    }

    /// Releases the lock without holding up a shutdown for long.
    pub(crate) async fn release_before_stop(self) {
        let _ = timeout(RELEASE_TIMEOUT, self.release()).await;
    }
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

/// A caller's place in line for a lock, and then its lease. Dropping it gives up both.
struct Claim {
    log: ReplicatedLog<Locks>,
    name: String,
    ticket: u64,
    ttl: Duration,
    expires_at: Arc<Mutex<Instant>>,
    /// `None` once the ticket is released.
    unreleased: Option<UsageGuard>,
}

impl Claim {
    /// `round_trip` is how long the ticket has taken.
    async fn acquire(
        &self,
        if_held: IfHeld,
        round_trip: Duration,
    ) -> Result<Option<LockLease>, LockError> {
        let ttl = self.ttl;
        let local = LocalLocks::of(&self.log);
        let leases = &local.room.leases;
        let node = (local.node).get_or_init(|| format!("{:x}", self.log.system().random()));

        // A round trip can include an outage. If this waiter then crashes, it must not block the
        // lock for longer than a dead holder does.
        let waiter = Waiter {
            ticket: self.ticket,
            claim_within: (CLAIM_MARGIN + round_trip * 2).min(ttl),
        };

        let mut was_late = false;
        loop {
            let sent_at = Instant::now();
            let expired = leases.expired(&self.name);
            let enqueue =
                LockCommand::Enqueue(self.name.clone(), ttl, expired, waiter, node.clone());
            let holder = match propose(&self.log, &enqueue).await? {
                // After an election, too little of the lease may be left to renew it in time.
                Ok(_) if !was_late && sent_at.elapsed() > ttl / 3 => {
                    was_late = true;
                    continue;
                }
                Ok(epoch) => {
                    leases.forget(&self.name);
                    return self.lease(epoch, lease_expiry(sent_at, ttl)).map(Some);
                }
                Err(holder) => holder.expect("a free lock is granted"),
            };

            leases.observe(&self.name, holder);
            if if_held == IfHeld::GiveUp {
                return Ok(None);
            }

            // At the deadline, the next proposal fails.
            let turn = local
                .room
                .wait(&self.log, &self.name, self.ticket, holder.epoch);
            let patience = Deadline::current().map_or(Duration::MAX, Deadline::remaining);
            let _ = timeout(patience, turn).await;
        }
    }

    fn lease(&self, epoch: u64, expires_at: Instant) -> Result<LockLease, LockError> {
        if expires_at <= Instant::now() {
            return Err(LockError::Lost);
        }

        *self.expires_at.lock() = expires_at;
        Ok(LockLease {
            epoch: Epoch::new(self.name.clone(), epoch),
            expires_at: Arc::clone(&self.expires_at),
            locks: Arc::clone(LocalLocks::of(&self.log)),
        })
    }

    async fn release(mut self) {
        match deadline::none(propose(&self.log, &self.end())).await {
            Ok(_) => self.unreleased = None,
            Err(error) => {
                logging::warn!(lock = self.name, %error, "failed to release lock; retrying")
            }
        }
    }

    /// Ends the lease, and returns the command that releases the lock.
    fn end(&self) -> LockCommand {
        // The task may have passed clones of the lease elsewhere, so invalidate them.
        *self.expires_at.lock() = Instant::now();
        LockCommand::Release(self.name.clone(), self.ticket)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(unreleased) = self.unreleased.take() {
            self.log
                .propose_in_background(&self.end(), self.ttl, unreleased);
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
