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
    // A full mailbox, plus a batch that has been dequeued but not yet handled.
    const MAX_LEAD: u64 = 2 * MAILBOX_CAPACITY as u64 + 1;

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
    assert!(elapsed >= Duration::from_millis(MESSAGES - MAX_LEAD));
    assert!(max_lead <= MAX_LEAD);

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

/// What happened to the messages that were sent to a busy consumer.
struct Delivery {
    /// The number of sends that succeeded.
    queued: usize,
    /// The number of sends that failed because the mailbox was full.
    refused: usize,
    /// The number of messages that became dead letters.
    dropped: u64,
    handled: Vec<u64>,
}

const BURST: u64 = 20;

async fn overflow_policies() -> Result<(), Box<dyn Error>> {
    println!("{BURST} messages for a busy consumer with mailbox capacity {MAILBOX_CAPACITY}");
    println!("  policy      queued  refused  dropped  handled");

    let wait = send_burst(Overflow::Wait).await?;
    assert_eq!(wait.handled, Vec::from_iter(1..=20));
    assert_eq!((wait.queued, wait.refused, wait.dropped), (20, 0, 0));

    let reject = send_burst(Overflow::Reject).await?;
    assert_eq!(reject.handled, Vec::from_iter(1..=8));
    assert_eq!((reject.queued, reject.refused, reject.dropped), (8, 12, 0));

    let newest = send_burst(Overflow::DropNewest).await?;
    assert_eq!(newest.handled, Vec::from_iter(1..=8));
    assert_eq!((newest.queued, newest.refused, newest.dropped), (20, 0, 12));

    let oldest = send_burst(Overflow::DropOldest).await?;
    assert_eq!(oldest.handled, Vec::from_iter(13..=20));
    assert_eq!((oldest.queued, oldest.refused, oldest.dropped), (20, 0, 12));

    Ok(())
}

/// Sends [`BURST`] messages to a busy consumer whose mailbox has `policy`, and prints a row of the
/// table.
async fn send_burst(policy: Overflow) -> Result<Delivery, Box<dyn Error>> {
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

    let mut queued = 0;
    let mut refused = 0;
    let send_all = async {
        for number in 1..=BURST {
            match gated.tell(GatedConsumerMsg::Number(number)).await {
                Ok(()) => queued += 1,
                Err(SendError::Full(_)) => refused += 1,
                Err(error) => panic!("the consumer is running, but: {error}"),
            }
        }
    };

    // `join!` polls the sender first, so the gate opens only after the sender has sent every
    // message or is waiting for a free slot.
    tokio::join!(send_all, async { gate.add_permits(1) });
    gated.stop();
    gated.terminated().await;

    let handled = numbers.lock().await.clone();
    let dead_letters = system.dead_letter_counts();
    let dropped = dead_letters.overflow + dead_letters.displaced;
    system.shutdown().await?;

    let name = format!("{policy:?}");
    let count = handled.len();
    let first = handled.first().unwrap_or(&0);
    let last = handled.last().unwrap_or(&0);
    println!("  {name:<10}  {queued:>6}  {refused:>7}  {dropped:>7}  {count} ({first} to {last})");

    Ok(Delivery {
        queued,
        refused,
        dropped,
        handled,
    })
}
