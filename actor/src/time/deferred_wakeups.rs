//! Wakes pending tasks after a short delay, using one shared timer for all of them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use super::driver::TimerCallback;
use crate::failure::suppress_panic;
use crate::fibonacci_hash::slot_of;
use crate::sync::SpinLock;

/// The maximum number of tasks that can be registered at once. Must be a power of two.
const SLOTS: usize = 2_048;

/// A fixed-size table of wakers, indexed by a hash of the task's address.
///
/// A task that sends many asks in sequence finds itself already registered. The cost is therefore
/// one timer per round of wakeups instead of one per ask.
pub(super) struct DeferredWakeups {
    /// Allocated on first use, which a system on a single thread never reaches.
    slots: OnceLock<Box<[SpinLock<Option<Waker>>]>>,
    /// Whether the timer that wakes the registered tasks is scheduled.
    timer_scheduled: AtomicBool,
}

/// The result of registering a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RegisterOutcome {
    /// The task is registered, and the shared timer that will wake it is already scheduled.
    Registered,
    /// The task is registered, but the caller must schedule the shared timer that wakes it.
    NeedsTimer,
    /// The task is not registered for a wakeup, because another task occupies its slot in the waker
    /// table.
    SlotOccupied,
}

impl DeferredWakeups {
    pub(super) fn new() -> Self {
        Self {
            slots: OnceLock::new(),
            timer_scheduled: AtomicBool::new(false),
        }
    }

    #[inline]
    pub(super) fn register(&self, waker: &Waker) -> RegisterOutcome {
        let slot = self.slot_for(waker);
        if let Some(registered) = &*slot.lock() {
            return if registered.will_wake(waker) {
                RegisterOutcome::Registered
            } else {
                RegisterOutcome::SlotOccupied
            };
        }

        self.register_new(slot, waker)
    }

    #[cold]
    fn register_new(&self, slot: &SpinLock<Option<Waker>>, waker: &Waker) -> RegisterOutcome {
        // Wakers may run user code, so they are neither cloned nor woken under the lock.
        let waker = waker.clone();
        let displaced = slot.lock().replace(waker);
        if let Some(displaced) = displaced {
            wake(displaced);
        }

        let was_scheduled = self.timer_scheduled.swap(true, Ordering::AcqRel);
        if was_scheduled {
            RegisterOutcome::Registered
        } else {
            RegisterOutcome::NeedsTimer
        }
    }

    fn slot_for(&self, waker: &Waker) -> &SpinLock<Option<Waker>> {
        let empty = || (0..SLOTS).map(|_| SpinLock::new(None)).collect();
        let slots = self.slots.get_or_init(empty);
        &slots[slot_of(waker.data().addr(), SLOTS)]
    }
}

impl TimerCallback for DeferredWakeups {
    fn fire(self: Arc<Self>) {
        // Clear the flag before scanning, so that a later registration schedules a new timer.
        self.timer_scheduled.swap(false, Ordering::AcqRel);

        for slot in self.slots.get().into_iter().flatten() {
            let registered = slot.lock().take();
            if let Some(waker) = registered {
                wake(waker);
            }
        }
    }
}

/// Wakes a task, suppressing a panic so that the remaining tasks are still woken.
fn wake(waker: Waker) {
    suppress_panic(|| waker.wake());
}

#[cfg(test)]
mod tests {
    use std::task::{Wake, Waker};

    use super::*;

    /// A waker that records whether it has been woken.
    struct WakeFlag(AtomicBool);

    impl Wake for WakeFlag {
        fn wake(self: Arc<Self>) {
            assert!(!self.0.swap(true, Ordering::SeqCst), "expected one wakeup");
        }
    }

    fn flag_and_waker() -> (Arc<WakeFlag>, Waker) {
        let task = Arc::new(WakeFlag(AtomicBool::new(false)));
        (Arc::clone(&task), Waker::from(task))
    }

    #[test]
    fn task_registered_repeatedly_is_woken_once() {
        let wakeups = Arc::new(DeferredWakeups::new());
        let tasks: Vec<_> = (0..8).map(|_| flag_and_waker()).collect();
        let mut outcomes = Vec::new();
        for _ in 0..3 {
            outcomes.extend(tasks.iter().map(|(_, waker)| wakeups.register(waker)));
        }

        assert_eq!(outcomes[0], RegisterOutcome::NeedsTimer);
        assert!(
            !outcomes[1..].contains(&RegisterOutcome::NeedsTimer),
            "all tasks should share one timer"
        );

        Arc::clone(&wakeups).fire();
        for ((task, _), outcome) in tasks.iter().zip(&outcomes) {
            assert_eq!(
                task.0.load(Ordering::SeqCst),
                *outcome != RegisterOutcome::SlotOccupied
            );
        }

        assert_eq!(
            wakeups.register(&tasks[0].1),
            RegisterOutcome::NeedsTimer,
            "a registration after firing should need a new timer"
        );
    }

    #[test]
    fn registration_fails_when_the_slot_is_occupied() {
        let wakeups = DeferredWakeups::new();
        let tasks: Vec<_> = (0..=SLOTS).map(|_| flag_and_waker()).collect();
        let outcomes = tasks.iter().map(|(_, waker)| wakeups.register(waker));
        assert!(
            outcomes
                .filter(|outcome| *outcome == RegisterOutcome::SlotOccupied)
                .count()
                > 0
        );
    }
}
