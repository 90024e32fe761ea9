//! `stop()`, `kill()` and `ctx.stop()`: which messages are still handled, and the stop reason.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use greenroom::prelude::*;
use greenroom_support::wait::wait_until;
use tokio::time::Instant;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn stop_drains_queued_messages_and_refuses_new_ones() {
    let system = System::new("ends");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a")).await;
    harness.tell("a", Command::Work(ms(10)));
    harness.tell("a", Command::Log(1));
    a.stop();
    assert!(matches!(
        a.try_tell(Command::Log(2)),
        Err(TrySendError::Stopped(Command::Log(2)))
    ));
    assert!(a.is_stopped());
    assert!(matches!(a.terminated().await, StopReason::Stopped));
    assert_eq!(
        harness.take_matching(&["worked", "1", "2"]),
        ["a worked", "a 1"]
    );
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn self_stop_drops_the_queue_and_drain_handles_it() {
    let [stop, drain]: [fn(&mut Context<TestActor>); 2] = [Context::stop, Context::drain];
    for (end, handled, dropped) in [(stop, 0, 2), (drain, 2, 0)] {
        let system = System::new("ends");
        let harness = Harness::default();
        let a = harness.spawn(&system, &spec("a")).await;
        let end = exec_sync(move |ctx| {
            end(ctx);
            assert!(ctx.myself().is_stopped());
            Ok(())
        });
        for command in [end, Command::Log(1), Command::Log(1)] {
            harness.tell("a", command);
        }

        assert!(matches!(a.terminated().await, StopReason::Finished));
        assert_eq!(harness.count("a 1"), handled);
        assert_eq!(harness.count("a ends, finished"), 1);
        assert_eq!(system.dead_letter_counts().stopped, dropped);
    }
}

#[tokio::test(start_paused = true)]
async fn no_queued_message_is_handled_after_kill() {
    let system = System::new("ends");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a")).await;
    sleep(ms(1)).await;

    // The actor is idle, so the message wakes it before the kill does.
    harness.tell("a", Command::Log(1));
    a.kill();
    assert!(matches!(a.terminated().await, StopReason::Killed));
    assert_eq!(harness.count("a 1"), 0);
    assert_eq!(system.dead_letter_counts().stopped, 1);
}

#[tokio::test(start_paused = true)]
async fn kill_drops_the_handler_at_its_await() {
    let system = System::new("ends");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a")).await;
    harness.tell("a", Command::Work(secs(60)));
    harness.tell("a", Command::Log(1));
    sleep(ms(1)).await;

    let start = Instant::now();
    a.kill();
    assert!(matches!(a.terminated().await, StopReason::Killed));
    assert!(start.elapsed() < ms(1));
    assert_eq!(
        harness.take_matching(&["works", "worked", "1"]),
        ["a works"]
    );

    let counts = system.dead_letter_counts();
    assert_eq!((counts.killed, counts.stopped, counts.total()), (1, 1, 2));
}

#[tokio::test(start_paused = true)]
async fn kill_dead_letters_both_dequeued_and_queued_messages() {
    let system = System::new("ends");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a")).await;
    harness.tell("a", Command::Work(secs(60)));
    (0..300).for_each(|number| harness.tell("a", Command::Log(number)));
    sleep(ms(1)).await;
    a.kill();
    a.terminated().await;
    assert_eq!(system.dead_letter_counts().stopped, 300);
}

#[tokio::test(start_paused = true)]
async fn stop_escalates_to_kill_after_grace_period() {
    let system = System::new("ends");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a").stop_grace(secs(2))).await;
    harness.tell("a", Command::Work(secs(60)));
    harness.tell("a", Command::Log(1));
    sleep(ms(1)).await;

    let start = Instant::now();
    a.stop();
    a.stop();
    assert!(matches!(a.terminated().await, StopReason::Killed));

    let elapsed = start.elapsed();
    assert!(elapsed >= secs(2) && elapsed < ms(2_010), "{elapsed:?}");
    assert_eq!(harness.count("a 1"), 0);
}

#[tokio::test(start_paused = true)]
async fn unlimited_stop_grace_waits_for_the_handler() {
    let system = System::new("ends");
    let harness = Harness::default();
    let a = harness
        .spawn(&system, &spec("a").stop_grace(std::time::Duration::MAX))
        .await;
    harness.tell("a", Command::Work(secs(3_600)));
    sleep(ms(1)).await;
    a.stop();
    assert!(matches!(a.terminated().await, StopReason::Stopped));
    assert_eq!(harness.count("a worked"), 1);
}

#[tokio::test(start_paused = true)]
async fn terminated_actor_is_never_reported_as_abandoned() {
    for terminate in [
        |a: &ActorRef<Command>| a.stop(),
        |a: &ActorRef<Command>| a.kill(),
    ] {
        let system = System::new("ends");
        let harness = Harness::default();
        let a = harness.spawn(&system, &spec("a")).await;
        harness.tell("a", Command::Finish);
        assert!(matches!(a.terminated().await, StopReason::Finished));

        terminate(&a);
        sleep(secs(60)).await;
        assert!(
            matches!(a.terminated().await, StopReason::Finished),
            "the stop reason should not change"
        );

        system.shutdown().await.expect("no actor is abandoned");
    }
}

#[tokio::test(start_paused = true)]
async fn kill_while_children_stop_kills_them_without_abandoning() {
    let system = System::new("ends");
    let harness = Harness::default();
    let slow = spec("child").stop_grace(secs(60)).stop_delay(secs(30));
    let parent = harness.spawn(&system, &spec("boss").child(slow)).await;
    parent.stop();
    sleep(secs(1)).await;
    parent.kill();

    let start = Instant::now();
    parent.terminated().await;
    assert!(start.elapsed() < secs(1), "{:?}", start.elapsed());
    assert_eq!(
        harness.count("child ended"),
        0,
        "the child should be killed too"
    );

    system.shutdown().await.expect("no actor is abandoned");
}

#[tokio::test(start_paused = true)]
async fn children_of_killed_actor_are_killed_concurrently() {
    let system = System::new("ends");
    let harness = Harness::default();
    let names = ["a", "b", "c"];
    let parent = names.map(|name| spec(name).stop_grace(secs(60)));
    let parent = parent
        .into_iter()
        .fold(spec("boss"), |parent, child| parent.child(child));
    let parent = harness.spawn(&system, &parent).await;

    for name in names {
        harness.tell(name, Command::Work(secs(3_600)));
    }

    sleep(ms(1)).await;
    let start = Instant::now();
    parent.kill();
    assert!(matches!(parent.terminated().await, StopReason::Killed));
    assert!(start.elapsed() < secs(1), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn all_termination_waiters_are_notified() {
    let system = System::new("ends");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a")).await;
    let waiters: Vec<_> = (0..100)
        .map(|_| {
            let a = a.clone();
            tokio::spawn(async move { a.terminated().await })
        })
        .collect();

    let cancelled = tokio::spawn({
        let a = a.clone();
        async move { a.terminated().await }
    });
    sleep(ms(1)).await;
    cancelled.abort();
    a.kill();

    for waiter in waiters {
        assert!(matches!(
            waiter.await.expect("no panic"),
            StopReason::Killed
        ));
    }
}

/// Counts the messages that it handles.
struct Counter(Arc<AtomicU32>);

impl Actor for Counter {
    type Msg = ();

    async fn handle(&mut self, (): (), _ctx: &mut Context<Self>) -> ActorResult {
        self.0.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

/// An actor that is polling for its next message sees the same closed mailbox after a kill as after
/// a stop. The test runs many rounds so that some kills land in that window.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn kill_racing_with_mailbox_poll_reports_killed() {
    const MESSAGES: u32 = 3;

    let system = System::new("ends");
    for round in 0..20_000_u32 {
        let handled = Arc::new(AtomicU32::new(0));
        let count = Arc::clone(&handled);
        let actor = system.spawn(round.to_string(), move || Counter(Arc::clone(&count)));
        let actor = actor.await.expect("actor starts");
        for _ in 0..MESSAGES {
            actor.try_tell(()).expect("tell succeeds");
        }

        wait_until(|| handled.load(Ordering::SeqCst) >= MESSAGES).await;
        actor.kill();
        let reason = actor.terminated().await;
        assert!(matches!(reason, StopReason::Killed), "{round}: {reason}");
    }
}
