//! [`Locks`]: the replicated table of locks.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::seat::Seat;
use crate::replicated_log::StateMachine;

/// The lock table: a [`StateMachine`] that records the holder of each lock.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Locks {
    holders: BTreeMap<String, Holder>,
    /// The last epoch (fencing token) granted for any lock. One shared counter keeps each lock's
    /// epochs increasing without storing released locks.
    last_epoch: u64,
    last_ticket: u64,
    /// The waiters of each lock by their tickets. One stays until it has released the lock.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    queues: BTreeMap<String, BTreeMap<u64, Place>>,
    /// Where each singleton runs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    seats: BTreeMap<String, Seat>,
}

/// A waiter in the queue of a lock.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Place {
    claim_within: Duration,
    node: String,
}

/// What a node needs to know of a lock that its callers wait for.
pub(super) struct LockView {
    pub(super) holder: Option<Holder>,
    /// An epoch that is higher than that of each holder that this lock has had before.
    pub(super) epoch: u64,
    /// Whether the node's first waiter still has its place.
    pub(super) is_queued: bool,
}

/// A lock that waits for its next holder to claim it.
pub(super) struct Reservation {
    pub(super) epoch: u64,
    pub(super) node: String,
}

/// The current holder of a lock. Its lease changes with every acquisition and renewal, so a waiter
/// that sees the same lease for a whole TTL knows that it has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    pub(super) epoch: u64,
    renewals: u64,
    /// How long other nodes must wait after the acquisition or a renewal before taking the lock.
    pub(super) ttl: Duration,
    /// The ticket of the caller that holds the lock, or for which it is reserved.
    pub(super) ticket: u64,
    /// The oldest waiter of [`LockCommand::Acquire`] since the last release.
    next: Option<Waiter>,
}

/// The response of [`Locks`].
type Response = Result<u64, Option<Holder>>;

impl Holder {
    const fn claim(&mut self, ttl: Duration) -> u64 {
        self.renewals += 1;
        self.ttl = ttl;
        self.epoch
    }

    pub(super) fn is_older_than(&self, other: &Self) -> bool {
        (self.epoch, self.renewals) < (other.epoch, other.renewals)
    }

    pub(super) const fn is_same_lease(&self, other: &Self) -> bool {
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
    /// Releases the lock if it still has the given holder, whose lease has expired.
    Expire(String, Holder),
    /// Like `Acquire`, but the waiter, which is on the given node, keeps a place in the queue.
    #[doc(hidden)]
    Enqueue(String, Duration, Option<Holder>, Waiter, String),
    /// Stores the seat of the named singleton, if it is the next version. Returns its token.
    #[doc(hidden)]
    Seat(String, Seat),
}

impl Locks {
    pub(super) fn holder(&self, name: &str) -> Option<Holder> {
        self.holders.get(name).copied()
    }

    pub(super) fn holders(&self) -> BTreeMap<String, Holder> {
        self.holders.clone()
    }

    pub(super) fn seat(&self, singleton: &str) -> Option<Seat> {
        self.seats.get(singleton).cloned()
    }

    pub(super) fn view(&self, name: &str, first_ticket: u64) -> LockView {
        let holder = self.holder(name);
        let queue = self.queues.get(name);
        LockView {
            holder,
            epoch: holder.map_or(self.last_epoch + 1, |holder| holder.epoch),
            is_queued: queue.is_some_and(|queue| queue.contains_key(&first_ticket)),
        }
    }

    pub(super) fn reservations(&self) -> Vec<Reservation> {
        let reservation = |(name, queue): (&String, &BTreeMap<u64, Place>)| {
            let holder = self.holder(name).filter(|holder| holder.renewals == 0)?;
            Some(Reservation {
                epoch: holder.epoch,
                node: queue.get(&holder.ticket)?.node.clone(),
            })
        };
        self.queues.iter().filter_map(reservation).collect()
    }

    fn enqueue(&mut self, name: String, ttl: Duration, waiter: Waiter, node: String) -> Response {
        match self.holders.get_mut(&name) {
            None => Ok(self.grant(name, waiter.ticket, ttl, None)),
            // The waiter claims its reservation, or did not get the earlier response.
            Some(holder) if holder.ticket == waiter.ticket => Ok(holder.claim(ttl)),
            Some(holder) => {
                let claim_within = waiter.claim_within;
                let queue = self.queues.entry(name).or_default();
                queue.insert(waiter.ticket, Place { claim_within, node });
                Err(Some(*holder))
            }
        }
    }

    fn leave_queue(&mut self, name: &str, ticket: u64) -> Option<Place> {
        let queue = self.queues.get_mut(name)?;
        let place = queue.remove(&ticket);
        if queue.is_empty() {
            self.queues.remove(name);
        }

        place
    }

