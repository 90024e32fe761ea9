//! System shutdown, both graceful and by dropping the runtime.

use std::future::pending;
use std::time::Duration;

use greenroom::ShutdownPhase;
use greenroom::prelude::*;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn sends_after_shutdown_fail_with_stopped() {
    let system = System::new("shutdown");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a")).await;
    system.shutdown().await.expect("clean shutdown");
    assert!(a.is_stopped());
    assert!(matches!(
        a.tell(Command::Log(1)).await,
        Err(SendError::Stopped(Command::Log(1)))
    ));
    assert!(matches!(
        a.ask(Command::GetInstance).await,
        Err(AskError::Stopped)
    ));
    assert!(matches!(a.terminated().await, StopReason::Stopped));

    a.stop();
    a.kill();
    system.shutdown().await.expect("shutdown is idempotent");
    assert!(matches!(system.terminated().await, StopReason::Stopped));
}

#[tokio::test(start_paused = true)]
async fn spawn_during_or_after_shutdown_is_refused() {
    let system = System::new("shutdown");
    let harness = Harness::default();
    harness
        .spawn(&system, &spec("slow").stop_delay(secs(2)))
        .await;

    let shutdown = tokio::spawn({
        let system = system.clone();
        async move { system.shutdown().await }
    });
    sleep(secs(1)).await;

    let refused = system.spawn("late", harness.factory(&spec("late"))).await;
    assert!(
        matches!(refused, Err(SpawnError::ShuttingDown)),
        "{refused:?}"
    );

    shutdown.await.expect("no panic").expect("clean shutdown");
    let refused = system.spawn("late", harness.factory(&spec("late"))).await;
    assert!(
        matches!(refused, Err(SpawnError::ShuttingDown)),
        "{refused:?}"
    );
    assert_eq!(harness.count("late starts"), 0);
}

#[tokio::test(start_paused = true)]
async fn shutdown_continues_when_its_future_is_dropped() {
    let system = System::new("shutdown");
    let harness = Harness::default();
    let slow = harness
        .spawn(&system, &spec("slow").stop_delay(secs(2)))
        .await;
    let timed_out = tokio::time::timeout(secs(1), system.shutdown()).await;
    assert!(timed_out.is_err());
    assert!(matches!(slow.terminated().await, StopReason::Stopped));
    assert!(matches!(system.terminated().await, StopReason::Stopped));
}

