//! Restart intensity, and escalation when it is exceeded.

use greenroom::SpawnError;
use greenroom::prelude::*;
use greenroom::supervision::OnFailure;

use tokio::time::{Instant, timeout};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn exceeding_intensity_restarts_parent_and_children() {
    let system = System::new("escalation");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_one().intensity(2, secs(10)))
        .child(spec("a"))
        .child(spec("b"));
    harness.spawn(&system, &parent).await;

    let first = harness.actor("a");
    for _ in 0..3 {
        harness.tell("a", Command::Fail);
    }

    harness.tell("a", Command::Log(1));
    sleep(secs(1)).await;
    assert_eq!(harness.instance("boss").await, 2);
    assert_eq!(harness.instance("a").await, 1, "expected a new actor");
    assert_ne!(harness.actor("a"), first);
    assert!(first.is_stopped());
    assert_eq!(harness.count("a 1"), 0, "queued messages should be lost");
    assert_eq!(system.dead_letter_counts().stopped, 1);
    assert_eq!(system.dead_letter_counts().failed, 3);
}

#[tokio::test(start_paused = true)]
async fn failures_far_enough_apart_never_escalate() {
    let system = System::new("escalation");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_one().intensity(2, secs(10)))
        .child(spec("a"));
    harness.spawn(&system, &parent).await;

    for _ in 0..20 {
        harness.tell("a", Command::Panic);
        sleep(secs(6)).await;
    }

    assert_eq!(harness.instance("a").await, 21);
    assert_eq!(harness.instance("boss").await, 1);
}

