//! Backpressure and overflow policies for messages that arrive faster than they are handled.
//!
//! 1. A fast producer sends to a slow consumer with a mailbox capacity of 8. `tell` waits for a
//!    free slot, so the producer runs at the consumer's rate. Its lead is bounded by the mailbox
//!    capacity plus the batch that the consumer has dequeued. Memory use is constant, and no
//!    message is lost.
//! 2. Each of the four overflow policies handles 20 messages for a busy consumer. `Wait` delivers
//!    all of them and slows the sender down. `Reject` returns an error to the sender immediately.
//!    `DropNewest` keeps the first 8 messages, and `DropOldest` keeps the last 8. Dropped messages
//!    are counted as dead letters, so every message is accounted for.
//!
//! ```sh
//! cargo run -p greenroom-examples --example backpressure
//! ```
//!
//! Output (times vary):
//!
//! ```text
//! unthrottled producer, consumer takes 1 ms per message, mailbox capacity 8
//!   200 of 200 messages handled; sending took 403ms
//!   the producer was at most 16 messages ahead
//! 20 messages for a busy consumer with mailbox capacity 8
//!   policy      queued  refused  dropped  handled
//!   Wait            20        0        0  20 (1 to 20)
//!   Reject           8       12        0  8 (1 to 8)
//!   DropNewest      20        0       12  8 (1 to 8)
//!   DropOldest      20        0       12  8 (13 to 20)
//! ```
//!
//! A copy needs `greenroom`, and `tokio` with `macros` and `rt-multi-thread`.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use greenroom::prelude::*;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep};

const MAILBOX_CAPACITY: usize = 8;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    producer_is_throttled().await?;
    overflow_policies().await
}

/// A consumer that takes 1 ms per message.
struct SlowConsumer {
    handled: Arc<AtomicU64>,
}

impl Actor for SlowConsumer {
    type Msg = u64;

    async fn handle(&mut self, _number: u64, _ctx: &mut Context<Self>) -> ActorResult {
        sleep(Duration::from_millis(1)).await;
        self.handled.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

async fn producer_is_throttled() -> Result<(), Box<dyn Error>> {
    const MESSAGES: u64 = 200;

    let system = System::new("backpressure");
    let handled = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&handled);
    let slow = system
        .spawn("slow", move || SlowConsumer {
            handled: Arc::clone(&counter),
        })
        .mailbox(|mailbox| mailbox.capacity(MAILBOX_CAPACITY))
        .await?;

    let start = Instant::now();
    let mut max_lead = 0;
    for number in 1..=MESSAGES {
        slow.tell(number).await?;
        max_lead = max_lead.max(number - handled.load(Ordering::Relaxed));
    }

    let elapsed = start.elapsed();
    // `stop` lets the actor handle its queued messages first.
    slow.stop();
    slow.terminated().await;

    let handled = handled.load(Ordering::Relaxed);

    println!(
        "unthrottled producer, consumer takes 1 ms per message, mailbox capacity {MAILBOX_CAPACITY}"
    );
    println!("  {handled} of {MESSAGES} messages handled; sending took {elapsed:.0?}");
    println!("  the producer was at most {max_lead} messages ahead");
    assert_eq!(handled, MESSAGES);
    assert!(elapsed >= Duration::from_millis(MESSAGES - 2 * MAILBOX_CAPACITY as u64 - 1));

    // The bound is a full mailbox plus a batch that has been dequeued but not yet handled.
    assert!(max_lead <= 2 * MAILBOX_CAPACITY as u64 + 1);
    system.shutdown().await?;
    Ok(())
}

/// A consumer that records the numbers it receives. It can be blocked on the `gate` semaphore.
struct GatedConsumer {
    gate: Arc<Semaphore>,
    numbers: Arc<Mutex<Vec<u64>>>,
}

enum GatedConsumerMsg {
    /// Replies, then blocks the actor until `gate` has a permit.
    WaitAtGate(Reply<()>),
    Number(u64),
}

impl Actor for GatedConsumer {
    type Msg = GatedConsumerMsg;

    async fn handle(&mut self, msg: GatedConsumerMsg, _ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            GatedConsumerMsg::WaitAtGate(reply) => {
                reply.send(());
                self.gate.acquire().await?.forget();
            }
            GatedConsumerMsg::Number(number) => self.numbers.lock().await.push(number),
        }
        Ok(())
    }
}

async fn overflow_policies() -> Result<(), Box<dyn Error>> {
    const MESSAGES: u64 = 20;

    println!("{MESSAGES} messages for a busy consumer with mailbox capacity {MAILBOX_CAPACITY}");
    println!("  policy      queued  refused  dropped  handled");

    let policies = [
        (Overflow::Wait, 20, 0, 0, 1..=20),
        (Overflow::Reject, 8, 12, 0, 1..=8),
        (Overflow::DropNewest, 20, 0, 12, 1..=8),
        (Overflow::DropOldest, 20, 0, 12, 13..=20),
    ];

    for (policy, queued, refused, dropped, expected) in policies {
        let system = System::new("policies");
        let gate = Arc::new(Semaphore::new(0));

        let numbers = Arc::new(Mutex::new(Vec::new()));
        let actor_gate = Arc::clone(&gate);
        let actor_numbers = Arc::clone(&numbers);
        let gated = system
            .spawn("gated", move || GatedConsumer {
                gate: Arc::clone(&actor_gate),
                numbers: Arc::clone(&actor_numbers),
            })
            .mailbox(move |mailbox| mailbox.capacity(MAILBOX_CAPACITY).overflow(policy))
            .await?;

        gated.ask(GatedConsumerMsg::WaitAtGate).await?;

        // `join!` polls the sender first, so the gate opens only after the sender has sent every
        // message or is waiting for a free slot.
        let sender = async {
            let mut results = Vec::new();
            for number in 1..=MESSAGES {
                results.push(gated.tell(GatedConsumerMsg::Number(number)).await);
            }
            results
        };

        let (results, ()) = tokio::join!(sender, async { gate.add_permits(1) });
        let ok = results.iter().filter(|result| result.is_ok()).count();
        let full = results
            .iter()
            .filter(|result| matches!(result, Err(SendError::Full(_))))
            .count();
        gated.stop();
        gated.terminated().await;

        let handled = numbers.lock().await;
        let counts = system.dead_letter_counts();
        let lost = counts.overflow + counts.displaced;

        let first = handled.first().unwrap_or(&0);
        let last = handled.last().unwrap_or(&0);
        let name = format!("{policy:?}");
        println!(
            "  {name:<10}  {ok:>6}  {full:>7}  {lost:>7}  {} ({first} to {last})",
            handled.len()
        );
        assert_eq!((ok, full, lost), (queued, refused, dropped));
        assert_eq!(*handled, expected.collect::<Vec<_>>());
        assert_eq!(handled.len() as u64 + lost + full as u64, MESSAGES);

        system.shutdown().await?;
    }

    Ok(())
}
