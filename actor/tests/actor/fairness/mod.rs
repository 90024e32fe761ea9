//! Fairness: no actor or sender monopolizes a thread, provided that its handlers return.

mod tasks;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;
use std::time::Duration;

use futures::{StreamExt, stream};
use greenroom::MailboxConfig;
use greenroom::prelude::*;
use greenroom_support::wait::wait_until;
use tokio::time::Instant;

/// The messages in a time slice while the clock is paused. With a running clock, a slice ends after
/// 100 µs, so its size would depend on the speed of the machine.
const SLICE: u64 = 256;

/// Counts messages and spins for `work_per_message` on each.
struct Busy {
    count: Arc<AtomicU64>,
    work_per_message: Duration,
}

enum Msg {
    Noop,
    /// Sends another `Resend` to the actor, so that its mailbox never empties.
    Resend,
    Count(Reply<u64>),
    Adapt(Reply<ActorRef<()>>),
}

impl Actor for Busy {
    type Msg = Msg;

    async fn handle(&mut self, message: Msg, ctx: &mut Context<Self>) -> ActorResult {
        let count = self.count.fetch_add(1, Ordering::Relaxed);
        if !self.work_per_message.is_zero() {
            let start = Instant::now();
            while start.elapsed() < self.work_per_message {
                std::hint::spin_loop();
            }
        }

        match message {
            Msg::Noop => {}
            Msg::Resend => drop(ctx.myself().try_tell(Msg::Resend)),
            Msg::Count(reply) => reply.send(count),
            Msg::Adapt(reply) => reply.send(ctx.adapt(|()| Msg::Noop)?),
        }

        Ok(())
    }

