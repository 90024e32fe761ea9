//! Failures during a group restart.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, RestartType, Strategy};
use greenroom_resilience::backoff::{Backoff, Jitter};

use tokio::time::Instant;

use crate::support::*;

fn parent_of_three(strategy: Strategy) -> TestActorSpec {
    spec("boss")
        .strategy(strategy)
        .child(spec("a"))
        .child(spec("b"))
        .child(spec("c"))
}

/// Asserts that `a`, `b` and `c` reply with the `expected` instance numbers.
async fn assert_instances(harness: &Harness, expected: [u32; 3]) {
    let mut found = [0; 3];
    for (instance, name) in found.iter_mut().zip(["a", "b", "c"]) {
        *instance = harness.instance(name).await;
    }
    assert_eq!(found, expected);
}

#[tokio::test(start_paused = true)]
async fn failed_start_restarts_the_group_again() {
    for bad in [
        StartBehavior::Fails,
        StartBehavior::Panics,
        StartBehavior::FactoryPanics,
    ] {
        let system = System::new("groups");
        let harness = Harness::default();

        let parent = spec("boss")
            .strategy(one_for_all())
            .child(spec("a"))
            .child(spec("b").start_behaviors(&[StartBehavior::Succeeds, bad]))
            .child(spec("c"));
        harness.spawn(&system, &parent).await;
        harness.take_log();
        harness.tell("c", Command::Fail);
        sleep(secs(1)).await;

        let starts = harness.take_matching(&["is up"]);
        assert_eq!(
            starts,
            ["a is up", "a is up", "b is up", "c is up"],
            "{bad:?}"
        );
        assert_eq!(harness.instance("a").await, 3);
        assert_eq!(harness.instance("c").await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn failure_right_after_start_restarts_the_group_again() {
    let system = System::new("groups");
    let harness = Harness::default();
    harness
        .spawn(&system, &parent_of_three(one_for_all()))
        .await;
    harness.take_log();

    // The new instance handles the second `Fail` before its siblings have restarted.
    harness.tell("a", Command::Fail);
    harness.tell("a", Command::Fail);
    sleep(secs(1)).await;

    let lines = harness.take_matching(&["is up"]);
    assert_eq!(lines, ["a is up", "a is up", "b is up", "c is up"]);

    harness.tell("b", Command::Fail);
    sleep(secs(1)).await;
    let lines = harness.take_matching(&["is up"]);
    assert_eq!(
        lines,
        ["a is up", "b is up", "c is up"],
        "a later group restart should also work"
    );
}

#[tokio::test(start_paused = true)]
async fn top_level_group_restarts_once_its_temporary_member_has_terminated() {
    let system = System::builder("groups").supervision(one_for_all()).build();
    let harness = Harness::default();
    let temporary = spec("temporary").restart(RestartType::Temporary);
    for spec in [
        spec("a"),
        spec("b"),
        temporary.stop_delay(ms(100)),
        spec("c"),
    ] {
        harness.spawn(&system, &spec).await;
    }

    harness.tell("a", Command::Fail);
    sleep(secs(1)).await;
    assert_instances(&harness, [2, 2, 2]).await;
    assert!(harness.actor("temporary").is_stopped());
}

#[tokio::test(start_paused = true)]
async fn group_survives_poison_messages_in_every_mailbox() {
    for strategy in [one_for_all(), rest_for_one()] {
        let system = System::new("groups");
        let harness = Harness::default();
        harness
            .spawn(&system, &parent_of_three(strategy.intensity(100, secs(1))))
            .await;

        for _ in 0..5 {
            for name in ["c", "a", "b"] {
                harness.tell(name, Command::Fail);
            }
        }

        sleep(secs(30)).await;
        for name in ["a", "b", "c"] {
            harness.instance(name).await;
        }

        assert_eq!(system.dead_letter_counts().failed, 15);
        assert_eq!(system.dead_letter_counts().total(), 15);
    }
}

#[tokio::test(start_paused = true)]
async fn earlier_sibling_failing_during_rest_for_one_is_restarted() {
    let system = System::new("groups");
    let harness = Harness::default();
    let backoff = Backoff::constant(secs(1)).jitter(Jitter::None);
    harness
        .spawn(&system, &parent_of_three(rest_for_one().backoff(backoff)))
        .await;
    harness.tell("c", Command::Fail);
    sleep(ms(500)).await;
    harness.tell("b", Command::Fail);

    sleep(ms(100)).await;
    harness.tell("a", Command::Fail);
    sleep(secs(10)).await;

    for name in ["a", "b", "c"] {
        let answer = harness.actor(name).ask(Command::GetInstance).await;
        assert!(answer.is_ok(), "{name}: {answer:?}");
    }

    assert!(harness.instance("a").await > 1);
}

#[tokio::test(start_paused = true)]
async fn failed_start_under_rest_for_one_spares_earlier_members() {
    let system = System::new("groups");
    let harness = Harness::default();

    let parent = spec("boss")
        .strategy(rest_for_one())
        .child(spec("a"))
        .child(spec("b").start_behaviors(&[StartBehavior::Succeeds, StartBehavior::Fails]))
        .child(spec("c"));
    harness.spawn(&system, &parent).await;
    harness.tell("a", Command::Fail);
    sleep(secs(1)).await;
    assert_instances(&harness, [2, 3, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn member_that_was_just_resumed_restarts_in_order() {
    let strategy = one_for_all().on_failure(|failure| match failure.is_panic() {
        true => OnFailure::Restart,
        false => OnFailure::Resume,
    });
    let system = System::new("groups");
    let harness = Harness::default();
    harness.spawn(&system, &parent_of_three(strategy)).await;
    harness.take_log();

    // The supervisor handles both failures before `c` receives the first decision.
    harness.tell("c", Command::Fail);
    harness.tell("a", Command::Panic);
    sleep(secs(1)).await;

    let lines = harness.take_matching(&["is up"]);
    assert_eq!(lines, ["a is up", "b is up", "c is up"]);

    harness.tell("a", Command::Panic);
    sleep(secs(1)).await;
    assert_instances(&harness, [3, 3, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn group_restart_continues_without_stopped_member() {
    for victim in ["a", "b", "c"] {
        for kill in [false, true] {
            let system = System::new("groups");
            let harness = Harness::default();
            let backoff = Backoff::constant(secs(1)).jitter(Jitter::None);
            harness
                .spawn(&system, &parent_of_three(one_for_all().backoff(backoff)))
                .await;
            harness.tell("b", Command::Fail);
            sleep(ms(500)).await;

            let victim_ref = harness.actor(victim);
            if kill {
                victim_ref.kill();
            } else {
                victim_ref.stop();
            }

            sleep(secs(5)).await;
            for name in ["a", "b", "c"] {
                let answer = harness.actor(name).ask(Command::GetInstance).await;
                if name == victim {
                    assert!(matches!(answer, Err(AskError::Stopped)), "{answer:?}");
                } else {
                    assert_eq!(answer.ok(), Some(2), "{name} without {victim}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn instance_that_failed_to_start_is_not_resumed() {
    let strategy = || {
        one_for_all().on_failure(|failure| {
            if failure.to_string() == "a bad start" {
                OnFailure::Resume
            } else {
                OnFailure::Restart
            }
        })
    };

    let system = System::new("groups");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(strategy())
        .child(spec("a").start_behaviors(&[StartBehavior::Succeeds, StartBehavior::Fails]))
        .child(spec("b"));
    harness.spawn(&system, &parent).await;
    harness.take_log();
    harness.tell("a", Command::Fail);

    sleep(secs(1)).await;
    assert_eq!(harness.instance("a").await, 3);

    let lines = harness.take_matching(&["is up"]);
    assert_eq!(lines, ["a is up", "b is up"]);
}

#[tokio::test(start_paused = true)]
async fn child_failure_during_parent_restart_spares_next_instance() {
    let system = System::new("groups");
    let harness = Harness::default();

    let parent = spec("boss")
        .strategy(one_for_all())
        .child(spec("a"))
        .child(spec("b"))
        .child(spec("c").stop_delay(ms(500)));
    harness.spawn(&system, &parent).await;
    harness.tell("boss", Command::Fail);
    sleep(ms(100)).await;
    harness.tell("a", Command::Fail);

    sleep(secs(5)).await;
    assert_eq!(harness.instance("boss").await, 2);

    harness.tell("b", Command::Fail);
    sleep(secs(5)).await;
    assert_instances(&harness, [2, 2, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn parent_stop_during_group_restart_stops_all_children() {
    for delay_ms in [0, 5, 12, 40, 70, 100] {
        let system = System::new("groups");
        let harness = Harness::default();

        let slow = |name| {
            spec(name)
                .start_behaviors(&[StartBehavior::Succeeds, StartBehavior::Delayed(ms(20))])
                .stop_delay(ms(20))
        };
        let parent = spec("boss")
            .strategy(one_for_all())
            .child(slow("a"))
            .child(slow("b"));

        let parent = harness.spawn(&system, &parent).await;
        harness.tell("a", Command::Fail);
        sleep(ms(delay_ms)).await;
        parent.stop();
        parent.terminated().await;

        for name in ["a", "b"] {
            assert!(
                harness.actor(name).is_stopped(),
                "{name} after {delay_ms} ms"
            );

            let reason = harness.actor(name).terminated().await;
            // If it is stopped before the supervisor's decision, `a` terminates with its failure.
            let failed = name == "a" && reason.failure().is_some();
            let stopped = matches!(reason, StopReason::Stopped);
            assert!(stopped || failed, "{name}: {reason}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn child_spawned_during_group_restart_is_supervised() {
    let system = System::new("groups");
    let harness = Harness::default();
    let backoff = Backoff::constant(secs(1)).jitter(Jitter::None);
    harness
        .spawn(&system, &parent_of_three(one_for_all().backoff(backoff)))
        .await;
    harness.tell("a", Command::Fail);
    sleep(ms(500)).await;

    let factory = harness.factory(&spec("d"));
    harness.tell(
        "boss",
        exec(move |ctx| {
            Box::pin(async move {
                let late = ctx.spawn("d", factory).await?;
                late.try_tell(Command::Fail).expect("tell succeeds");
                Ok(())
            })
        }),
    );

    sleep(secs(10)).await;

    // The others were still in their backoff, so they restart once for both failures.
    assert_instances(&harness, [2, 2, 2]).await;
    assert_eq!(harness.count("d is up"), 2);
}

/// On two threads, failures and decisions race with the requests of a group restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_failures_never_stall_a_group() {
    for strategy in [one_for_all(), rest_for_one()] {
        let failures = AtomicU32::new(0);
        let strategy = strategy
            .intensity(u32::MAX, secs(1))
            .backoff(Backoff::constant(ms(0)))
            .on_failure(move |_| match failures.fetch_add(1, Relaxed) % 3 {
                0 => OnFailure::Resume,
                _ => OnFailure::Restart,
            });

        let system = System::new("groups");
        let harness = Harness::default();
        harness.spawn(&system, &parent_of_three(strategy)).await;

        for _ in 0..300 {
            for name in ["c", "a", "b", "c"] {
                harness.tell(name, Command::Fail);
            }
            for name in ["a", "b", "c"] {
                harness.instance(name).await;
            }
        }

        assert_eq!(harness.instance("boss").await, 1);
    }
}

/// Returns a command whose handler asks the actor `other` for its instance number.
fn ask_from_handler(harness: &Harness, other: &'static str) -> Command {
    let other = harness.actor(other);
    exec(move |_| {
        Box::pin(async move {
            other.ask(Command::GetInstance).await?;
            Ok(())
        })
    })
}

#[tokio::test(start_paused = true)]
async fn member_awaiting_failed_sibling_does_not_delay_restart() {
    // `b` waits for `a` either directly or through its child `d`.
    for (asker, strategy) in [
        ("b", rest_for_one()),
        ("d", rest_for_one()),
        ("d", one_for_all()),
    ] {
        let system = System::new("groups");
        let harness = Harness::default();
        let parent = spec("boss")
            .strategy(strategy)
            .child(spec("a"))
            .child(spec("b").child(spec("d")));
        harness.spawn(&system, &parent).await;
        harness.tell("a", Command::Work(secs(1)));
        harness.tell("a", Command::Fail);

        harness.tell(asker, ask_from_handler(&harness, "a"));
        if asker != "b" {
            harness.tell("b", ask_from_handler(&harness, asker));
        }

        sleep(ms(1)).await;
        let start = Instant::now();
        assert_eq!(harness.instance("a").await, 2);
        assert_eq!(harness.instance("b").await, 2);

        let elapsed = start.elapsed();
        assert!((secs(1)..ms(1_100)).contains(&elapsed), "{elapsed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn child_that_later_awaits_failed_member_does_not_delay_restart() {
    let system = System::new("groups");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(rest_for_one())
        .child(spec("a"))
        .child(spec("b").child(spec("d")));
    harness.spawn(&system, &parent).await;

    // Delay the ask from `d` until `a` has failed. Otherwise `a` would still reply.
    harness.tell("d", Command::Work(ms(500)));
    harness.tell("d", ask_from_handler(&harness, "a"));
    harness.tell("b", ask_from_handler(&harness, "d"));
    sleep(ms(1)).await;
    harness.tell("a", Command::Fail);

    let start = Instant::now();
    assert_eq!(harness.instance("b").await, 2);

    let elapsed = start.elapsed();
    assert!((ms(490)..ms(600)).contains(&elapsed), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn member_awaiting_sibling_that_fails_later_does_not_delay_restart() {
    // `a` is either a member already, or joins the restart when it fails.
    for strategy in [one_for_all(), rest_for_one()] {
        let system = System::new("groups");
        let harness = Harness::default();
        harness.spawn(&system, &parent_of_three(strategy)).await;
        harness.tell("a", Command::Work(ms(500)));
        harness.tell("a", Command::Fail);
        harness.tell("c", ask_from_handler(&harness, "a"));
        sleep(ms(1)).await;
        harness.tell("b", Command::Fail);

        let start = Instant::now();
        assert_instances(&harness, [2, 2, 2]).await;

        let elapsed = start.elapsed();
        assert!((ms(490)..ms(600)).contains(&elapsed), "{elapsed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn member_awaiting_unrelated_actor_gets_its_grace_period() {
    let system = System::new("groups");
    let harness = Harness::default();
    harness
        .spawn(&system, &parent_of_three(one_for_all()))
        .await;

    let other = harness.spawn(&system, &spec("other")).await;
    other
        .tell(Command::Work(secs(2)))
        .await
        .expect("tell succeeds");
    harness.tell("b", ask_from_handler(&harness, "other"));
    sleep(ms(1)).await;
    harness.tell("a", Command::Fail);

    let start = Instant::now();
    assert_eq!(harness.instance("b").await, 2);

    let elapsed = start.elapsed();
    assert!((ms(1_900)..ms(2_100)).contains(&elapsed), "{elapsed:?}");
}

/// Hangs in `started` or `stopped`, and panics when that hook is dropped after the grace period.
struct HangingActor {
    harness: Harness,
    hang_in_started: bool,
}

struct PanicOnDrop;

impl Drop for PanicOnDrop {
    fn drop(&mut self) {
        assert!(std::thread::panicking(), "injected drop panic");
    }
}

impl Actor for HangingActor {
    type Msg = ();

    async fn started(&mut self, _: &mut Context<Self>) -> ActorResult {
        self.harness.log("starts");
        if self.hang_in_started && self.harness.count("starts") == 2 {
            let _guard = PanicOnDrop;
            std::future::pending::<()>().await;
        }

        Ok(())
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        if !self.hang_in_started {
            let _guard = PanicOnDrop;
            std::future::pending::<()>().await;
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn panic_while_dropping_a_hook_does_not_terminate_the_member() {
    for hang_in_started in [false, true] {
        let harness = Harness::default();
        let strategy = one_for_all();
        let system = System::builder("groups").supervision(strategy).build();
        let failing = harness.spawn(&system, &spec("a")).await;

        let factory = {
            let harness = harness.clone();
            move || HangingActor {
                harness: harness.clone(),
                hang_in_started,
            }
        };

        let hanging = system.spawn("b", factory).stop_grace(ms(50));
        let hanging = hanging.await.expect("actor starts");

        for _ in 0..2 {
            failing.tell(Command::Fail).await.expect("tell succeeds");
            sleep(secs(60)).await;
        }

        assert!(!hanging.is_stopped(), "hang_in_started: {hang_in_started}");
        assert!(harness.count("starts") >= 3);
    }
}
