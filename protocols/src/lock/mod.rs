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

mod claim;
mod error;
mod expiry;
mod run;
mod seen_leases;
mod shutdown;
mod standby;
mod table;

pub(crate) use claim::HeldLock;
pub use claim::LockLease;
pub use error::LockError;
pub use expiry::expire_leases;
pub use run::{try_with_lock, with_lock};
pub use shutdown::release_at_shutdown;
pub(crate) use standby::{acquire_unless_in_use, acquire_when_free};
pub use table::{Holder, LockCommand, Locks, Waiter};