#[tokio::test(start_paused = true)]
async fn shutdown_from_a_handler_or_a_task_loses_no_work() {
    for is_task in [false, true] {
        let system = System::new("shutdown");
        let harness = Harness::default();
        let a = harness.spawn(&system, &spec("a")).await;
        let shut_down = exec(move |ctx| {
            let system = ctx.system();
            Box::pin(async move {
                let shutdown = async move { system.shutdown().await.unwrap() };
                if is_task {
                    ctx.pipe_to_self(shutdown, |_| Command::Log(0))?;
                } else {
                    shutdown.await;
                }
                Ok(())
            })
        });
        harness.tell("a", shut_down);
        harness.tell("a", Command::Log(1));

        let reason = tokio::time::timeout(ms(10), a.terminated()).await.unwrap();
        assert!(matches!(reason, StopReason::Stopped), "{reason}");
        assert_eq!((harness.count("a 1"), harness.count("a starts")), (1, 1));
        system.shutdown().await.expect("clean shutdown");
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_kills_the_remaining_actors_before_its_deadline() {
    let short = System::builder("short").shutdown_timeout(secs(10)).build();
    for (system, timeout) in [(System::new("default"), secs(25)), (short, secs(10))] {
        let harness = Harness::default();
        for name in ["a", "b"] {
            harness
                .spawn(&system, &spec(name).stop_grace(Duration::MAX))
                .await;
        }
        harness.tell("b", Command::Work(secs(3_600)));

        let log = harness.clone();
        let close = async move || log.log("closed");
        system.on_shutdown(ShutdownPhase::Close, "close", secs(1), close);
        system.on_shutdown(ShutdownPhase::Drain, "hangs", Duration::MAX, pending::<()>);

        let start = Instant::now();
        let error = system.shutdown().await.unwrap_err();
        assert!((timeout * 9 / 10..timeout).contains(&start.elapsed()));
        assert_eq!(
            error.to_string(),
            "the remaining actors were killed at the `shutdown_timeout`; actors lost work: \
             /user/a (`stopped` did not complete), \
             /user/b (failed messages: 1, `stopped` did not complete); \
             shutdown hooks timed out, panicked or were skipped: hangs"
        );
        assert_eq!(harness.count("closed"), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn late_hook_runs_in_the_next_phase_or_is_reported() {
    let system = System::new("shutdown");
    let harness = Harness::default();
    let register = |phase, name: &'static str| {
        let log = harness.clone();
        system.on_shutdown(phase, name, secs(5), async move || {
            sleep(secs(2)).await;
            log.log(name);
        });
    };

    harness.spawn(&system, &spec("a").stop_delay(secs(2))).await;
    system.stop();

    // The actors stop for 2 s, the `Close` hooks run for 2 s, and then those that came meanwhile.
    sleep(secs(1)).await;
    register(ShutdownPhase::Drain, "late");
    sleep(secs(2)).await;
    register(ShutdownPhase::Announce, "quite late");
    sleep(secs(2)).await;
    register(ShutdownPhase::Close, "too late");

    let error = system.shutdown().await.unwrap_err();
    assert_eq!(error.failed_hooks, ["too late"]);
    assert_eq!(harness.take_matching(&["late"]), ["late", "quite late"]);
}

#[tokio::test(start_paused = true)]
async fn unused_system_shuts_down_and_refuses_spawns() {
    let system = System::new("shutdown");
    let harness = Harness::default();
    system.shutdown().await.expect("clean shutdown");

    let refused = system.spawn("late", harness.factory(&spec("late"))).await;
    assert!(
        matches!(refused, Err(SpawnError::ShuttingDown)),
        "{refused:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn ask_with_retained_reply_times_out_after_shutdown() {
    let system = System::new("shutdown");
    let harness = Harness::default();
    let a = harness.spawn(&system, &spec("a")).await;
    let (reply_tx, mut reply_rx) = tokio::sync::mpsc::channel(1);
    let response = tokio::spawn(async move {
        let forward_reply = |reply: Reply<u32>| {
            exec(move |_| {
                Box::pin(async move {
                    reply_tx.try_send(reply).expect("channel has capacity");
                    Ok(())
                })
            })
        };
        a.ask(forward_reply).timeout(secs(3)).await
    });

    sleep(ms(1)).await;
    let reply = reply_rx.recv().await.expect("the reply is forwarded");
    system.shutdown().await.expect("clean shutdown");

    let answer = tokio::time::timeout(secs(60), response)
        .await
        .expect("the ask completes");
    assert!(matches!(answer.expect("no panic"), Err(AskError::Timeout)));

    drop(reply);
}

#[tokio::test(start_paused = true)]
async fn systems_share_nothing() {
    let harness = Harness::default();
    let one = System::new("same");
    let two = System::new("same");
    let a = harness.spawn(&one, &spec("a")).await;
    let b = harness.spawn(&two, &spec("a")).await;
    assert_eq!((a.path(), a.id()), (b.path(), b.id()));
    assert_ne!(a, b, "actors of different systems should differ");

    one.shutdown().await.expect("clean shutdown");
    assert!(a.is_stopped());
    assert_eq!(b.ask(Command::GetInstance).await.expect("actor replies"), 1);

    b.tell(Command::Fail).await.expect("tell succeeds");
    sleep(secs(1)).await;
    assert_eq!(two.dead_letter_counts().failed, 1);
    assert_eq!(one.dead_letter_counts().total(), 0);
}

fn runtimes() -> [Runtime; 2] {
    let multi = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build();
    let single = Builder::new_current_thread().enable_time().build();
    [
        single.expect("runtime builds"),
        multi.expect("runtime builds"),
    ]
}

#[test]
fn dropping_the_runtime_kills_live_actors() {
    for runtime in runtimes() {
        let system = System::new("shutdown");
        let harness = Harness::default();
        let a = runtime.block_on(async {
            let parent = spec("boss")
                .strategy(one_for_all())
                .child(spec("a"))
                .child(spec("b"));
            harness.spawn(&system, &parent).await;
            harness.tell("a", Command::Work(secs(60)));
            harness.tell("a", Command::Log(1));
            harness.tell("b", Command::Fail);
            tokio::task::yield_now().await;

            harness.actor("a")
        });

        let response = std::thread::spawn({
            let a = a.clone();
            move || futures::executor::block_on(async { a.ask(Command::GetInstance).await })
        });
        drop(runtime);

        let answer = response.join().expect("no panic");
        assert!(matches!(answer, Err(AskError::Stopped)), "{answer:?}");
        assert!(matches!(
            a.try_tell(Command::Log(2)),
            Err(TrySendError::Stopped(_))
        ));

        let reason = futures::executor::block_on(a.terminated());
        assert!(matches!(reason, StopReason::Killed), "{reason}");

        let [other, _] = runtimes();
        other.block_on(async {
            let refused = system.spawn("late", harness.factory(&spec("late"))).await;
            assert!(
                matches!(refused, Err(SpawnError::RuntimeShutDown)),
                "{refused:?}"
            );

            let shutdown = tokio::time::timeout(Duration::from_secs(5), system.shutdown()).await;
            let error = shutdown.expect("no timeout").unwrap_err().to_string();
            assert!(
                error.ends_with("runtime shut down before the system"),
                "{error}"
            );
        });
    }
}

#[tokio::test(start_paused = true)]
async fn failed_system_reports_failure_on_every_shutdown() {
    let strategy = one_for_one().intensity(0, secs(1));
    let system = System::builder("shutdown").supervision(strategy).build();
    let harness = Harness::default();
    harness.spawn(&system, &spec("a")).await;
    harness.tell("a", Command::Panic);

    let error = system.shutdown_on_signal().await;
    let error = error.expect_err("the system fails without a signal");
    assert!(error.failure.is_some());
    assert!(matches!(system.terminated().await, StopReason::Failed(_)));

    for _ in 0..2 {
        let error = system.shutdown().await.expect_err("the system failed");
        assert!(matches!(error.failure, Some(f) if f.is_panic()));
    }
}
