//! How a lock is taken that several threads want again and again for a moment each.

use parking_lot::{Mutex, MutexGuard};

/// How long `lock_with_backoff` stands back: some dozens of visits, 3 µs on a Xeon and less elsewhere.
const BACKOFF_SPINS: u32 = 80;

/// Takes a lock; who finds it taken leaves it to the other for a while.
///
/// To take turns at each visit costs both more than to wait: the lock and what it guards move from
/// one core's cache to the other's.
#[inline]
pub(crate) fn lock_with_backoff<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.try_lock().unwrap_or_else(|| lock_contended(mutex))
}

#[cold]
fn lock_contended<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    for _ in 0..BACKOFF_SPINS {
        std::hint::spin_loop();
    }
    mutex.lock()
}
