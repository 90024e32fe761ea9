//! [`FastPathCounter`]: what a closed breaker counts without its lock.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::permit::Permit;
use crate::sync::AtomicU64;

/// The most that are counted before somebody takes the lock.
const MAX_COUNT: u64 = (1 << 20) - 1;
/// They may be counted.
const ENABLED: u64 = MAX_COUNT + 1;

/// Successes in a window of time that nobody has told the machine of yet.
///
/// Whoever takes the breaker's lock takes them from here first, and lets others be counted when the
/// machine has made its step. So the machine sees each call in its order, and none that is of an
/// earlier state.
#[derive(Debug)]
pub(super) struct FastPathCounter {
    /// The machine's generation, whether successes may be counted, and how many were.
    packed: AtomicU64,
    /// Until when they belong to the newest slice, in nanoseconds since the clock's origin.
    valid_until: AtomicU64,
    /// How long a call may have taken, in nanoseconds.
    max_elapsed: AtomicU64,
}

/// Which successes a machine need not see at once: they can't open it.
#[derive(Debug, Clone, Copy)]
pub(super) struct FastPathBounds {
    /// Those before this time.
    pub(super) valid_until: Duration,
    /// Those that took no longer.
    pub(super) max_elapsed: Duration,
}

impl FastPathCounter {
    pub(super) fn new() -> Self {
        Self {
            packed: AtomicU64::new(0),
            valid_until: AtomicU64::new(0),
            max_elapsed: AtomicU64::new(0),
        }
    }

    /// Counts a call that succeeded `now`, unless the machine has to see it.
    #[inline]
    pub(super) fn try_increment(&self, permit: &Permit, elapsed: Duration, now: Duration) -> bool {
        let tag = enabled_tag(permit.generation());
        // Before the times, which are then of this state, or of a later step. With a later step the
        // call counts as if it had ended then.
        let mut packed = self.packed.load(Ordering::Acquire);
        if saturating_nanos(now) >= self.valid_until.load(Ordering::Relaxed)
            || saturating_nanos(elapsed) > self.max_elapsed.load(Ordering::Relaxed)
        {
            return false;
        }
        while packed & !MAX_COUNT == tag && packed & MAX_COUNT < MAX_COUNT {
            let exchanged = self.packed.compare_exchange(
                packed,
                packed + 1,
                Ordering::AcqRel,
                Ordering::Acquire,
            );
            match exchanged {
                Ok(_) => return true,
                Err(actual) => packed = actual,
            }
        }
        false
    }

    /// Takes what was counted, and has none counted until they are [let](Self::resume). For who
    /// holds the lock.
    #[inline]
    pub(super) fn disable_and_take(&self) -> u32 {
        // Only who holds the lock lets them be counted.
        if self.packed.load(Ordering::Relaxed) & ENABLED == 0 {
            return 0;
        }
        (self.packed.swap(0, Ordering::AcqRel) & MAX_COUNT) as u32
    }

    /// Has those counted that the machine need not see. For who holds the lock.
    #[inline]
    pub(super) fn enable(&self, generation: u64, bounds: FastPathBounds) {
        self.valid_until
            .store(saturating_nanos(bounds.valid_until), Ordering::Relaxed);
        self.max_elapsed
            .store(saturating_nanos(bounds.max_elapsed), Ordering::Relaxed);
        self.packed
            .store(enabled_tag(generation), Ordering::Release);
    }
}

/// The word of a state in which none was counted yet.
#[inline]
const fn enabled_tag(generation: u64) -> u64 {
    generation << 21 | ENABLED
}

#[inline]
pub(super) fn saturating_nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
