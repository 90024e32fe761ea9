//! [`SpinLock`]: a lock for the short critical sections that every message passes through.
//!
//! # Design
//!
//! A mutex that parks its waiters needs two atomic read-modify-write operations, because unlocking
//! must find out whether there is a thread to wake. The two were 80% of the time in a mailbox's
//! `tell`. This lock is released with a plain store, so waiters must poll it.
//!
//! A waiter spins and then yields, as it does in parking_lot's mutex. Where that would park, this
//! lock sleeps between attempts. A holder that was preempted therefore gets a CPU even if its
//! priority is lower than the waiter's, and waiting for it uses almost no CPU time.

use std::time::Duration;
use std::{hint, thread};

use spin::mutex::SpinMutex;
pub(crate) use spin::mutex::SpinMutexGuard as SpinGuard;

/// The number of attempts that are preceded by a spin, which doubles in length each time. Together
/// they outlast a critical section whose thread is running.
const SPIN_ATTEMPTS: u32 = 5;

/// The length of the first spin. The holder can then take the lock several times in a row, which is
/// faster than moving its cache line for each.
const FIRST_SPINS: u32 = 8;

/// The number of further attempts that are preceded by a yield to the OS scheduler.
const YIELD_ATTEMPTS: u32 = 8;

/// The sleep before each later attempt. Linux adds a timer slack of 50 µs by default, so a shorter
/// one would gain little.
const SLEEP: Duration = Duration::from_micros(20);

/// A one-byte lock without poisoning. It is not fair, so use it only where a critical section is
/// short and never blocks.
#[derive(Debug, Default)]
pub(crate) struct SpinLock<T>(SpinMutex<T>);

impl<T> SpinLock<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(SpinMutex::new(value))
    }

    #[inline(always)]
    pub(crate) fn lock(&self) -> SpinGuard<'_, T> {
        match self.0.try_lock() {
            Some(guard) => guard,
            None => self.lock_contended(),
        }
    }

    /// Returns `None` instead of yielding the thread.
    #[inline(always)]
    pub(crate) fn try_lock_spinning(&self) -> Option<SpinGuard<'_, T>> {
        self.0.try_lock().or_else(|| self.retry(SPIN_ATTEMPTS))
    }

    #[cold]
    #[inline(never)]
    fn lock_contended(&self) -> SpinGuard<'_, T> {
        loop {
            if let Some(guard) = self.retry(u32::MAX) {
                return guard;
            }
        }
    }

    #[cold]
    fn retry(&self, attempts: u32) -> Option<SpinGuard<'_, T>> {
        for attempt in 0..attempts {
            back_off(attempt);

            // A load leaves the holder its copy of the cache line, unlike a failed attempt to lock.
            if !self.0.is_locked()
                && let Some(guard) = self.0.try_lock()
            {
                return Some(guard);
            }
        }

        None
    }
}

/// Waits before the attempt with the given number, which counts from 0.
pub(crate) fn back_off(attempt: u32) {
    if attempt < SPIN_ATTEMPTS {
        for _ in 0..FIRST_SPINS << attempt {
            hint::spin_loop();
        }
    } else if attempt < SPIN_ATTEMPTS + YIELD_ATTEMPTS {
        thread::yield_now();
    } else {
        #[expect(
            clippy::disallowed_methods,
            reason = "the holder of the lock wakes no thread, and it runs in real time"
        )]
        thread::sleep(SLEEP);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn contended_updates_are_not_lost() {
        let counter = SpinLock::new(0);
        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| (0..10_000).for_each(|_| *counter.lock() += 1));
            }
        });
        assert_eq!(*counter.lock(), 80_000);
    }

    #[test]
    fn waiter_outlasts_a_holder_that_is_not_running() {
        let lock = SpinLock::new(1);
        let (acquired, seen) = mpsc::channel();
        thread::scope(|scope| {
            let mut guard = lock.lock();
            scope.spawn(|| acquired.send(*lock.lock()));
            // Unless the machine is busy, the waiter starts to sleep between attempts by then.
            assert!(seen.recv_timeout(Duration::from_millis(50)).is_err());
            *guard = 2;
        });
        assert_eq!(seen.recv(), Ok(2));
    }
}
