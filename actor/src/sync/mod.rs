//! The crate's locks: parking_lot's mutex and a spin lock, or loom's mutex in place of both when
//! the mailbox is model-checked.

#[cfg(greenroom_loom)]
mod checked;
#[cfg(not(greenroom_loom))]
mod spin_lock;

#[cfg(greenroom_loom)]
pub(crate) use checked::{Mutex, Mutex as SpinLock, MutexGuard, MutexGuard as SpinGuard, back_off};
#[cfg(not(greenroom_loom))]
pub(crate) use parking_lot::{Mutex, MutexGuard};
#[cfg(not(greenroom_loom))]
pub(crate) use spin_lock::{SpinGuard, SpinLock, back_off};