    async fn signal(&mut self, _: Signal, _: &mut Context<Self>) -> ActorResult {
        self.count.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

async fn spawn_busy(
    system: &System,
    name: &str,
    work_per_message: Duration,
) -> (ActorRef<Msg>, Arc<AtomicU64>) {
    let count = Arc::new(AtomicU64::new(0));
    let count_clone = Arc::clone(&count);
    let factory = move || Busy {
        count: Arc::clone(&count_clone),
        work_per_message,
    };
    let spawn = system.spawn(name, factory).mailbox(|m| m.capacity(100_000));
    (spawn.await.expect("actor starts"), count)
}

#[tokio::test(start_paused = true)]
async fn flooded_actor_does_not_starve_another_actor() {
    let system = System::new("fairness");
    let (flooded, handled) = spawn_busy(&system, "loud", Duration::ZERO).await;
    let (quiet, _) = spawn_busy(&system, "quiet", Duration::ZERO).await;

    for _ in 0..50_000 {
        flooded.try_tell(Msg::Noop).expect("tell succeeds");
    }

    for _ in 0..1_000 {
        flooded.try_tell(Msg::Resend).expect("tell succeeds");
    }

    for round in 1..=50 {
        let before = handled.load(Ordering::Relaxed);
        quiet.ask(Msg::Count).await.expect("actor replies");
        let delta = handled.load(Ordering::Relaxed) - before;

        // An ask round trip takes a few scheduler turns, and the flooded actor gets a time slice in
        // each.
        assert!(
            delta <= 4 * SLICE,
            "round {round}: the flooded actor handled {delta} messages during one ask"
        );
    }

    assert!(
        handled.load(Ordering::Relaxed) > 50,
        "the flooded actor should have kept running"
    );

    flooded.kill();
    system.shutdown().await.expect("clean shutdown");
}

#[tokio::test(start_paused = true)]
async fn cancelled_asks_do_not_starve_a_task() {
    let system = System::new("fairness");
    let (flooded, _) = spawn_busy(&system, "loud", Duration::ZERO).await;
    for _ in 0..50_000 {
        let ask = std::pin::pin!(flooded.ask(Msg::Count));
        let polled = ask.poll(&mut std::task::Context::from_waker(Waker::noop()));
        assert!(polled.is_pending());
    }

    let expired = || system.dead_letter_counts().expired;
    while expired() < 50_000 {
        let before = expired();
        tokio::task::yield_now().await;
        let delta = expired() - before;
        assert!(delta <= SLICE, "{delta} messages in one scheduler turn");
    }

    system.shutdown().await.expect("clean shutdown");
}

#[tokio::test]
async fn actor_with_slow_handlers_yields_when_time_slice_expires() {
    let system = System::new("fairness");
    let (slow, handled) = spawn_busy(&system, "slow", Duration::from_millis(1)).await;
    let (quiet, _) = spawn_busy(&system, "quiet", Duration::ZERO).await;

    for _ in 0..400 {
        slow.try_tell(Msg::Noop).expect("tell succeeds");
    }

    for round in 1..=10 {
        let before = handled.load(Ordering::Relaxed);
        quiet.ask(Msg::Count).await.expect("actor replies");
        let delta = handled.load(Ordering::Relaxed) - before;
        assert!(
            delta <= 16,
            "round {round}: {delta} ms of slow handlers ran during one ask"
        );
    }

    assert!(
        handled.load(Ordering::Relaxed) < 400,
        "the slow actor should still have a backlog"
    );

    slow.kill();
    system.shutdown().await.expect("clean shutdown");
}

#[tokio::test(start_paused = true)]
async fn flooded_actor_does_not_starve_a_task() {
    let system = System::new("fairness");
    let (flooded, handled) = spawn_busy(&system, "loud", Duration::ZERO).await;
    for _ in 0..1_000 {
        flooded.try_tell(Msg::Resend).expect("tell succeeds");
    }

    for _ in 0..100 {
        let before = handled.load(Ordering::Relaxed);
        tokio::task::yield_now().await;
        let delta = handled.load(Ordering::Relaxed) - before;
        assert!(delta <= SLICE, "{delta} messages in one scheduler turn");
    }

    flooded.kill();
    system.shutdown().await.expect("clean shutdown");
}

#[tokio::test]
async fn burst_of_termination_signals_is_handled_over_several_slices() {
    /// Watches every actor that it is sent, and counts the signals.
    struct Watcher(Arc<AtomicU64>);
    impl Actor for Watcher {
        type Msg = ActorRef<Msg>;
        async fn handle(&mut self, target: ActorRef<Msg>, ctx: &mut Context<Self>) -> ActorResult {
            ctx.watch(&target);
            Ok(())
        }
        async fn signal(&mut self, _: Signal, _: &mut Context<Self>) -> ActorResult {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }
    }

    let system = System::new("fairness");
    let signals = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&signals);
    let factory = move || Watcher(Arc::clone(&count));
    let watcher = system.spawn("watcher", factory);
    let watcher = watcher
        .mailbox(|m| m.capacity(3_000))
        .await
        .expect("actor starts");

    let mut targets = Vec::new();
    for number in 0..3_000 {
        let (stopped, _) = spawn_busy(&system, &format!("gone-{number}"), Duration::ZERO).await;
        stopped.stop();
        stopped.terminated().await;
        targets.push(stopped);
    }

    for stopped in targets {
        watcher.try_tell(stopped).expect("tell succeeds");
    }

    let mut max_per_turn = 0;
    let mut previous = signals.load(Ordering::Relaxed);

    // The scheduler takes one turn between two polls.
    wait_until(|| {
        let current = signals.load(Ordering::Relaxed);
        max_per_turn = max_per_turn.max(current - previous);
        previous = current;
        current >= 3_000
    })
    .await;

    assert!(
        max_per_turn <= 512,
        "{max_per_turn} signals in one scheduler turn"
    );

    system.shutdown().await.expect("clean shutdown");
}

type Configure = fn(MailboxConfig<Msg>) -> MailboxConfig<Msg>;

/// Mailbox configurations under which a send never waits.
const NON_BLOCKING_MAILBOXES: [(&str, Configure); 4] = [
    ("oldest", |m| m.capacity(4).overflow(Overflow::DropOldest)),
    ("newest", |m| m.capacity(4).overflow(Overflow::DropNewest)),
    ("coalesce", |m| m.coalesce(|_| Some(1_u64))),
    ("unbounded", |m| m.unbounded()),
];

/// A cap far above the sends allowed in one scheduler turn. Only a sender that never yields reaches
/// it.
const MAX_SENDS: u64 = 20_000;

#[tokio::test]
async fn sender_that_never_blocks_does_not_starve_other_tasks() {
    let system = System::new("fairness");
    for (name, configure) in NON_BLOCKING_MAILBOXES {
        let factory = || Busy {
            count: Arc::default(),
            work_per_message: Duration::ZERO,
        };

        let actor = system.spawn(name, factory).mailbox(configure).await;
        let actor = actor.expect("actor starts");
        let sent = Arc::new(AtomicU64::new(0));
        for method in ["tell", "adapter", "sink"] {
            sent.store(0, Ordering::Relaxed);
            let adapter = actor.ask(Msg::Adapt).await.expect("actor replies");

            let actor = actor.clone();
            let count = Arc::clone(&sent);
            let should_send = move || count.fetch_add(1, Ordering::Relaxed) < MAX_SENDS;
            let sender = tokio::spawn(async move {
                match method {
                    "tell" => while should_send() && actor.tell(Msg::Noop).await.is_ok() {},
                    "adapter" => while should_send() && adapter.tell(()).await.is_ok() {},
                    _ => {
                        let messages = stream::repeat_with(|| Ok(Msg::Noop));
                        let messages = messages.take_while(|_| std::future::ready(should_send()));
                        drop(messages.forward(actor.sink()).await);
                    }
                }
            });

            tokio::task::yield_now().await;
            let sent_in_turn = sent.load(Ordering::Relaxed);
            assert!(
                (1..=1_024 + 256).contains(&sent_in_turn),
                "{name}, {method}: {sent_in_turn}"
            );

            sender.abort();
        }
    }

    system.shutdown().await.expect("clean shutdown");
}

#[tokio::test]
async fn sender_retrying_refused_sends_does_not_starve_other_tasks() {
    let system = System::new("fairness");
    let (stopped, _) = spawn_busy(&system, "gone", Duration::ZERO).await;
    stopped.stop();
    stopped.terminated().await;

    for method in ["tell", "ask"] {
        let stopped = stopped.clone();
        let sent = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&sent);
        let should_send = move || count.fetch_add(1, Ordering::Relaxed) < MAX_SENDS;
        let sender = tokio::spawn(async move {
            match method {
                "tell" => while should_send() && stopped.tell(Msg::Noop).await.is_err() {},
                _ => while should_send() && stopped.ask(Msg::Count).await.is_err() {},
            }
        });

        tokio::task::yield_now().await;
        let sent_in_turn = sent.load(Ordering::Relaxed);
        assert!(
            (1..=1_024).contains(&sent_in_turn),
            "{method}: {sent_in_turn}"
        );

        sender.abort();
    }

    system.shutdown().await.expect("clean shutdown");
}
