//! Messages that a stuck actor has dequeued or stashed. They are counted as dead letters when the
//! actor is abandoned, and dropped without being counted again when its task resumes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use greenroom::DeadLetterReason;
use greenroom::prelude::*;
use greenroom_support::wait::wait_until;

use crate::lifecycle::abandoned::{
    Fixture, block_actor, blocker, blocking_command, setup, spin_while,
};
use crate::support::*;

/// Returns a command that owns `held`, so that a test can observe when the command is dropped.
fn command_holding(held: impl Send + 'static) -> Command {
    exec(move |_| {
        drop(held);
        Box::pin(async { Ok(()) })
    })
}

/// Calls the closure when dropped.
struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

fn log_commands(count: u32) -> impl Iterator<Item = Command> {
    (0..count).map(Command::Log)
}

/// Makes `actor` dequeue `first` and `others` as one batch, and waits until it blocks.
async fn block_with_batch(
    actor: &ActorRef<Command>,
    (first, entered): (Command, Arc<AtomicBool>),
    others: impl IntoIterator<Item = Command>,
) {
    let busy = Arc::new(AtomicBool::new(true));
    block_actor(actor, &busy).await;

    for message in std::iter::once(first).chain(others) {
        actor.try_tell(message).expect("tell succeeds");
    }

    busy.store(false, Ordering::SeqCst);
    wait_until(|| entered.load(Ordering::SeqCst)).await;
}

impl Fixture {
    /// Returns a command that blocks its actor, and a flag that is set once it does.
    fn blocking_command(&self) -> (Command, Arc<AtomicBool>) {
        blocking_command(&self.flag, |_| {}, |_| {})
    }

    /// Kills a stuck actor and waits until it is abandoned.
    async fn abandon(&self, actor: &ActorRef<Command>) {
        actor.kill();
        let reason = actor.terminated().await;
        assert!(matches!(reason, StopReason::Abandoned), "{reason}");
    }

    /// Unblocks the actor and waits until its instance is dropped.
    async fn unblock(&self, name: &str) {
        self.flag.store(false, Ordering::SeqCst);
        wait_until(|| self.harness.count(&format!("{name} dropped")) == 1).await;
    }

