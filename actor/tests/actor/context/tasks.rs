//! Tasks owned by an actor.

use std::sync::Arc;

use greenroom::prelude::*;

use crate::support::*;

async fn setup() -> (System, Harness) {
    let system = System::new("tasks");
    let harness = Harness::default();
    harness.spawn(&system, &spec("a")).await;
    harness.take_log();
    (system, harness)
}

/// Returns a command that pipes `Log(number)` to the actor after `delay`. If `number` is 13 the
/// task panics, and the actor logs 99 instead.
fn pipe(delay: std::time::Duration, number: u32) -> Command {
    exec(move |ctx| {
        let future = async move {
            tokio::time::sleep(delay).await;
            assert!(number != 13, "injected panic");
            number
        };
        ctx.pipe_to_self(future, |result| Command::Log(result.unwrap_or(99)))
            .expect("task spawns");

        Box::pin(async { Ok(()) })
    })
}

#[tokio::test(start_paused = true)]
async fn task_results_and_panics_arrive_as_messages() {
    let (_system, harness) = setup().await;
    harness.tell("a", pipe(secs(2), 2));
    harness.tell("a", pipe(secs(3), 13));
    harness.tell("a", pipe(secs(1), 1));
    sleep(secs(4)).await;
    assert_eq!(harness.take_log(), ["a 1", "a 2", "a 99"]);
    assert_eq!(harness.instance("a").await, 1);
}

