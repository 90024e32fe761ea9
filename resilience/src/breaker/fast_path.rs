//! [`FastPathCounter`]: lock-free counting of successes while the breaker is closed.
//!
//! # Design
//!
//! The count and the breaker's generation share one atomic word, so a success is never counted
//! toward a later state. The clock is still read twice even for a call that is ready immediately,
//! because such a call may have blocked its thread and be slow.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::permit::Permit;
use crate::sync_primitives::AtomicU64;

/// The maximum number of successes that are counted without locking, and the bit mask of that
/// count. Further successes must take the breaker's lock.
const MAX_COUNT: u64 = (1 << 20) - 1;
/// Flag: lock-free counting is enabled.
const ENABLED: u64 = MAX_COUNT + 1;

/// A counter of successes that have not yet been added to the time-based window.
///
/// A thread that updates the state machine first disables and drains the counter under the
/// breaker's lock, and enables it again afterward if a success cannot open the breaker. The state
/// machine therefore sees calls in order, and a success is never counted after a state transition
/// that followed the start of its call.
#[derive(Debug)]
pub(super) struct FastPathCounter {
    /// The breaker's generation (a counter of state transitions, bits 21 and above), the `ENABLED`
    /// flag (bit 20) and the number of successes counted without locking.
    packed: AtomicU64,
    /// The end of the window's current bucket, in nanoseconds since the clock's origin.
    valid_until: AtomicU64,
    /// The maximum duration of a call that is not slow, in nanoseconds.
    max_elapsed: AtomicU64,
}

/// The conditions under which a success cannot open the breaker and may be counted without locking.
#[derive(Debug, Clone, Copy)]
pub(super) struct FastPathBounds {
    /// The end of the window's current bucket. A success is counted without locking only if it
    /// completes before this time.
    pub(super) valid_until: Duration,
    /// The maximum duration of a successful call that is counted without locking.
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

    /// Counts, without locking, a call that succeeded at `now`.
    ///
    /// Returns `false` if the call must be recorded under the lock instead: the counter is disabled
    /// or full, the call was slow, the window's current bucket has ended, or the breaker has
    /// changed state since `permit` was issued.
    #[inline]
    pub(super) fn try_increment(&self, permit: &Permit, elapsed: Duration, now: Duration) -> bool {
        let tag = enabled_tag(permit.generation());

        // Load `packed` first, so that the bounds come from the same update or a later one. If they
        // come from a later update, the call is counted as if it had completed then.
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

    /// Returns and resets the number of successes counted without locking, and disables counting
    /// until the next [`enable`](Self::enable). The caller must hold the breaker's lock.
    #[inline]
    pub(super) fn disable_and_take(&self) -> u32 {
        // A relaxed load is enough, because only the lock holder sets `ENABLED`.
        if self.packed.load(Ordering::Relaxed) & ENABLED == 0 {
            return 0;
        }

        (self.packed.swap(0, Ordering::AcqRel) & MAX_COUNT) as u32
    }

    /// Enables lock-free counting of successful calls that are within `bounds` and were admitted
    /// since the last state transition. `generation` is the breaker's current count of transitions.
    /// The caller must hold the breaker's lock.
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

/// Returns the value of `FastPathCounter::packed` with counting enabled and no successes counted
/// yet. `generation` is the breaker's count of state transitions.
#[inline]
const fn enabled_tag(generation: u64) -> u64 {
    generation << 21 | ENABLED
}

#[inline]
pub(super) fn saturating_nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
