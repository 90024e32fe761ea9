//! The crate's locks, and the primitives of the mailbox's side queue. Loom's replace them when the
//! mailbox is model-checked.

#[cfg(greenroom_loom)]
mod checked;
#[cfg(not(greenroom_loom))]
mod spin_lock;

#[cfg(greenroom_loom)]
pub(crate) use checked::{
    Mutex, Mutex as SpinLock, MutexGuard, MutexGuard as SpinGuard, SegQueue, back_off,
};
#[cfg(greenroom_loom)]
pub(crate) use loom::sync::atomic::{AtomicBool, AtomicI64, AtomicU32};
#[cfg(not(greenroom_loom))]
pub(crate) use parking_lot::{Mutex, MutexGuard};
#[cfg(not(greenroom_loom))]
pub(crate) use spin_lock::{SpinGuard, SpinLock, back_off};
#[cfg(not(greenroom_loom))]
pub(crate) use {
    crossbeam_queue::SegQueue,
    std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32},
};