    fn stopped_count(&self) -> u64 {
        let counts = self.system.dead_letter_counts();
        assert_eq!(counts.stopped, counts.total(), "{counts:?}");
        counts.stopped
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dequeued_messages_are_counted_on_abandon_and_dropped_later() {
    let fixture = setup();
    let a = fixture.harness.spawn(&fixture.system, &spec("a")).await;
    let mut dead_letters = fixture.system.dead_letters(512);
    let held = Arc::new(());

    // The batch is larger than one time slice, so some of these messages still count as queued.
    let batch = log_commands(299).chain([command_holding(Arc::clone(&held))]);
    block_with_batch(&a, fixture.blocking_command(), batch).await;
    a.try_tell(Command::Log(0)).expect("tell succeeds");

    fixture.abandon(&a).await;
    assert_eq!(fixture.stopped_count(), 301);

    let queued = dead_letters
        .try_recv()
        .expect("the queued message is reported first");
    assert!(queued.take_message::<Command>().is_some());

    let dead_letter = dead_letters
        .try_recv()
        .expect("dequeued messages are counted");
    assert_eq!(dead_letter.variant, std::any::type_name::<Command>());
    assert!(matches!(dead_letter.reason, DeadLetterReason::Stopped));
    assert!(
        dead_letter.take_message::<Command>().is_none(),
        "a message held by the stuck task should not be recoverable"
    );
    assert_eq!(Arc::strong_count(&held), 2);

    fixture.unblock("a").await;
    assert_eq!(Arc::strong_count(&held), 1);
    assert_eq!(fixture.stopped_count(), 301, "none should be counted twice");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dequeued_asks_fail_when_the_thread_unblocks() {
    let fixture = setup();
    let a = fixture.harness.spawn(&fixture.system, &spec("a")).await;
    let busy = Arc::new(AtomicBool::new(true));
    block_actor(&a, &busy).await;

    let (blocking, entered) = fixture.blocking_command();
    a.try_tell(blocking).expect("tell succeeds");
    a.try_tell(command_holding(OnDrop(|| panic!("dropped"))))
        .expect("tell succeeds");

    let mut ask = a.ask(Command::GetInstance).timeout(secs(60));
    assert!(is_pending(&mut ask).await, "the ask should be queued");

    busy.store(false, Ordering::SeqCst);
    wait_until(|| entered.load(Ordering::SeqCst)).await;

    fixture.abandon(&a).await;
    assert_eq!(fixture.stopped_count(), 2);
    assert!(
        is_pending(&mut ask).await,
        "the stuck task still holds the ask"
    );

    fixture.flag.store(false, Ordering::SeqCst);
    let response = ask.await;
    assert!(matches!(response, Err(AskError::Stopped)), "{response:?}");

    fixture.unblock("a").await;
    assert_eq!(fixture.stopped_count(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stashed_and_unstashed_messages_are_counted_on_abandon() {
    for unstashed in [0, 3, 5] {
        let fixture = setup();
        let a = fixture.harness.spawn(&fixture.system, &spec("a")).await;

        let stash = move |ctx: &mut Context<TestActor>| {
            for (index, log_command) in log_commands(5).enumerate() {
                if index == unstashed {
                    ctx.unstash_all();
                }
                ctx.stash(log_command).expect("stash succeeds");
            }

            if unstashed == 5 {
                ctx.unstash_all();
            }
        };

        let (blocking, entered) = blocking_command(&fixture.flag, stash, |_| {});
        a.tell(blocking).await.expect("tell succeeds");
        wait_until(|| entered.load(Ordering::SeqCst)).await;
        fixture.abandon(&a).await;
        assert_eq!(fixture.stopped_count(), 5);

        fixture.unblock("a").await;
        assert_eq!(fixture.stopped_count(), 5, "none should be counted twice");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_unstashed_by_restart_are_counted_on_abandon() {
    let fixture = setup();
    let a = fixture.harness.spawn(&fixture.system, &spec("a")).await;

    let (blocking, entered) = fixture.blocking_command();
    let stash = exec(|ctx| {
        for command in std::iter::once(blocking).chain(log_commands(2)) {
            ctx.stash(command).expect("stash succeeds");
        }
        Box::pin(async { Err(Failure::message("injected failure")) })
    });
    a.tell(stash).await.expect("tell succeeds");
    wait_until(|| entered.load(Ordering::SeqCst)).await;

    fixture.abandon(&a).await;
    let counts = fixture.system.dead_letter_counts();
    assert_eq!((counts.stopped, counts.failed, counts.total()), (2, 1, 3));

    fixture.flag.store(false, Ordering::SeqCst);
    wait_until(|| fixture.harness.count("a dropped") == 2).await;
    assert_eq!(fixture.system.dead_letter_counts(), counts);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_stashed_after_abandon_are_counted_on_exit() {
    let fixture = setup();
    let a = fixture.harness.spawn(&fixture.system, &spec("a")).await;
    let stash = |ctx: &mut Context<TestActor>| {
        log_commands(2).for_each(|log_command| ctx.stash(log_command).expect("stash succeeds"))
    };
    let (blocking, entered) = blocking_command(&fixture.flag, stash, stash);
    a.tell(blocking).await.expect("tell succeeds");
    wait_until(|| entered.load(Ordering::SeqCst)).await;
    fixture.abandon(&a).await;
    assert_eq!(fixture.stopped_count(), 2);

    fixture.unblock("a").await;
    assert_eq!(fixture.stopped_count(), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remaining_messages_are_counted_when_a_drop_blocks() {
    let fixture = setup();
    let a = fixture.harness.spawn(&fixture.system, &spec("a")).await;
    let busy = Arc::new(AtomicBool::new(true));
    block_actor(&a, &busy).await;
    a.try_tell(Command::Work(secs(3_600)))
        .expect("tell succeeds");

    let flag = Arc::clone(&fixture.flag);
    let harness = fixture.harness.clone();
    let blocks_on_drop = OnDrop(move || {
        harness.log("the drop blocks");
        spin_while(&flag);
    });
    for command in std::iter::once(command_holding(blocks_on_drop)).chain(log_commands(3)) {
        a.try_tell(command).expect("tell succeeds");
    }

    busy.store(false, Ordering::SeqCst);
    wait_until(|| fixture.harness.count("a works") == 1).await;
    fixture.abandon(&a).await;

    // On a slow machine, the actor is abandoned before it has reacted to the kill.
    wait_until(|| fixture.harness.count("the drop blocks") == 1).await;
    let counts = fixture.system.dead_letter_counts();
    assert_eq!((counts.stopped, counts.killed, counts.total()), (4, 1, 5));

    fixture.unblock("a").await;
    assert_eq!(fixture.system.dead_letter_counts(), counts);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_timer_tick_does_not_change_dead_letter_counts() {
    for block_in_closure in [true, false] {
        let fixture = setup();
        let a = fixture.harness.spawn(&fixture.system, &spec("a")).await;
        let flag = Arc::clone(&fixture.flag);
        let entered = Arc::new(AtomicBool::new(false));
        let entered_clone = Arc::clone(&entered);
        let block = Arc::new(move || {
            entered_clone.store(true, Ordering::SeqCst);
            spin_while(&flag);
        });

        let make_tick = move || {
            if block_in_closure {
                block();
                return Command::Log(7);
            }

            let block = Arc::clone(&block);
            command_holding(OnDrop(move || block()))
        };

        // A tick follows the queued messages, so only stashed ones can be dequeued during it.
        let stash_and_set = exec_sync(move |ctx| {
            for command in log_commands(3) {
                assert!(ctx.stash(command).is_ok());
            }
            Ok(ctx.set_interval("tick", ms(1), make_tick)?)
        });
        a.tell(stash_and_set).await.expect("tell succeeds");
        wait_until(|| entered.load(Ordering::SeqCst)).await;

        fixture.abandon(&a).await;
        assert_eq!(fixture.stopped_count(), 3);

        fixture.unblock("a").await;
        assert_eq!(fixture.stopped_count(), 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_counted_once_when_unblock_races_with_abandon() {
    for before in [0, 1, 150, 299] {
        let fixture = setup();
        let a = fixture.harness.spawn(&fixture.system, &spec("a")).await;
        let dropped = Arc::new(AtomicBool::new(false));
        let dropped_clone = Arc::clone(&dropped);
        let marker = OnDrop(move || dropped_clone.store(true, Ordering::SeqCst));
        let batch = log_commands(before)
            .chain([command_holding(marker)])
            .chain(log_commands(299 - before));
        block_with_batch(&a, fixture.blocking_command(), batch).await;

        // Queued messages are dead-lettered first, so this drop runs after the actor is abandoned
        // but before the dequeued messages are counted.
        let flag = Arc::clone(&fixture.flag);
        let release = OnDrop(move || {
            flag.store(false, Ordering::SeqCst);
            let mut spins = 0..1_000_000;
            while !dropped.load(Ordering::SeqCst) && spins.next().is_some() {
                std::thread::yield_now();
            }
        });
        a.try_tell(command_holding(release)).expect("tell succeeds");

        fixture.abandon(&a).await;
        fixture.unblock("a").await;
        assert_eq!(fixture.stopped_count(), 301);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn actor_abandoned_in_group_restart_exits_when_unblocked() {
    let fixture = setup();
    let parent = spec("boss").strategy(one_for_all());
    let parent = parent.child(spec("a")).child(blocker("b"));
    fixture.harness.spawn(&fixture.system, &parent).await;

    let b = fixture.harness.actor("b");
    let held = Arc::new(());
    block_with_batch(
        &b,
        fixture.blocking_command(),
        [command_holding(Arc::clone(&held))],
    )
    .await;

    fixture.harness.tell("a", Command::Fail);
    let reason = b.terminated().await;
    assert!(matches!(reason, StopReason::Abandoned), "{reason}");
    assert_eq!(fixture.system.dead_letter_counts().stopped, 1);

    fixture.unblock("b").await;
    wait_until(|| Arc::strong_count(&held) == 1).await;
    assert_eq!(
        fixture.harness.count("b ended"),
        0,
        "`stopped` should not run"
    );
    assert_eq!(fixture.system.dead_letter_counts().stopped, 1);
}
