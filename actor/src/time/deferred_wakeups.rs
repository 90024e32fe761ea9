//! Tasks that are woken in a moment, in case they still wait then.

use std::array;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use super::driver::TimerCallback;
use crate::failure::suppress_panic;
use crate::sync::Mutex;

/// So many tasks at once; a power of two.
const SLOTS: usize = 64;

/// A place for each task, found by where the task lies.
///
/// A task that asks one question after the other finds itself noted already. So it costs an alarm
/// each time that all are woken, and not one for each question.
pub(super) struct DeferredWakeups {
    slots: [Mutex<Option<Waker>>; SLOTS],
    /// Whether the alarm is set that wakes them.
    timer_scheduled: AtomicBool,
}

/// What came of noting a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RegisterOutcome {
    /// It will be woken.
    Registered,
    /// It will, once the alarm is set.
    NeedsTimer,
    /// Another task has its place.
    SlotOccupied,
}

impl DeferredWakeups {
    pub(super) fn new() -> Self {
        Self {
            slots: array::from_fn(|_| Mutex::new(None)),
            timer_scheduled: AtomicBool::new(false),
        }
    }

    #[inline]
    pub(super) fn register(&self, waker: &Waker) -> RegisterOutcome {
        let slot = self.slot_for(waker);
        if let Some(registered) = &*slot.lock() {
            return match registered.will_wake(waker) {
                true => RegisterOutcome::Registered,
                false => RegisterOutcome::SlotOccupied,
            };
        }
        self.register_new(slot, waker)
    }

    #[cold]
    fn register_new(&self, slot: &Mutex<Option<Waker>>, waker: &Waker) -> RegisterOutcome {
        // Wakers can be the user's code, so they are neither cloned nor woken under the lock.
        let waker = waker.clone();
        let displaced = slot.lock().replace(waker);
        displaced.into_iter().for_each(wake);
        match self.timer_scheduled.swap(true, Ordering::AcqRel) {
            true => RegisterOutcome::Registered,
            false => RegisterOutcome::NeedsTimer,
        }
    }

    fn slot_for(&self, waker: &Waker) -> &Mutex<Option<Waker>> {
        // Fibonacci hashing, since the last bits of such addresses are all alike.
        let hash = (waker.data().addr() as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        &self.slots[(hash >> (u64::BITS - SLOTS.ilog2())) as usize]
    }
}

impl TimerCallback for DeferredWakeups {
    fn fire(self: Arc<Self>) {
        // Before the places are looked at: who is noted after that sets another alarm.
        self.timer_scheduled.swap(false, Ordering::AcqRel);
        for slot in &self.slots {
            let registered = slot.lock().take();
            registered.into_iter().for_each(wake);
        }
    }
}

/// One that panics keeps no other from being woken.
fn wake(waker: Waker) {
    suppress_panic(|| waker.wake());
}

#[cfg(test)]
mod tests {
    use std::task::{Wake, Waker};

    use super::*;

    /// Whether it was woken.
    struct WakeFlag(AtomicBool);

    impl Wake for WakeFlag {
        fn wake(self: Arc<Self>) {
            assert!(!self.0.swap(true, Ordering::SeqCst), "woken once");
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
            "one alarm for all"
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
            "all over again"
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