#[tokio::test(start_paused = true)]
async fn group_intensity_counts_failures_of_all_children() {
    for (strategy, escalates) in [(one_for_one(), false), (one_for_all(), true)] {
        let system = System::new("escalation");
        let harness = Harness::default();

        let parent = spec("boss")
            .strategy(strategy.intensity(2, secs(60)))
            .child(spec("a"))
            .child(spec("b"))
            .child(spec("c"));
        harness.spawn(&system, &parent).await;

        for name in ["a", "b", "c"] {
            harness.tell(name, Command::Fail);
            sleep(secs(1)).await;
        }

        let expected = if escalates { 2 } else { 1 };
        assert_eq!(harness.instance("boss").await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_starts_count_and_escalate() {
    let system = System::new("escalation");
    let harness = Harness::default();

    let bad = [
        StartBehavior::Succeeds,
        StartBehavior::Fails,
        StartBehavior::Panics,
        StartBehavior::FactoryPanics,
    ];

    let parent = spec("boss")
        .strategy(one_for_one().intensity(3, secs(10)))
        .child(spec("a").start_behaviors(&bad));
    harness.spawn(&system, &parent).await;
    harness.tell("a", Command::Fail);
    sleep(secs(1)).await;
    assert_eq!(
        harness.instance("boss").await,
        2,
        "one failure and three failed starts should escalate"
    );
}

#[tokio::test(start_paused = true)]
async fn escalation_to_the_root_stops_the_system_with_the_failure() {
    let strategy = || one_for_one().intensity(1, secs(60));
    let system = System::builder("escalation")
        .supervision(strategy())
        .build();
    let harness = Harness::default();
    let inner = spec("inner").strategy(strategy()).child(spec("leaf"));
    harness
        .spawn(&system, &spec("outer").strategy(strategy()).child(inner))
        .await;

    harness.spawn(&system, &spec("bystander")).await;
    let watch = tokio::spawn({
        let system = system.clone();
        async move { system.terminated().await }
    });

    let mut failures = 0;
    while !watch.is_finished() {
        let leaf = harness.actor("leaf");
        if leaf.try_tell(Command::Fail).is_ok() {
            failures += 1;
        }

        sleep(secs(1)).await;
        assert!(failures < 20, "the system should have stopped");
    }

    assert_eq!(failures, 8, "expected two failures at each of three levels");
    let reason = watch.await.expect("no panic");
    assert_eq!(
        reason.failure().expect("reason is a failure").to_string(),
        "injected failure"
    );
    assert!(harness.actor("bystander").is_stopped());

    let bystander = harness.actor("bystander").terminated().await;
    assert!(matches!(bystander, StopReason::Stopped), "{bystander}");

    let error = system.shutdown().await.expect_err("the system failed");
    assert!(
        matches!(&error.failure, Some(f) if f.to_string() == "injected failure"),
        "{error}"
    );

    let refused = system.spawn("late", harness.factory(&spec("late"))).await;
    assert!(
        matches!(refused, Err(SpawnError::ShuttingDown)),
        "{refused:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn escalate_passes_the_failure_to_the_grandparent() {
    let system = System::builder("escalation")
        .supervision(one_for_one().on_failure(|failure| {
            assert!(
                failure.downcast_ref::<std::fmt::Error>().is_some(),
                "escalation should preserve the error type"
            );
            OnFailure::Stop
        }))
        .build();

    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_one().on_failure(|_| OnFailure::Escalate))
        .child(spec("a"));
    let parent = harness.spawn(&system, &parent).await;
    harness.tell(
        "a",
        exec(|_| Box::pin(async { Err(std::fmt::Error.into()) })),
    );

    let reason = parent.terminated().await;
    assert!(reason.failure().is_some(), "{reason}");
    assert!(harness.actor("a").is_stopped());

    system
        .shutdown()
        .await
        .expect("the system itself did not fail");
}

#[tokio::test(start_paused = true)]
async fn escalation_restarts_parent_despite_resume() {
    let system = System::builder("escalation")
        .supervision(one_for_one().on_failure(|_| OnFailure::Resume))
        .build();
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_one().on_failure(|_| OnFailure::Escalate))
        .child(spec("a"));
    harness.spawn(&system, &parent).await;
    harness.tell("a", Command::Fail);

    sleep(secs(1)).await;
    assert_eq!(
        harness.instance("boss").await,
        2,
        "the parent should restart, because its child awaits a decision"
    );
    assert_eq!(harness.instance("a").await, 1);
}

#[tokio::test(start_paused = true)]
async fn escalation_waits_for_parent_handler_up_to_its_grace() {
    let system = System::new("escalation");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_one().intensity(0, secs(1)))
        .stop_grace(secs(3))
        .child(spec("a"));
    harness.spawn(&system, &parent).await;
    harness.tell("boss", Command::Work(secs(3_600)));
    sleep(ms(1)).await;

    let start = Instant::now();
    harness.tell("a", Command::Fail);
    assert_eq!(harness.instance("boss").await, 2);

    let elapsed = start.elapsed();
    assert!((secs(3)..secs(4)).contains(&elapsed), "{elapsed:?}");
    assert_eq!(harness.count("boss worked"), 0);
}

#[tokio::test(start_paused = true)]
async fn escalation_waits_for_parent_to_finish_current_message() {
    let system = System::new("escalation");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_one().intensity(0, secs(1)))
        .child(spec("a"));
    harness.spawn(&system, &parent).await;
    harness.tell("boss", Command::Work(secs(1)));
    harness.tell("boss", Command::Log(2));
    sleep(ms(1)).await;

    harness.tell("a", Command::Fail);
    sleep(secs(5)).await;
    let lines = harness.take_matching(&["worked", "boss starts", "boss 2"]);
    assert_eq!(
        lines,
        ["boss starts", "boss worked", "boss starts", "boss 2"]
    );
}

#[tokio::test(start_paused = true)]
async fn escalation_during_started_fails_the_start() {
    for is_first_start in [true, false] {
        let system = System::new("escalation");
        let harness = Harness::default();

        let mut starts = vec![StartBehavior::Delayed(secs(3_600))];
        if !is_first_start {
            starts.insert(0, StartBehavior::Succeeds);
        }

        let parent = spec("boss")
            .strategy(one_for_one().on_failure(|_| OnFailure::Escalate))
            .child(spec("a"))
            .child(spec("slow").start_behaviors(&starts));

        let spawn = system.spawn("boss", harness.factory(&parent));
        let spawn = timeout(secs(600), spawn.into_future());
        let (boss, ()) = tokio::join!(spawn, async {
            for _ in 0..starts.len() {
                sleep(secs(1)).await;
                harness.tell("a", Command::Fail);
            }
        });

        let boss = boss.expect("the start should end");
        if is_first_start {
            assert!(matches!(boss, Err(SpawnError::Failed(_))), "{boss:?}");
        } else {
            sleep(secs(10)).await;
            let boss = boss.expect("the first start succeeds");
            assert_eq!(boss.ask(Command::GetInstance).await.ok(), Some(3));
        }
    }
}
