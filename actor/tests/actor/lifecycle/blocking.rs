//! Blocking actors, which run on dedicated threads: their lifecycle and what their hooks may call.
//!
//! These tests use the real clock, because a paused clock does not wait for other threads. They
//! always wait for an event, and `TEST_TIMEOUT` only bounds a failing test.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::Strategy;
use greenroom_resilience::backoff::Backoff;
use greenroom_support::wait::block_until;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::Instant;

use crate::support::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a runtime whose workers keep running while the test thread blocks.
fn multi_thread_runtime() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    let builder = builder.worker_threads(2).enable_all();
    builder.build().expect("runtime builds")
}

async fn spawn_blocking(
    system: &System,
    harness: &Harness,
    spec: &TestActorSpec,
) -> ActorRef<Command> {
    let spawn = system.spawn_blocking_actor(spec.name, harness.factory(spec));
    spawn.await.expect("actor starts")
}

/// Returns a command whose handler blocks its thread, a receiver that is signaled when the handler
/// starts, and a sender that unblocks the handler when dropped.
fn blocking_command() -> (Command, Receiver<()>, Sender<()>) {
    let (entered_tx, entered) = channel();
    let (release, release_rx) = channel::<()>();
    let command = exec(move |_| {
        entered_tx.send(()).expect("the test holds the receiver");
        assert!(
            release_rx.recv().is_err(),
            "the sender should only be dropped"
        );

        Box::pin(async { Ok(()) })
    });

    (command, entered, release)
}

/// Blocks the test thread until `line` appears in the log.
#[track_caller]
fn wait_for_line(harness: &Harness, line: &str) {
    block_until(&format!("`{line}` is logged"), || harness.count(line) > 0);
}

