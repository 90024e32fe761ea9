//! Distributed locks with leases and fencing tokens.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::lock::{
    Holder, LockCommand, LockError, LockLease, Locks, Waiter, guide, with_lock,
};
