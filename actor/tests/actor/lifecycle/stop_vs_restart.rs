//! An actor that was asked to stop is restarted only to finish its work, and never escalates.

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, RestartType, Strategy};
use tokio::time::Instant;

use crate::support::*;

/// Spawns `boss` with the child `a`, supervised by `strategy`.
async fn setup(strategy: Strategy, a: TestActorSpec) -> (System, Harness, ActorRef<Command>) {
    let system = System::new("ending");
    let harness = Harness::default();
    let parent = spec("boss").strategy(strategy).child(a);
    harness.spawn(&system, &parent).await;

    let a = harness.actor("a");
    (system, harness, a)
}

/// Returns a command that calls `ctx.stop()` and then fails.
fn finish_and_fail() -> Command {
    exec(|ctx| {
        ctx.stop();
        Box::pin(async { Err(Failure::message("injected failure")) })
    })
}

fn assert_failed(reason: &StopReason) {
    let failure = reason.failure().map(ToString::to_string);
    assert_eq!(failure.as_deref(), Some("injected failure"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn stop_during_backoff_restarts_only_for_queued_messages() {
    for queued in [0, 1] {
        let (system, harness, a) = setup(one_for_one(), spec("a")).await;
        harness.tell("a", Command::Fail);
        sleep(ms(5)).await;
        for _ in 0..queued {
            harness.tell("a", Command::Log(1));
        }

        let start = Instant::now();
        a.stop();
        let reason = a.terminated().await;
        if queued == 0 {
            assert_failed(&reason);
            assert!(start.elapsed() < ms(2), "should not wait for the backoff");
        } else {
            assert!(matches!(reason, StopReason::Stopped), "{reason}");
        }

        assert_eq!(
            (harness.count("a starts"), harness.count("a 1")),
            (1 + queued, queued)
        );
        assert_eq!(system.dead_letter_counts().stopped, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn failure_that_would_escalate_while_draining_dead_letters_remaining_messages() {
    let escalate = one_for_one().on_failure(|_| OnFailure::Escalate);
    for strategy in [one_for_one().intensity(0, secs(1)), escalate] {
        let (system, harness, a) = setup(strategy, spec("a")).await;
        harness.tell("a", Command::Work(ms(5)));
        harness.tell("a", Command::Fail);
        harness.tell("a", Command::Log(1));
        sleep(ms(1)).await;
        a.stop();
        assert_failed(&a.terminated().await);
        assert_eq!(harness.instance("boss").await, 1, "should not escalate");

        let lines = harness.take_matching(&["a starts", "a 1", "injected failure"]);
        let expected = [
            "a starts",
            "a ends, failed: injected failure",
            "boss observes a stopped: failed: injected failure",
        ];
        assert_eq!(lines, expected);

        let counts = system.dead_letter_counts();
        assert_eq!((counts.failed, counts.stopped), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_failure_does_not_interrupt_draining() {
    let resume = || one_for_one().on_failure(|_| OnFailure::Resume);
    for stops in [true, false] {
        let (system, harness, a) = setup(resume(), spec("a")).await;
        if stops {
            harness.tell("a", Command::Work(ms(5)));
            harness.tell("a", Command::Fail);
        } else {
            harness.tell("a", finish_and_fail());
        }

        harness.tell("a", Command::Log(1));
        if stops {
            sleep(ms(1)).await;
            a.stop();
        }

        let reason = a.terminated().await;
        assert_eq!(matches!(reason, StopReason::Stopped), stops, "{reason}");
        assert_eq!(matches!(reason, StopReason::Finished), !stops, "{reason}");
        assert_eq!(
            (harness.count("a starts"), harness.count("a 1")),
            (1, usize::from(stops))
        );
        assert_eq!(system.dead_letter_counts().stopped, u64::from(!stops));

        // The top level restarts instead, and a shutdown reports only the failed message.
        harness.tell("boss", Command::Fail);
        harness.tell("boss", Command::Log(2));
        let error = system.shutdown().await.unwrap_err().to_string();
        assert_eq!(error, "actors lost work: /user/boss (failed messages: 1)");
        assert_eq!(harness.count("boss 2"), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn failure_after_self_stop_restarts_only_permanent_child() {
    for kind in [RestartType::Transient, RestartType::Temporary] {
        let (system, harness, a) = setup(one_for_one(), spec("a").restart(kind)).await;
        harness.tell("a", finish_and_fail());
        harness.tell("a", Command::Log(1));
        assert_failed(&a.terminated().await);
        assert_eq!(harness.count("a starts"), 1);
        assert_eq!(system.dead_letter_counts().stopped, 1);
    }

    let (_system, harness, _) =
        setup(one_for_one(), spec("a").restart(RestartType::Permanent)).await;
    harness.tell("a", finish_and_fail());
    harness.tell("a", Command::Log(1));
    assert_eq!(harness.instance("a").await, 2);
    assert_eq!(harness.count("a 1"), 1);
}

#[tokio::test(start_paused = true)]
async fn self_stopping_actor_is_not_restarted_with_its_sibling() {
    let system = System::new("ending");
    let harness = Harness::default();
    let parent = spec("boss").strategy(one_for_all());
    let parent = parent.child(spec("a")).child(spec("b"));
    harness.spawn(&system, &parent).await;

    let a = harness.actor("a");
    let finish_slowly = exec(|ctx| {
        ctx.stop();
        Box::pin(async {
            sleep(ms(5)).await;
            Ok(())
        })
    });
    harness.tell("a", finish_slowly);
    harness.tell("a", Command::Log(1));
    sleep(ms(1)).await;
    harness.tell("b", Command::Fail);

    let reason = a.terminated().await;
    assert!(matches!(reason, StopReason::Finished), "{reason}");
    assert_eq!(harness.instance("b").await, 2);
    assert_eq!(harness.count("a starts"), 1);
    assert_eq!((harness.count("a ended"), harness.count("a 1")), (1, 0));
    assert_eq!(system.dead_letter_counts().stopped, 1);
}

#[tokio::test(start_paused = true)]
async fn failure_while_stopping_does_not_wait_for_group_restart() {
    let system = System::new("ending");
    let harness = Harness::default();
    let parent = spec("boss").strategy(rest_for_one());
    let slow = spec("c").stop_delay(secs(3));
    let parent = parent.child(spec("a")).child(spec("b")).child(slow);
    harness.spawn(&system, &parent).await;

    for is_first in [true, false] {
        let name = if is_first { "a" } else { "b" };
        let actor = harness.actor(name);
        harness.tell(name, Command::Work(ms(50)));
        harness.tell(name, Command::Fail);
        actor.stop();
        harness.tell(if is_first { "b" } else { "c" }, Command::Fail);

        let start = Instant::now();
        assert_failed(&actor.terminated().await);
        assert!(start.elapsed() < ms(60), "{:?}", start.elapsed());

        sleep(secs(10)).await;
        assert_eq!(
            harness.count(&format!("{name} is up")),
            1 + usize::from(!is_first)
        );

        harness.instance("c").await;
    }

    system.shutdown().await.expect("clean shutdown");
}

#[tokio::test(start_paused = true)]
async fn failed_temporary_member_with_queued_messages_does_not_delay_a_group_restart() {
    let system = System::new("ending");
    let harness = Harness::default();
    let temporary = spec("b").restart(RestartType::Temporary);
    let parent = spec("boss").strategy(one_for_all());
    let parent = parent.child(spec("a")).child(temporary);
    harness.spawn(&system, &parent).await;

    harness.tell("a", Command::Fail);
    harness.tell("b", Command::Fail);
    harness.tell("b", Command::Log(1));

    sleep(ms(20)).await;
    assert_eq!(harness.count("a is up"), 2);
    assert_failed(&harness.actor("b").terminated().await);
}
