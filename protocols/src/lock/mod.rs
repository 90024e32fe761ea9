//! Distributed locks with leases and fencing tokens.
//!
//! `greenroom::lock` re-exports the stable items, and has an overview and an example. The guide is
//! `docs/cluster/election.md#distributed-locks` in the repository.
//!
//! # Design
//!
//! Waiters stand in a queue in the table, and write nothing while they wait. A release reserves the
//! lock for the first one, which learns of that from its replica and claims it. A lease that
//! expires takes the other waiters of its node out of the queue, so a crashed node costs one wait,
//! and not one for each of them. Those that are alive return to their places.
//!
//! Each caller has a unique ticket, which makes its commands idempotent. Locks therefore need no
//! client sessions, and the table has no limit at which one lock could affect another.

mod announcer;
mod claim;
mod error;
mod expiry;
mod run;
mod seat;
mod seen_leases;
mod shutdown;
mod singleton;
mod standby;
mod table;
mod waiting_room;

pub use announcer::announce_reservations;
pub(crate) use claim::HeldLock;
pub use claim::LockLease;
pub use error::LockError;
pub use expiry::expire_leases;
pub use run::{try_with_lock, with_lock};
#[doc(hidden)]
pub use seat::Seat;
pub use shutdown::release_at_shutdown;
pub use singleton::singleton_election;
pub(crate) use standby::{acquire_unless_in_use, acquire_when_free};
pub use table::{Holder, LockCommand, Locks, Waiter};