#[tokio::test(start_paused = true)]
async fn tasks_are_aborted_with_their_instance() {
    for command in [Command::Fail, Command::Panic, Command::Finish] {
        let (_system, harness) = setup().await;
        let alive = Arc::new(());
        let held = Arc::clone(&alive);
        let harness_clone = harness.clone();
        harness.tell(
            "a",
            exec(move |ctx| {
                let task = async move {
                    let _held = held;
                    tokio::time::sleep(secs(1)).await;
                    harness_clone.log("task finished");
                };
                ctx.spawn_task(task).expect("task spawns");

                Box::pin(async { Ok(()) })
            }),
        );

        harness.tell("a", pipe(secs(1), 1));
        sleep(ms(1)).await;
        assert_eq!(Arc::strong_count(&alive), 2);

        harness.tell("a", command);
        sleep(secs(5)).await;
        assert_eq!(Arc::strong_count(&alive), 1);
        assert_eq!(harness.take_matching(&["task finished", "a 1"]), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn result_queued_for_previous_instance_becomes_stale_dead_letter() {
    let (system, harness) = setup().await;
    harness.tell("a", pipe(secs(1), 1));
    harness.tell("a", Command::Log(2));

    harness.tell(
        "a",
        exec(|_| {
            Box::pin(async {
                tokio::time::sleep(secs(2)).await;
                Err(Failure::message("injected failure"))
            })
        }),
    );

    sleep(secs(5)).await;
    assert_eq!(harness.instance("a").await, 2);
    assert_eq!(harness.take_matching(&["a 1", "a 2"]), ["a 2"]);

    let counts = system.dead_letter_counts();
    assert_eq!((counts.stale, counts.failed, counts.total()), (1, 1, 2));
}

#[tokio::test(start_paused = true)]
async fn result_awaiting_capacity_becomes_stale_on_restart() {
    let system = System::new("tasks");
    let harness = Harness::default();
    let a = system
        .spawn("a", harness.factory(&spec("a")))
        .mailbox(|m| m.capacity(1));
    let a = a.await.expect("actor starts");
    let command = exec(|ctx| {
        ctx.pipe_to_self(tokio::time::sleep(ms(9)), |_| Command::Log(1))
            .expect("task spawns");

        // Unlike the result, the item is never produced, so it is no dead letter.
        let delayed = futures::stream::once(tokio::time::sleep(ms(9)));
        ctx.attach_stream(Box::pin(delayed), |_| Command::Log(2))
            .expect("stream attaches");
        Box::pin(async {
            tokio::time::sleep(secs(1)).await;
            Err(Failure::message("injected failure"))
        })
    });

    a.try_tell(command).expect("tell succeeds");
    sleep(ms(1)).await;
    a.try_tell(Command::Log(3)).expect("tell succeeds");
    sleep(secs(2)).await;
    assert_eq!(harness.take_matching(&["a 1", "a 2", "a 3"]), ["a 3"]);

    let counts = system.dead_letter_counts();
    assert_eq!((counts.stale, counts.failed, counts.total()), (1, 1, 2));
}

#[tokio::test(start_paused = true)]
async fn resumed_instance_keeps_its_tasks_and_results() {
    let system = System::builder("tasks")
        .supervision(one_for_one().on_failure(|_| greenroom::supervision::OnFailure::Resume))
        .build();
    let harness = Harness::default();
    harness.spawn(&system, &spec("a")).await;
    harness.tell("a", pipe(secs(1), 1));
    harness.tell("a", Command::Fail);
    sleep(secs(2)).await;
    assert_eq!(harness.count("a 1"), 1);
    assert_eq!(system.dead_letter_counts().stale, 0);
}

#[tokio::test(start_paused = true)]
async fn task_result_waits_for_mailbox_capacity() {
    let system = System::new("tasks");
    let harness = Harness::default();
    let a = system
        .spawn("a", harness.factory(&spec("a")))
        .mailbox(|m| m.capacity(1));
    let a = a.await.expect("actor starts");
    for number in 1..=5 {
        a.tell(pipe(secs(1), number)).await.expect("tell succeeds");
        tokio::task::yield_now().await;
    }

    a.tell(Command::Work(secs(10)))
        .await
        .expect("tell succeeds");
    sleep(ms(1)).await;
    a.try_tell(Command::Log(6)).expect("tell succeeds");
    sleep(secs(9)).await;
    assert_eq!(harness.take_matching(&["a 1"]), [""; 0]);

    sleep(secs(2)).await;
    let expected = ["a 6", "a 1", "a 2", "a 3", "a 4", "a 5"];

    let notes: Vec<_> = harness
        .take_log()
        .into_iter()
        .filter(|line| line.len() == 3)
        .collect();
    assert_eq!(notes, expected);
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn task_result_for_stopping_actor_is_handled() {
    let (system, harness) = setup().await;
    harness.tell("a", pipe(secs(1), 1));
    harness.tell("a", Command::Work(secs(3)));
    sleep(ms(1)).await;

    let a = harness.actor("a");
    a.stop();
    a.terminated().await;
    assert_eq!(
        harness.take_matching(&["a 1", "worked"]),
        ["a worked", "a 1"]
    );
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn task_result_for_closed_mailbox_is_a_dead_letter_and_lost_work() {
    let (system, harness) = setup().await;
    let stop_and_wait = exec(|ctx| {
        ctx.stop();
        Box::pin(async {
            sleep(secs(2)).await;
            Ok(())
        })
    });
    harness.tell("a", pipe(secs(1), 1));
    harness.tell("a", stop_and_wait);

    let error = system.shutdown().await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "actors lost work: /user/a (cancelled tasks: 1)"
    );

    sleep(ms(1)).await;
    let counts = system.dead_letter_counts();
    assert_eq!((counts.stopped, counts.total()), (1, 1), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn task_result_waits_for_capacity_under_any_overflow_policy() {
    for overflow in [Overflow::Reject, Overflow::DropNewest, Overflow::DropOldest] {
        let system = System::new("tasks");
        let harness = Harness::default();
        let a = system
            .spawn("a", harness.factory(&spec("a")))
            .mailbox(move |m| m.capacity(1).overflow(overflow));
        let a = a.await.expect("actor starts");
        a.tell(pipe(secs(1), 1)).await.expect("tell succeeds");
        sleep(ms(1)).await;
        a.tell(Command::Work(secs(3))).await.expect("tell succeeds");

        sleep(ms(1)).await;
        a.tell(Command::Log(2)).await.expect("tell succeeds");
        sleep(secs(5)).await;
        assert_eq!(harness.take_matching(&["a 1", "a 2"]), ["a 2", "a 1"]);
        assert_eq!(system.dead_letter_counts().total(), 0, "{overflow:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn task_panic_does_not_fail_the_actor() {
    let (_system, harness) = setup().await;
    harness.tell(
        "a",
        exec(|ctx| {
            ctx.spawn_task(async { panic!("task panic") })
                .expect("task spawns");
            ctx.pipe_to_self(async {}, |_| panic!("map panic"))
                .expect("task spawns");
            Box::pin(async { Ok(()) })
        }),
    );

    sleep(secs(1)).await;
    assert_eq!(harness.instance("a").await, 1);
}

#[tokio::test(start_paused = true)]
async fn aborting_one_task_leaves_others_running() {
    let (_system, harness) = setup().await;
    harness.tell(
        "a",
        exec(|ctx| {
            let delayed = async { tokio::time::sleep(secs(1)).await };
            let task = ctx
                .pipe_to_self(delayed, |_| Command::Log(1))
                .expect("task spawns");
            task.abort();

            Box::pin(async { Ok(()) })
        }),
    );

    harness.tell("a", pipe(secs(1), 2));
    sleep(secs(2)).await;
    assert_eq!(harness.take_log(), ["a 2"]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn task_limit_rejects_spawns_until_tasks_finish() {
    let (_system, harness) = setup().await;
    harness.tell(
        "a",
        exec(|ctx| {
            Box::pin(async move {
                for _ in 0..100_000 {
                    ctx.spawn_task(async { tokio::time::sleep(secs(1)).await })?;
                }

                assert!(ctx.spawn_task(async {}).is_err());
                tokio::time::sleep(secs(2)).await;
                ctx.spawn_task(async {})?;
                Ok(())
            })
        }),
    );

    sleep(secs(3)).await;
    assert_eq!(harness.instance("a").await, 1);
}
