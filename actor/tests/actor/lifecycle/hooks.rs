//! When each lifecycle hook runs, and what happens if it hangs or panics.

use std::time::Duration;

use greenroom::prelude::*;
use tokio::time::Instant;

use crate::support::*;

type Terminate = fn(&ActorRef<Command>);

#[tokio::test(start_paused = true)]
async fn stopped_runs_after_stop_and_errors_not_after_panic_or_kill() {
    let cases: [(&str, Terminate, &[&str]); 5] = [
        ("stop", |a| a.stop(), &["a ends, stopped"]),
        (
            "itself",
            |a| a.try_tell(Command::Finish).expect("tell succeeds"),
            &["a ends, finished"],
        ),
        (
            "err",
            |a| a.try_tell(Command::Fail).expect("tell succeeds"),
            &["a ends, failed: injected failure"],
        ),
        (
            "panic",
            |a| a.try_tell(Command::Panic).expect("tell succeeds"),
            &[],
        ),
        ("kill", |a| a.kill(), &[]),
    ];

    for (case, terminate, expected) in cases {
        let system = System::new("hooks");
        let harness = Harness::default();
        let a = harness.spawn(&system, &spec("a")).await;
        terminate(&a);
        sleep(ms(5)).await;

        let mut lines = harness.take_log();
        assert_eq!(
            lines.pop().as_deref(),
            Some("a dropped"),
            "{case}: the instance should be dropped"
        );

        lines.retain(|line| line.starts_with("a ends"));
        assert_eq!(lines, expected, "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn stopped_hook_does_not_run_after_failed_start() {
    let system = System::new("hooks");
    let harness = Harness::default();
    harness
        .spawn(
            &system,
            &spec("a").start_behaviors(&[StartBehavior::Succeeds, StartBehavior::Fails]),
        )
        .await;

    harness.tell("a", Command::Panic);
    assert_eq!(harness.instance("a").await, 3);
    assert_eq!(
        harness.take_matching(&["ended", "dropped"]),
        ["a dropped", "a dropped"]
    );
}

#[tokio::test(start_paused = true)]
async fn hanging_stopped_hook_is_bounded_by_stop_grace() {
    for fails in [false, true] {
        let system = System::new("hooks");
        let harness = Harness::default();
        let a = spec("a").stop_delay(secs(3_600)).stop_grace(secs(2));
        let a = harness.spawn(&system, &a).await;
        let start = Instant::now();

        if fails {
            harness.tell("a", Command::Fail);
            assert_eq!(harness.instance("a").await, 2);
        } else {
            a.stop();
            a.terminated().await;
        }

        let elapsed = start.elapsed();
        assert!(elapsed >= secs(2) && elapsed < ms(2_100), "{elapsed:?}");
        assert_eq!(harness.count("a ended"), 0);

        // The hook is canceled, so the actor is not abandoned. That of the next instance hangs too.
        let error = system.shutdown().await.err().map(|error| error.to_string());
        let expected = "actors lost work: /user/a (`stopped` did not complete)";
        assert_eq!(error.as_deref(), fails.then_some(expected));
    }
}

/// Panics in the place named by `panic_in`.
struct Panicker {
    instance: u32,
    panic_in: &'static str,
    _drop: PanicOnDrop,
}

struct PanicOnDrop(bool);

impl Drop for PanicOnDrop {
    fn drop(&mut self) {
        assert!(!self.0, "injected drop panic");
    }
}

enum PanickerMsg {
    Panic,
    Fail,
    Hang,
    GetInstance(Reply<u32>),
}

impl Actor for Panicker {
    type Msg = PanickerMsg;

    async fn handle(&mut self, message: PanickerMsg, _: &mut Context<Self>) -> ActorResult {
        match message {
            PanickerMsg::Panic => panic!("injected failure"),
            PanickerMsg::Fail => Err(Failure::message("injected failure")),
            PanickerMsg::Hang => {
                let _guard = PanicOnDrop(self.panic_in == "handler");
                std::future::pending().await
            }
            PanickerMsg::GetInstance(reply) => {
                reply.send(self.instance);
                Ok(())
            }
        }
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        assert!(self.panic_in != "stopped", "injected hook panic");
        Ok(())
    }

    fn describe(message: &PanickerMsg) -> &'static str {
        match message {
            PanickerMsg::Panic => panic!("injected describe panic"),
            _ => "PanickerMsg",
        }
    }
}

async fn spawn_panicker(system: &System, panic_in: &'static str) -> ActorRef<PanickerMsg> {
    let mut instance = 0;
    let factory = move || {
        instance += 1;
        Panicker {
            instance,
            panic_in,
            _drop: PanicOnDrop(panic_in == "drop"),
        }
    };

    system
        .spawn("brittle", factory)
        .await
        .expect("actor starts")
}

#[tokio::test(start_paused = true)]
async fn panics_in_stopped_or_drop_block_neither_restart_nor_stop() {
    for panic_in in ["stopped", "drop", "handler"] {
        let system = System::new("hooks");
        let a = spawn_panicker(&system, panic_in).await;
        a.tell(PanickerMsg::Fail).await.expect("tell succeeds");

        let instance = a
            .ask(PanickerMsg::GetInstance)
            .await
            .expect("actor restarts");
        assert_eq!(instance, 2, "{panic_in}");

        a.tell(PanickerMsg::Hang).await.expect("tell succeeds");
        sleep(Duration::from_millis(1)).await;

        if panic_in == "stopped" {
            a.stop();
        } else {
            a.kill();
        }

        let reason = a.terminated().await;
        assert!(matches!(reason, StopReason::Killed), "{panic_in}: {reason}");

        system.shutdown().await.expect("clean shutdown");
    }
}

#[tokio::test(start_paused = true)]
async fn panic_in_describe_fails_the_actor_and_counts_a_dead_letter() {
    let system = System::new("hooks");
    let a = spawn_panicker(&system, "nothing").await;
    a.tell(PanickerMsg::Panic).await.expect("tell succeeds");
    assert_eq!(
        a.ask(PanickerMsg::GetInstance)
            .await
            .expect("actor restarts"),
        2
    );
    assert_eq!(system.dead_letter_counts().failed, 1);
}

#[tokio::test(start_paused = true)]
async fn panic_in_signal_hook_fails_the_actor() {
    struct PanicsOnSignal(u32, ActorRef<Command>);
    impl Actor for PanicsOnSignal {
        type Msg = Reply<u32>;
        async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
            if self.0 == 1 {
                let harness = Harness::default();
                let child = ctx.spawn("child", harness.factory(&spec("child"))).await?;
                child.kill();
            } else if self.0 == 2 {
                ctx.watch(&self.1);
                self.1.kill();
            }

            Ok(())
        }
        async fn handle(&mut self, reply: Reply<u32>, _: &mut Context<Self>) -> ActorResult {
            reply.send(self.0);
            Ok(())
        }
        async fn signal(&mut self, _: Signal, _: &mut Context<Self>) -> ActorResult {
            panic!("injected signal panic")
        }
    }

    let system = System::new("hooks");
    let watched = Harness::default().spawn(&system, &spec("watched")).await;
    let mut instance = 0;
    let factory = move || {
        instance += 1;
        PanicsOnSignal(instance, watched.clone())
    };
    let actor = system
        .spawn("nervous", factory)
        .await
        .expect("actor starts");

    sleep(secs(1)).await;
    let instance = actor.ask(|reply| reply).await.expect("actor restarts");
    assert_eq!(
        instance, 3,
        "expected one restart for `ChildStopped` and one for `Terminated`"
    );
}
