//! The messages in the hands of an actor's task, so that they can be counted without it.

use std::sync::atomic::{AtomicU32, Ordering};

/// How many messages the task has taken or stashed and not begun, whose burial nobody has claimed.
///
/// Each message in it is one to claim, and who has claimed it counts it as a dead letter: the task
/// that buries it, or who gives the actor up while the task is stuck. So each is counted once also
/// when the task goes on just then.
#[derive(Debug, Default)]
pub(crate) struct DequeuedCount(AtomicU32);

impl DequeuedCount {
    /// Messages were taken from the mailbox. Only the task calls this, and `begin`, and not once it
    /// sees that it is killed; others claim a whole grace after that, so neither need be one atomic
    /// step.
    #[inline]
    pub(crate) fn record_dequeued(&self, messages: usize) {
        let count = self.0.load(Ordering::Relaxed);
        // No message is smaller than a byte: so many would not fit into memory.
        self.0.store(count + messages as u32, Ordering::Relaxed);
    }

    /// A message is begun, by an actor that is known to be at work: who sees this sees that too.
    #[inline]
    pub(crate) fn record_started(&self) {
        let count = self.0.load(Ordering::Relaxed);
        // A task held up here for the whole grace would find it claimed.
        self.0.store(count.saturating_sub(1), Ordering::Release);
    }

    /// Messages are added, perhaps by a handler that goes on after its actor was given up.
    pub(crate) fn add(&self, messages: usize) {
        self.0.fetch_add(messages as u32, Ordering::Relaxed);
    }

    /// How many there are.
    pub(crate) fn get(&self) -> usize {
        self.0.load(Ordering::Acquire) as usize
    }

    /// Claims one message; false when all have been claimed.
    pub(crate) fn claim(&self) -> bool {
        let claim = |count: u32| count.checked_sub(1);
        let claimed = self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, claim);
        claimed.is_ok()
    }

    /// Claims all messages, and says how many.
    pub(crate) fn claim_all(&self) -> usize {
        self.0.swap(0, Ordering::Relaxed) as usize
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn started_or_claimed_message_cannot_be_claimed_again() {
        let dequeued = DequeuedCount::default();
        dequeued.record_dequeued(3);
        dequeued.add(1);
        dequeued.record_started();
        assert!(dequeued.claim());
        assert_eq!(dequeued.claim_all(), 2);
        assert!(!dequeued.claim());
        dequeued.record_started();
        assert_eq!(dequeued.claim_all(), 0);
    }

    #[test]
    fn concurrent_claims_count_each_message_once() {
        for _ in 0..100 {
            let dequeued = DequeuedCount::default();
            dequeued.record_dequeued(1_000);
            let (one_by_one, at_once) = thread::scope(|scope| {
                let claim_all = scope.spawn(|| dequeued.claim_all());
                let one_by_one = std::iter::from_fn(|| dequeued.claim().then_some(())).count();
                (one_by_one, claim_all.join().unwrap())
            });
            assert_eq!(one_by_one + at_once, 1_000);
        }
    }
}
