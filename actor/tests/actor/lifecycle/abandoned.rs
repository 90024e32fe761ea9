//! Abandonment of actors whose handlers never yield.
//!
//! These tests use the real clock, because a paused clock needs a runtime with only one thread.
//! Only the actor that blocks has a short stop grace period, so that a slow machine does not make
//! the others miss theirs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use greenroom::prelude::*;
use greenroom_support::wait::wait_until;
use tokio::runtime::Handle;

use crate::support::*;

/// Makes `actor` block its thread until `flag` is cleared, and waits until the handler has started.
pub(crate) async fn block_actor(actor: &ActorRef<Command>, flag: &Arc<AtomicBool>) {
    let (command, entered) = blocking_command(flag, |_| {}, |_| {});
    actor.tell(command).await.expect("tell succeeds");
    wait_until(|| entered.load(Ordering::SeqCst)).await;
}

/// Returns a command whose handler calls `before`, blocks its thread until `flag` is cleared, and
/// calls `after`. The returned flag is set once the handler blocks.
pub(crate) fn blocking_command(
    flag: &Arc<AtomicBool>,
    before: impl FnOnce(&mut Context<TestActor>) + Send + 'static,
    after: impl FnOnce(&mut Context<TestActor>) + Send + 'static,
) -> (Command, Arc<AtomicBool>) {
    let flag = Arc::clone(flag);
    let entered = Arc::new(AtomicBool::new(false));
    let entered_clone = Arc::clone(&entered);
    let command = exec(move |ctx| {
        before(ctx);
        entered_clone.store(true, Ordering::SeqCst);
        spin_while(&flag);
        after(ctx);
        Box::pin(async { Ok(()) })
    });

    (command, entered)
}

/// Blocks the thread until `flag` is cleared.
pub(crate) fn spin_while(flag: &AtomicBool) {
    while flag.load(Ordering::SeqCst) {
        std::thread::park_timeout(ms(1));
    }
}

/// Returns the specification of an actor that will block, and is killed soon after a stop.
pub(crate) fn blocker(name: &'static str) -> TestActorSpec {
    spec(name).stop_grace(ms(20))
}

/// Returns the number of tasks that have not ended, including those of abandoned actors.
fn task_count() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

/// A system that abandons an actor soon after a kill. `flag` is cleared on drop, so that a failed
/// test does not leave a thread blocked.
pub(crate) struct Fixture {
    pub(crate) system: System,
    pub(crate) harness: Harness,
    pub(crate) flag: Arc<AtomicBool>,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.flag.store(false, Ordering::SeqCst);
    }
}

