//! Overflow policies with concurrent senders: every message is handled, refused or dead-lettered.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use greenroom::prelude::*;

const SENDERS: u64 = 8;
const MESSAGES_PER_SENDER: u64 = 2_000;

/// Counts handled messages and checks that each sender's messages arrive in order.
struct Counter {
    handled: Arc<AtomicU64>,
    last: [Option<u64>; SENDERS as usize],
}

/// A sender index and that sender's sequence number.
struct Sequenced(u64, u64);

impl Actor for Counter {
    type Msg = Sequenced;

    async fn handle(
        &mut self,
        Sequenced(sender, number): Sequenced,
        _: &mut Context<Self>,
    ) -> ActorResult {
        let last = &mut self.last[sender as usize];
        assert!(*last < Some(number), "{number} after {last:?}");
        *last = Some(number);
        self.handled.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

struct FloodReport {
    handled: u64,
    /// The number of sends that failed and returned the message to the sender.
    refused: u64,
    dead_letters: greenroom::DeadLetterCounts,
}

/// Runs all senders concurrently. Half of them use `tell` and half use `try_tell`.
async fn flood(overflow: Overflow) -> FloodReport {
    let system = System::new("contention");
    let handled = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&handled);
    let factory = move || Counter {
        handled: Arc::clone(&count),
        last: [None; SENDERS as usize],
    };

    let actor = system.spawn("counter", factory);
    let actor = actor.mailbox(move |m| m.capacity(4).overflow(overflow));
    let actor = actor.await.expect("actor starts");
    let senders: Vec<_> = (0..SENDERS)
        .map(|sender| {
            let actor = actor.clone();
            tokio::spawn(async move {
                let mut refused = 0;
                for number in 0..MESSAGES_PER_SENDER {
                    let message = Sequenced(sender, number);
                    let sent = if sender % 2 == 0 {
                        actor.tell(message).await.is_ok()
                    } else {
                        actor.try_tell(message).is_ok()
                    };
                    refused += u64::from(!sent);
                }

                refused
            })
        })
        .collect();

    let mut refused = 0;
    for sender in senders {
        refused += sender.await.expect("no sender panics");
    }

    actor.stop();
    let reason = actor.terminated().await;
    assert!(matches!(reason, StopReason::Stopped), "{reason}");

    FloodReport {
        handled: handled.load(Ordering::Relaxed),
        refused,
        dead_letters: system.dead_letter_counts(),
    }
}

const SENT: u64 = SENDERS * MESSAGES_PER_SENDER;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn waiting_senders_lose_nothing() {
    let report = flood(Overflow::Wait).await;
    assert_eq!(report.handled + report.refused, SENT);
    assert!(
        report.refused <= SENT / 2,
        "only `try_tell` should be refused"
    );
    assert_eq!(report.dead_letters.total(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn rejected_messages_are_returned_to_senders() {
    let report = flood(Overflow::Reject).await;
    assert_eq!(report.handled + report.refused, SENT);
    assert_eq!(report.dead_letters.total(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn drop_newest_counts_every_dropped_message() {
    let report = flood(Overflow::DropNewest).await;
    assert_eq!(report.refused, 0);
    assert_eq!(report.handled + report.dead_letters.overflow, SENT);
    assert_eq!(report.dead_letters.total(), report.dead_letters.overflow);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn drop_oldest_counts_every_displaced_message() {
    let report = flood(Overflow::DropOldest).await;
    assert_eq!(report.refused, 0);
    assert_eq!(report.handled + report.dead_letters.displaced, SENT);
    assert_eq!(report.dead_letters.total(), report.dead_letters.displaced);
}