/// Reports the thread on which each hook runs.
struct ThreadReporter(Sender<(&'static str, thread::Thread)>);

impl ThreadReporter {
    fn report(&self, hook: &'static str) {
        self.0
            .send((hook, thread::current()))
            .expect("receiver is open");
    }
}

impl Actor for ThreadReporter {
    type Msg = ();

    async fn started(&mut self, _: &mut Context<Self>) -> ActorResult {
        self.report("started");
        Ok(())
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        tokio::task::yield_now().await;
        self.report("handle");
        Err(Failure::message("injected failure"))
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        self.report("stopped");
        Ok(())
    }
}

#[test]
fn all_hooks_run_on_one_thread_named_after_the_actor() {
    let runtime = multi_thread_runtime();
    let system = System::new("blocking");
    let (sender, receiver) = channel();
    let spawn = async {
        system
            .spawn_blocking_actor("worker", move || ThreadReporter(sender.clone()))
            .await
    };

    let actor = runtime.block_on(spawn).expect("actor starts");
    actor.tell(()).blocking().expect("tell succeeds");
    let mut lines: Vec<_> = (0..4)
        .map(|_| receiver.recv_timeout(TEST_TIMEOUT).expect("hook runs"))
        .collect();
    actor.stop();
    lines.extend(receiver.iter());

    let hooks: Vec<_> = lines.iter().map(|(hook, _)| *hook).collect();
    assert_eq!(
        hooks,
        ["started", "handle", "stopped", "started", "stopped"]
    );
    assert!(
        lines
            .iter()
            .all(|(_, thread)| thread.name() == Some("worker"))
    );
    assert!(
        lines
            .iter()
            .all(|(_, thread)| thread.id() == lines[0].1.id())
    );
}

#[tokio::test]
async fn blocking_handler_does_not_stall_single_threaded_runtime() {
    let system = System::new("blocking");
    let harness = Harness::default();
    let blocker = spawn_blocking(&system, &harness, &spec("blocker")).await;
    let other = harness.spawn(&system, &spec("other")).await;
    let (command, _entered, release) = blocking_command();
    blocker.tell(command).await.expect("tell succeeds");
    blocker.tell(Command::Log(1)).await.expect("tell succeeds");
    assert_eq!(other.ask(Command::GetInstance).await.ok(), Some(1));
    assert_eq!(harness.count("blocker 1"), 0);

    drop(release);
    assert_eq!(blocker.ask(Command::GetInstance).await.ok(), Some(1));
    assert_eq!(harness.count("blocker 1"), 1);

    system.shutdown().await.expect("clean shutdown");
}

#[test]
fn failure_restarts_blocking_actor_and_keeps_queued_messages() {
    for fail in [|| Command::Fail, || Command::Panic] {
        let runtime = multi_thread_runtime();
        let harness = Harness::default();
        let system = System::builder("blocking")
            .supervision(one_for_one())
            .build();
        let a = runtime.block_on(spawn_blocking(&system, &harness, &spec("a")));
        let (command, entered, release) = blocking_command();
        a.tell(command).blocking().expect("tell succeeds");
        entered.recv_timeout(TEST_TIMEOUT).expect("handler starts");

        a.tell(fail()).blocking().expect("tell succeeds");
        a.tell(Command::Log(1)).blocking().expect("tell succeeds");
        drop(release);
        assert_eq!(a.ask(Command::GetInstance).blocking().ok(), Some(2));
        assert_eq!(harness.count("a 1"), 1);
        assert_eq!(system.dead_letter_counts().failed, 1);

        let failing = |reply: Reply<u8>| exec(move |_| panic!("with {reply:?}"));
        let response = a.ask(failing).blocking();
        assert!(matches!(response, Err(AskError::Failed(_))), "{response:?}");

        runtime.block_on(system.shutdown()).expect("clean shutdown");
    }
}

#[test]
fn failed_first_start_ends_the_thread() {
    let runtime = multi_thread_runtime();
    let system = System::new("blocking");
    let harness = Harness::default();
    let a = spec("a").start_behaviors(&[StartBehavior::Fails, StartBehavior::FactoryPanics]);
    for _ in 0..2 {
        let spawn = async { system.spawn_blocking_actor("a", harness.factory(&a)).await };
        let error = runtime.block_on(spawn).expect_err("the start fails");
        assert!(matches!(error, SpawnError::Failed(_)), "{error}");
    }

    runtime.block_on(spawn_blocking(&system, &harness, &a));
}

#[test]
fn stop_drains_queued_messages() {
    let runtime = multi_thread_runtime();
    let system = System::new("blocking");
    let harness = Harness::default();
    let a = runtime.block_on(spawn_blocking(&system, &harness, &spec("a")));
    let (command, entered, release) = blocking_command();
    a.tell(command).blocking().expect("tell succeeds");
    a.tell(Command::Log(1)).blocking().expect("tell succeeds");
    entered.recv_timeout(TEST_TIMEOUT).expect("handler starts");
    a.stop();
    assert!(matches!(
        a.try_tell(Command::Log(2)),
        Err(TrySendError::Stopped(_))
    ));

    drop(release);
    let reason = runtime.block_on(a.terminated());
    assert!(matches!(reason, StopReason::Stopped), "{reason}");

    let lines = harness.take_matching(&["1", "2", "ended", "dropped"]);
    assert_eq!(lines, ["a 1", "a ended", "a dropped"]);
}

#[test]
fn kill_drops_awaiting_handler() {
    let runtime = multi_thread_runtime();
    let system = System::new("blocking");
    let harness = Harness::default();
    let a = runtime.block_on(spawn_blocking(&system, &harness, &spec("a")));
    a.tell(Command::Work(secs(600)))
        .blocking()
        .expect("tell succeeds");
    wait_for_line(&harness, "a works");
    a.kill();

    let reason = runtime.block_on(a.terminated());
    assert!(matches!(reason, StopReason::Killed), "{reason}");

    wait_for_line(&harness, "a dropped");
    assert_eq!(harness.count("a worked"), 0);
}

#[test]
fn actor_blocked_past_grace_is_abandoned_and_exits_later() {
    for kill in [false, true] {
        let runtime = multi_thread_runtime();
        let system = System::builder("hasty").kill_grace(ms(20)).build();
        let harness = Harness::default();
        let a = runtime.block_on(async {
            let spawn = system.spawn_blocking_actor("a", harness.factory(&spec("a")));
            spawn.stop_grace(ms(20)).await.expect("actor starts")
        });

        let (command, entered, release) = blocking_command();
        a.tell(command).blocking().expect("tell succeeds");
        a.tell(Command::Log(1)).blocking().expect("tell succeeds");
        entered.recv_timeout(TEST_TIMEOUT).expect("handler starts");

        if kill {
            a.kill();
        } else {
            a.stop();
        }

        let reason = runtime.block_on(a.terminated());
        assert!(matches!(reason, StopReason::Abandoned), "{reason}");

        let error = runtime
            .block_on(system.shutdown())
            .expect_err("`a` is stuck");
        assert!(error.to_string().contains("/user/a"), "{error}");

        drop(release);
        wait_for_line(&harness, "a dropped");
        assert_eq!(
            harness.count("a 1"),
            0,
            "no later message should be handled"
        );
    }
}

#[test]
fn idle_blocking_actor_terminates_with_its_runtime() {
    let runtime = multi_thread_runtime();
    let system = System::new("blocking");
    let harness = Harness::default();
    let a = runtime.block_on(spawn_blocking(&system, &harness, &spec("a")));
    drop(runtime);
    wait_for_line(&harness, "a dropped");
    assert!(a.is_stopped());
    assert!(matches!(
        a.ask(Command::GetInstance).blocking(),
        Err(AskError::Stopped)
    ));

    let reason = multi_thread_runtime().block_on(a.terminated());
    assert!(matches!(reason, StopReason::Killed), "{reason}");
}

#[test]
fn blocking_actor_in_backoff_terminates_with_its_runtime() {
    let backoff = Backoff::exponential(secs(600)..=secs(600));
    let strategy = Strategy::one_for_one().backoff(backoff);
    let runtime = multi_thread_runtime();
    let harness = Harness::default();
    let system = System::builder("blocking").supervision(strategy).build();
    let a = runtime.block_on(spawn_blocking(&system, &harness, &spec("a")));
    a.tell(Command::Fail).blocking().expect("tell succeeds");
    wait_for_line(&harness, "a dropped");
    drop(runtime);

    let reason = multi_thread_runtime().block_on(a.terminated());
    assert!(matches!(reason, StopReason::Killed), "{reason}");
    assert_eq!(harness.count("a starts"), 1);
}

#[test]
fn blocked_actor_exits_after_handler_when_runtime_is_dropped() {
    let runtime = multi_thread_runtime();
    let system = System::new("blocking");
    let harness = Harness::default();
    let a = runtime.block_on(spawn_blocking(&system, &harness, &spec("a")));
    let (command, entered, release) = blocking_command();
    a.tell(command).blocking().expect("tell succeeds");
    a.tell(Command::Log(1)).blocking().expect("tell succeeds");
    entered.recv_timeout(TEST_TIMEOUT).expect("handler starts");
    drop(runtime);

    drop(release);
    wait_for_line(&harness, "a dropped");
    assert_eq!(
        harness.count("a 1"),
        0,
        "no later message should be handled"
    );
    assert_eq!(system.dead_letter_counts().stopped, 1);
}

/// Returns an ask constructor that runs `check` in the handler and replies with its result.
fn check_in_handler<F>(check: F) -> impl FnOnce(Reply<bool>) -> Command
where
    F: FnOnce(&mut Context<TestActor>) -> bool + Send + 'static,
{
    move |reply| {
        exec(move |ctx| {
            reply.send(check(ctx));
            Box::pin(async { Ok(()) })
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_tell_and_ask_work_in_blocking_actor_hooks() {
    let system = System::new("blocking");
    let harness = Harness::default();
    let a = spawn_blocking(&system, &harness, &spec("a")).await;
    let other = harness.spawn(&system, &spec("other")).await;
    let response = a.ask(check_in_handler(move |_| {
        other.tell(Command::Log(1)).blocking().is_ok()
            && matches!(other.ask(Command::GetInstance).blocking(), Ok(1))
            && Handle::current().block_on(async { other.ask(Command::GetInstance).await.is_ok() })
            && Handle::current()
                .block_on(tokio::spawn(async { true }))
                .is_ok()
    }));
    assert_eq!(response.await.ok(), Some(true));
    assert_eq!(harness.count("other 1"), 1);

    // A blocking tell to the actor's own full mailbox fails instead of waiting.
    let spawn = system.spawn_blocking_actor("b", harness.factory(&spec("b")));
    let b = spawn
        .mailbox(|m| m.capacity(1))
        .await
        .expect("actor starts");

    let response = b.ask(check_in_handler(|ctx| {
        let myself = ctx.myself();
        let sent: Vec<_> = (0..1_000)
            .map(|n| myself.tell(Command::Log(n)).blocking())
            .collect();
        matches!(sent.last(), Some(Err(SendError::SelfFull(_))))
    }));
    assert_eq!(response.await.ok(), Some(true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_actor_can_await_spawn_and_set_timers() {
    let system = System::new("blocking");
    let harness = Harness::default();
    let a = spawn_blocking(&system, &harness, &spec("a").child(spec("child"))).await;
    let child = harness.actor("child");
    let response = a.ask(move |reply: Reply<u32>| {
        exec(move |ctx| {
            Box::pin(async move {
                ctx.set_timer("t", ms(1), Command::Log(1))?;
                ctx.pipe_to_self(async { 2 }, |result| Command::Log(result.unwrap_or(0)))?;
                tokio::time::sleep(ms(1)).await;
                reply.send(child.ask(Command::GetInstance).await?);
                Ok(())
            })
        })
    });
    assert_eq!(response.await.ok(), Some(1));

    let harness = tokio::task::spawn_blocking(move || {
        wait_for_line(&harness, "a 1");
        wait_for_line(&harness, "a 2");
        harness
    });
    let harness = harness.await.expect("no panic");
    system.shutdown().await.expect("clean shutdown");
    assert_eq!(
        harness.take_matching(&["ended"]),
        ["child ended", "a ended"]
    );
}

/// Spawns a blocking child, and fails on every message.
struct Parent(Harness);

impl Actor for Parent {
    type Msg = Command;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let child = self.0.factory(&spec("child"));
        ctx.spawn_blocking_actor("child", child).await?;
        Ok(())
    }

    async fn handle(&mut self, _: Command, _: &mut Context<Self>) -> ActorResult {
        Err(Failure::message("injected failure"))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_child_stops_with_parent_instance() {
    let harness = Harness::default();
    let system = System::builder("blocking")
        .supervision(one_for_one())
        .build();
    let harness_clone = harness.clone();
    let spawn = system.spawn("boss", move || Parent(harness_clone.clone()));
    let parent = spawn.await.expect("actor starts");
    parent.tell(Command::Fail).await.expect("tell succeeds");
    parent.stop();

    parent.terminated().await;
    let lines = harness.take_matching(&["starts", "dropped"]);
    let instance_lines = ["child starts", "child dropped"];
    assert!(lines.len() >= instance_lines.len());
    assert_eq!(lines, instance_lines.repeat(lines.len() / 2));
}

/// Unlike the other tests here, this one pauses the clock, which advances while the actor's thread
/// is blocked.
#[tokio::test(start_paused = true)]
async fn default_stop_and_kill_grace_are_5s_each() {
    for (kill, expected) in [(true, secs(5)), (false, secs(10))] {
        let system = System::new("patient");
        let harness = Harness::default();
        let a = spawn_blocking(&system, &harness, &spec("a")).await;
        let (command, entered, release) = blocking_command();
        a.try_tell(command).expect("tell succeeds");
        assert_eq!(entered.recv_timeout(TEST_TIMEOUT), Ok(()));

        let start = Instant::now();
        match kill {
            true => a.kill(),
            false => a.stop(),
        }

        let reason = a.terminated().await;
        assert!(matches!(reason, StopReason::Abandoned), "{reason}");
        assert_eq!(start.elapsed().as_secs(), expected.as_secs());

        drop(release);
    }
}

/// An actor whose destructor blocks until the sender is dropped, like a file on a stalled disk.
struct BlockingDrop(Receiver<()>);

#[actor]
impl BlockingDrop {
    #[message]
    fn ping(&mut self) {}
}

impl Drop for BlockingDrop {
    fn drop(&mut self) {
        _ = self.0.recv_timeout(TEST_TIMEOUT);
    }
}

#[test]
fn actor_blocked_in_its_destructor_is_abandoned() {
    for kill in [false, true] {
        let runtime = multi_thread_runtime();
        let system = System::builder("hasty").kill_grace(ms(20)).build();
        let (_release, blocked) = channel();
        let mut instance = Some(BlockingDrop(blocked));
        let reason = runtime.block_on(async {
            let a = system.spawn_blocking_actor("a", move || instance.take().unwrap());
            let a = a.stop_grace(ms(20)).await.unwrap();
            match kill {
                true => a.kill(),
                false => a.stop(),
            }

            a.terminated().await
        });
        assert!(matches!(reason, StopReason::Abandoned), "{reason}");
    }
}
