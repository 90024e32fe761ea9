//! Mutex acquisition with backoff, for short critical sections under heavy contention.
//!
//! # Design
//!
//! When two cores alternate on a policy's lock, moving the lock and its data between their caches
//! costs more than the work done under it. Backing off halves the time per call in the
//! `rate_limit_8` benchmark.

use parking_lot::{Mutex, MutexGuard};

/// Number of spins after a failed `try_lock`: the time of a few dozen critical sections.
const BACKOFF_SPINS: u32 = 80;

/// Acquires `mutex`. Under contention, spins briefly before trying again.
///
/// Backing off is cheaper for both threads than alternating on every acquisition, which moves the
/// lock and its data between the cores' caches each time.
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