pub(crate) fn setup() -> Fixture {
    Fixture {
        system: System::builder("stuck")
            .stop_grace(secs(60))
            .kill_grace(ms(20))
            .build(),
        harness: Harness::default(),
        flag: Arc::new(AtomicBool::new(true)),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_actor_is_abandoned_and_reported_at_shutdown() {
    for kill in [false, true] {
        let fixture = setup();
        let Fixture {
            system,
            harness,
            flag,
        } = &fixture;
        let watcher = harness.spawn(system, &spec("watcher")).await;
        let tasks_without_boss = task_count();

        let parent = blocker("boss").child(spec("child").child(spec("deep")));
        let parent = harness.spawn(system, &parent).await;
        let watched = parent.clone();
        watcher
            .tell(exec(move |ctx| {
                ctx.watch(&watched);
                Box::pin(async { Ok(()) })
            }))
            .await
            .expect("tell succeeds");

        harness.instance("watcher").await;
        block_actor(&parent, flag).await;
        parent.tell(Command::Log(1)).await.expect("tell succeeds");

        if kill {
            parent.kill();
        } else {
            parent.stop();
        }

        let reason = parent.terminated().await;
        assert!(matches!(reason, StopReason::Abandoned), "{reason}");

        let expected_line = "watcher observes boss ended: abandoned: its handler does not yield";
        wait_until(|| harness.count(expected_line) == 1).await;
        wait_until(|| harness.count("deep dropped") == 1 && harness.count("child dropped") == 1)
            .await;

        // The children are killed, and count as abandoned for a while if that takes them too long.
        wait_until(|| task_count() <= tasks_without_boss + 1).await;
        harness.spawn(system, &spec("boss")).await;

        let error = system.shutdown().await.expect_err("an actor is stuck");
        assert_eq!(
            error
                .abandoned
                .iter()
                .map(|path| path.as_str())
                .collect::<Vec<_>>(),
            ["/user/boss"]
        );
        assert!(error.to_string().contains("/user/boss"), "{error}");

        flag.store(false, Ordering::SeqCst);
        wait_until(|| harness.count("boss dropped") == 2).await;
        wait_until(|| system.dead_letter_counts().stopped == 1).await;
        assert_eq!(
            harness.count("boss 1"),
            0,
            "no later message should be handled"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_child_only_delays_parent_termination() {
    let fixture = setup();
    let Fixture {
        system,
        harness,
        flag,
    } = &fixture;
    let parent = spec("boss").child(spec("a")).child(blocker("b"));
    let parent = harness.spawn(system, &parent).await;
    block_actor(&harness.actor("b"), flag).await;

    parent.stop();
    let reason = parent.terminated().await;
    assert!(matches!(reason, StopReason::Stopped), "{reason}");

    let lines = harness.take_matching(&["ended"]);
    assert_eq!(lines, ["a ended", "boss ended"]);

    let error = system.shutdown().await.expect_err("an actor is stuck");
    assert!(error.to_string().contains("/user/boss/b"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_sibling_does_not_block_group_restart() {
    let fixture = setup();
    let Fixture {
        system,
        harness,
        flag,
    } = &fixture;
    let parent = spec("boss")
        .strategy(one_for_all())
        .child(spec("a"))
        .child(blocker("b"));

    harness.spawn(system, &parent).await;
    let b = harness.actor("b");
    block_actor(&b, flag).await;
    harness.tell("a", Command::Fail);
    assert_eq!(harness.instance("a").await, 2);

    let reason = b.terminated().await;
    assert!(matches!(reason, StopReason::Abandoned), "{reason}");

    let expected_line = "boss observes b stopped: abandoned: its handler does not yield";
    wait_until(|| harness.count(expected_line) == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn actor_that_yields_within_kill_grace_is_not_abandoned() {
    let fixture = Fixture {
        system: System::builder("stuck").kill_grace(secs(60)).build(),
        harness: Harness::default(),
        flag: Arc::new(AtomicBool::new(true)),
    };
    let Fixture {
        system,
        harness,
        flag,
    } = &fixture;
    let a = harness.spawn(system, &spec("a").stop_grace(ms(5))).await;
    let other = harness.spawn(system, &spec("other")).await;
    block_actor(&a, flag).await;
    a.stop();

    // Timers fire in order, so once this one has fired, the kill grace period has begun.
    let later = exec(|ctx| {
        let set = ctx.set_timer("later", ms(10), Command::Log(1));
        Box::pin(async { Ok(set?) })
    });
    other.tell(later).await.expect("tell succeeds");
    wait_until(|| harness.count("other 1") == 1).await;

    flag.store(false, Ordering::SeqCst);
    let reason = a.terminated().await;
    assert!(matches!(reason, StopReason::Stopped), "{reason}");
    assert_eq!(
        harness.count("a ended"),
        1,
        "its handler was not interrupted"
    );

    system.shutdown().await.expect("no actor is abandoned");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_message_to_abandoned_actor_becomes_dead_letter() {
    let fixture = setup();
    let Fixture {
        system,
        harness,
        flag,
    } = &fixture;
    let stuck = harness.spawn(system, &spec("stuck")).await;

    let other = harness.spawn(system, &spec("other")).await;
    let watched = other.clone();
    let watch = exec(move |ctx| {
        ctx.watch_with(&watched, Command::Log(1));
        Box::pin(async { Ok(()) })
    });
    stuck.tell(watch).await.expect("tell succeeds");
    harness.instance("stuck").await;
    block_actor(&stuck, flag).await;

    stuck.kill();
    stuck.terminated().await;
    let before = system.dead_letter_counts().stopped;
    other.stop();
    other.terminated().await;
    wait_until(|| system.dead_letter_counts().stopped == before + 1).await;
}

/// A value whose `Drop` blocks until `flag` is cleared.
struct SlowDrop {
    flag: Arc<AtomicBool>,
    entered: Arc<AtomicBool>,
}

impl Drop for SlowDrop {
    fn drop(&mut self) {
        self.entered.store(true, Ordering::SeqCst);
        spin_while(&self.flag);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_message_drop_delays_only_its_own_actor() {
    let fixture = setup();
    let Fixture {
        system,
        harness,
        flag,
    } = &fixture;
    let stuck = harness.spawn(system, &spec("stuck")).await;
    let other = harness.spawn(system, &spec("other")).await;
    block_actor(&stuck, flag).await;

    let slow_drop = SlowDrop {
        flag: Arc::clone(flag),
        entered: Arc::default(),
    };
    let entered = Arc::clone(&slow_drop.entered);
    let never_handled = exec(move |_| {
        drop(slow_drop);
        Box::pin(async { Ok(()) })
    });

    stuck.tell(never_handled).await.expect("tell succeeds");
    stuck.kill();
    wait_until(|| entered.load(Ordering::SeqCst)).await;

    // The system's timers still fire while the drop is blocked.
    other
        .tell(Command::Work(secs(3_600)))
        .await
        .expect("tell succeeds");

    let answer = other.ask(Command::GetInstance).timeout(ms(20));
    let answer = tokio::time::timeout(secs(10), answer).await;
    assert!(matches!(answer, Ok(Err(AskError::Expired))), "{answer:?}");

    // Termination is not signaled until the drop finishes, so that an observer can reuse the name.
    assert!(stuck.terminated().now_or_never().is_none());
    flag.store(false, Ordering::SeqCst);
    stuck.terminated().await;
    harness.spawn(system, &spec("stuck")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_actor_that_finishes_is_no_longer_reported() {
    let fixture = setup();
    let actor = fixture.harness.spawn(&fixture.system, &spec("a")).await;
    block_actor(&actor, &fixture.flag).await;
    actor.kill();

    let reason = actor.terminated().await;
    assert!(matches!(reason, StopReason::Abandoned), "{reason}");

    let tasks_while_stuck = task_count();
    fixture.flag.store(false, Ordering::SeqCst);
    wait_until(|| task_count() < tasks_while_stuck).await;
    assert_eq!(fixture.harness.count("a dropped"), 1);

    fixture
        .system
        .shutdown()
        .await
        .expect("no actor is stuck any longer");
}