    /// Releases the lock `name` if it still has the `expired` lease, whose node then counts as
    /// dead.
    fn expire(&mut self, name: String, expired: Holder) -> Response {
        let holder = self.holder(&name).ok_or(None)?;
        if !holder.is_same_lease(&expired) {
            return Err(Some(holder));
        }

        if let Some(dead) = self.leave_queue(&name, holder.ticket)
            && let Some(queue) = self.queues.get_mut(&name)
        {
            queue.retain(|_, place| place.node != dead.node);
            if queue.is_empty() {
                self.queues.remove(&name);
            }
        }

        Ok(self.release(name, holder))
    }

    /// Takes the lock `name` from `holder`, and reserves it for the next waiter. Returns the epoch
    /// that has ended.
    fn release(&mut self, name: String, holder: Holder) -> u64 {
        let first = self.queues.get(&name).and_then(BTreeMap::first_key_value);
        let first = first.map(|(ticket, place)| Waiter {
            ticket: *ticket,
            claim_within: place.claim_within,
        });

        let waiters = first.into_iter().chain(holder.next);
        match waiters.min_by_key(|waiter| waiter.ticket) {
            Some(next) => {
                self.grant(name, next.ticket, next.claim_within, None);
            }
            None => {
                self.holders.remove(&name);
            }
        }

        holder.epoch
    }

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
                Some(holder) if holder.ticket == waiter.ticket => Ok(holder.claim(ttl)),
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
                self.leave_queue(&name, ticket);
                let holder = self.holders.get_mut(&name).ok_or(None)?;
                if holder.ticket != ticket {
                    holder.next.take_if(|next| next.ticket == ticket);
                    return Err(Some(*holder));
                }

                let holder = *holder;
                Ok(self.release(name, holder))
            }
            LockCommand::Expire(name, expired) => self.expire(name, expired),
            LockCommand::Enqueue(name, ttl, expired, waiter, node) => {
                let response = self.enqueue(name.clone(), ttl, waiter, node.clone());
                // With its place taken, the waiter gets the lock only if it is the first.
                match expired.filter(|_| response.is_err()) {
                    Some(expired) if self.expire(name.clone(), expired).is_ok() => {
                        self.enqueue(name, ttl, waiter, node)
                    }
                    _ => response,
                }
            }
            LockCommand::Seat(singleton, seat) => {
                let stored = self.seats.entry(singleton).or_default();
                if seat.version == stored.version + 1 {
                    stored.clone_from(&seat);
                }

                (*stored == seat).then_some(seat.token).ok_or(None)
            }
        }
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
    fn only_an_unrenewed_lease_expires() {
        let expire = |locks: &Locks| {
            let holder = locks.holder("report").expect("the lock is held");
            LockCommand::Expire("report".to_owned(), holder)
        };
        let mut locks = Locks::default();
        assert_eq!(locks.apply(acquire(1, None)), Ok(1));

        let outdated = expire(&locks);
        assert_eq!(
            locks.apply(LockCommand::Renew("report".to_owned(), 1)),
            Ok(1)
        );
        assert!(locks.apply(outdated).is_err());

        assert_eq!(locks.apply(expire(&locks)), Ok(1));
        assert!(locks.holders.is_empty());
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
    fn queue_is_served_in_order_and_loses_a_dead_node_at_once() {
        let enqueue = |ticket, node: &str, expired| {
            let waiter = Waiter {
                ticket,
                claim_within: TTL,
            };
            LockCommand::Enqueue("report".to_owned(), TTL, expired, waiter, node.to_owned())
        };
        let holder = |locks: &Locks| locks.holder("report").map(|holder| holder.ticket);

        let mut locks = Locks::default();
        assert!(locks.apply(enqueue(1, "ann", None)).is_ok());
        for (ticket, node) in [(5, "ann"), (2, "bea"), (4, "cal"), (3, "bea")] {
            assert!(locks.apply(enqueue(ticket, node, None)).is_err());
        }

        let release = |ticket| LockCommand::Release("report".to_owned(), ticket);
        assert!(locks.apply(release(1)).is_ok());
        assert_eq!(holder(&locks), Some(2));

        // The waiter that notices the expiry does not overtake the one before it.
        let expired = locks.holder("report");
        assert!(locks.apply(enqueue(5, "ann", expired)).is_err());
        assert_eq!(holder(&locks), Some(4));

        // A waiter that was taken for dead returns to its place.
        assert!(locks.apply(enqueue(3, "bea", None)).is_err());
        for (released, next) in [(4, Some(3)), (3, Some(5)), (5, None)] {
            assert!(locks.apply(release(released)).is_ok());
            assert_eq!(holder(&locks), next);
        }
        assert!(locks.queues.is_empty());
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
