//! The order in which children stop and start.

use greenroom::prelude::*;
use greenroom::supervision::Strategy;

use crate::support::*;

const LIFECYCLE_EVENTS: [&str; 3] = ["starts", "is up", "ended"];

fn parent_of_three(strategy: Strategy) -> TestActorSpec {
    let slow = |name| {
        spec(name)
            .start_behaviors(&[
                StartBehavior::Delayed(ms(30)),
                StartBehavior::Delayed(ms(30)),
                StartBehavior::Delayed(ms(30)),
            ])
            .stop_delay(ms(20))
    };

    spec("boss")
        .strategy(strategy)
        .child(slow("a"))
        .child(slow("b"))
        .child(slow("c"))
}

#[tokio::test(start_paused = true)]
async fn shutdown_stops_children_in_reverse_order_and_parent_last() {
    let system = System::new("order");
    let harness = Harness::default();
    harness
        .spawn(&system, &parent_of_three(one_for_one()))
        .await;
    harness
        .spawn(&system, &spec("other").stop_delay(ms(20)))
        .await;

    let starts = harness.take_matching(&LIFECYCLE_EVENTS);
    let expected = [
        "boss starts",
        "a starts",
        "a is up",
        "b starts",
        "b is up",
        "c starts",
        "c is up",
        "boss is up",
        "other starts",
        "other is up",
    ];
    assert_eq!(starts, expected);

    system.shutdown().await.expect("clean shutdown");
    let stops = harness.take_matching(&LIFECYCLE_EVENTS);
    assert_eq!(
        stops,
        ["other ended", "c ended", "b ended", "a ended", "boss ended"]
    );
}

#[tokio::test(start_paused = true)]
async fn one_for_all_stops_in_reverse_and_starts_in_order() {
    let system = System::new("order");
    let harness = Harness::default();
    harness
        .spawn(&system, &parent_of_three(one_for_all()))
        .await;
    harness.take_log();
    harness.tell("b", Command::Fail);
    sleep(secs(1)).await;

    let expected = [
        "c ended", "b ended", "a ended", "a starts", "a is up", "b starts", "b is up", "c starts",
        "c is up",
    ];
    assert_eq!(harness.take_matching(&LIFECYCLE_EVENTS), expected);
}

#[tokio::test(start_paused = true)]
async fn rest_for_one_stops_in_reverse_and_starts_from_failed_child() {
    let system = System::new("order");
    let harness = Harness::default();
    harness
        .spawn(&system, &parent_of_three(rest_for_one()))
        .await;
    harness.take_log();
    harness.tell("b", Command::Panic);
    sleep(secs(1)).await;

    let expected = ["c ended", "b starts", "b is up", "c starts", "c is up"];
    assert_eq!(
        harness.take_matching(&LIFECYCLE_EVENTS),
        expected,
        "b panicked, so its `stopped` hook should not run"
    );
}

#[tokio::test(start_paused = true)]
async fn children_stop_before_their_parent_restarts() {
    let system = System::new("order");
    let harness = Harness::default();
    harness
        .spawn(&system, &parent_of_three(one_for_one()))
        .await;
    harness.take_log();
    harness.tell("boss", Command::Fail);
    sleep(secs(1)).await;

    let expected = [
        "c ended",
        "b ended",
        "a ended",
        "boss ended",
        "boss starts",
        "a starts",
        "a is up",
        "b starts",
        "b is up",
        "c starts",
        "c is up",
        "boss is up",
    ];
    assert_eq!(harness.take_matching(&LIFECYCLE_EVENTS), expected);
    assert_eq!(harness.instance("a").await, 1, "expected a new actor");
}

#[tokio::test(start_paused = true)]
async fn sibling_finishes_current_message_within_its_grace() {
    let system = System::new("order");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_all())
        .child(spec("a"))
        .child(spec("b").stop_grace(ms(500)));
    harness.spawn(&system, &parent).await;
    harness.tell("b", Command::Work(ms(400)));
    harness.tell("b", Command::Log(7));

    sleep(ms(1)).await;
    harness.take_log();
    harness.tell("a", Command::Fail);
    sleep(secs(2)).await;

    let lines = harness.take_matching(&["worked", "ended", "starts", "7"]);
    let expected = [
        "b worked", "b ended", "a ended", "a starts", "b starts", "b 7",
    ];
    assert_eq!(lines, expected, "queued messages should be kept");
}

#[tokio::test(start_paused = true)]
async fn sibling_exceeding_its_grace_is_cancelled_at_its_await() {
    let system = System::new("order");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_all())
        .child(spec("a"))
        .child(spec("b").stop_grace(ms(100)));
    harness.spawn(&system, &parent).await;

    let b = harness.actor("b");
    let response = tokio::spawn(async move {
        let slow_command = |reply: Reply<u32>| {
            exec(move |_| {
                Box::pin(async move {
                    tokio::time::sleep(secs(3_600)).await;
                    reply.send(1);
                    Ok(())
                })
            })
        };

        b.ask(slow_command).await
    });

    sleep(ms(1)).await;
    harness.tell("b", Command::Log(7));
    harness.take_log();
    harness.tell("a", Command::Fail);
    sleep(ms(90)).await;
    assert_eq!(
        harness.take_matching(&["dropped"]),
        [""; 0],
        "b should still be within its grace period"
    );

    sleep(ms(200)).await;
    let lines = harness.take_matching(&["ended", "dropped", "starts", "7"]);

    let expected = [
        "b dropped",
        "a ended",
        "a dropped",
        "a starts",
        "b starts",
        "b 7",
    ];
    assert_eq!(lines, expected, "b should be dropped without `stopped`");

    let answer = response.await.expect("no panic");
    assert!(matches!(answer, Err(AskError::Killed)), "{answer:?}");
    assert_eq!(system.dead_letter_counts().killed, 1);
    assert_eq!(harness.instance("b").await, 2);
}

#[tokio::test(start_paused = true)]
async fn each_child_has_its_own_grace_when_the_parent_stops() {
    let system = System::new("order");
    let harness = Harness::default();
    let parent = spec("boss")
        .child(spec("a").stop_grace(secs(60)))
        .child(spec("b").stop_grace(ms(50)));
    let parent = harness.spawn(&system, &parent.stop_grace(ms(10))).await;
    harness.tell("a", Command::Work(secs(30)));
    harness.tell("b", Command::Work(secs(30)));
    sleep(ms(1)).await;

    parent.stop();
    let reason = parent.terminated().await;
    assert!(matches!(reason, StopReason::Stopped), "{reason}");

    let lines = harness.take_matching(&["worked", "ended"]);
    assert_eq!(
        lines,
        ["a worked", "a ended", "boss ended"],
        "only b should be killed"
    );

    system.shutdown().await.expect("no actor is abandoned");
}
