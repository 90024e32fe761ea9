//! Each way in which a task, a message or a saga can end.

use greenroom::durable::TaskState;
use greenroom::resilience::{Classification, RetryConfig};
use greenroom::saga::SagaError;
use greenroom::testkit::ClusterFault::Crash;

use super::Action::{Ask, Cancel, Replace, Run, RunLimited, RunUnnamed, StartSaga};
use super::*;
use crate::ledger::assert_error;

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn each_end_of_a_task_reaches_its_handler_and_is_listed() {
    run(1, 1, async |rig| {
        rig.act(
            0,
            ["fail", "hang", "large", "ok", "refuse"].map(|name| (name, Run(name.into()))),
        )
        .await;
        sleep(SECOND).await;

        let app = rig.sim.node(0).await;
        let failing = app.runtime.failing_tasks(10).await.unwrap();
        let failing: Vec<_> = failing
            .iter()
            .map(|task| (&*task.name, task.attempts, task.error.as_deref()))
            .collect();
        assert_eq!(failing, [("fail", 1, Some("1"))]);

        rig.expect(&[
            "fail: failed too often: 3",
            "hang: failed too often: the attempt has exceeded `attempt_timeout`",
            "large: completed, but the result is lost",
            "ok: ok",
            "refuse: refused: no",
        ])
        .await;
        assert_eq!(app.runtime.failing_tasks(10).await, Ok(Vec::new()));

        let tasks = app.runtime.tasks_of("workers", "0", 10).await.unwrap();
        assert_eq!(
            (
                tasks.len(),
                &*tasks[0].name,
                tasks[0].state,
                tasks[0].attempts
            ),
            (5, "hang", TaskState::Exhausted, 3)
        );

        rig.sim.fast_forward(90_000 * SECOND).await;
        sleep(35 * SECOND).await;
        assert_eq!(
            rig.sim
                .retry(async |app| app.runtime.tasks_of("workers", "0", 10).await)
                .await,
            []
        );
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn cancellation_and_replacement_say_whether_an_attempt_has_begun() {
    for (action, others) in [(Cancel, &[][..]), (Replace("new".into()), &["new"])] {
        run(1, 1, async |rig| {
            // The third waits for a permit.
            let names = ["a", "b", "c"];
            rig.act(0, names.map(|name| (name, RunLimited("ann".into()))))
                .await;
            sleep(SECOND / 20).await;
            rig.act(0, names.map(|name| (name, action.clone()))).await;
            rig.sim.settle().await;

            let (results, errors): (Vec<_>, Vec<_>) = rig
                .outcomes(0)
                .await
                .into_iter()
                .map(|outcome| outcome.1)
                .partition(Result::is_ok);
            assert_eq!(
                errors,
                [true, true, false].map(|may_have_run| Err(TaskError::Cancelled { may_have_run }))
            );
            assert_eq!(
                results.into_iter().flatten().collect::<Vec<_>>(),
                others.repeat(3)
            );
            assert!(
                rig.world.lock().spans.is_empty(),
                "the attempts are dropped"
            );
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn large_replies_and_panics_of_dropped_attempts_still_have_an_outcome() {
    run(1, 1, async |rig| {
        greenroom::testkit::expect_panic("dropped");

        rig.act(
            0,
            [
                ("a", Ask("large".into())),
                ("c", Run("panic".into())),
                ("d", Run("panic".into())),
            ],
        )
        .await;

        // Without a request ID, which would store the text a second time.
        let large = vec![("b".into(), Ask("x".repeat(600_000)))];
        rig.sim
            .node(0)
            .await
            .workers
            .get(&0)
            .act(large)
            .await
            .unwrap();

        sleep(SECOND).await;
        rig.act(0, [("d", Cancel)]).await;

        rig.expect(&[
            "a: completed, but",
            "b: xxx",
            "c: failed too often",
            "d: cancelled, but",
        ])
        .await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn retries_of_tasks_messages_and_steps_survive_restarts() {
    run(1, 1, async |rig| {
        let fail = || "fail".to_owned();
        rig.act(
            0,
            [
                ("message", Ask(fail())),
                ("step", StartSaga(fail(), 1)),
                ("task", Run(fail())),
            ],
        )
        .await;

        for _ in 0..12 {
            sleep(3 * SECOND).await;
            rig.sim.inject_for(Crash(0), SECOND / 10).await;
        }

        for name in ["message", "step", "task"] {
            let attempts = &rig.world.lock().attempts[name];
            assert_eq!(attempts.len(), 3, "{name}");
            assert!(
                attempts.is_sorted_by(|a, b| b.0 - a.0 >= BACKOFF / 2 && a.1 == b.1),
                "{name}"
            );
        }

        let parked = rig
            .sim
            .retry(async |app| app.runtime.parked(10).await)
            .await;
        assert!(
            rig.sim
                .retry(async |app| app.runtime.discard_parked(&parked[0].id).await)
                .await
        );

        rig.expect(&[
            "message: cancelled before",
            "step: refused: step `check` failed too often",
            "task: failed too often",
        ])
        .await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn outcomes_wait_for_a_handler_that_fails_without_running_again() {
    run(1, 1, async |rig| {
        rig.world.lock().refuses_outcomes = true;
        rig.act(
            0,
            [
                ("a", Run("ok".into())),
                ("b", Ask("ok".into())),
                ("c", Ask("refuse".into())),
                ("d", StartSaga("d".into(), 1)),
            ],
        )
        .await;

        sleep(4 * BACKOFF).await;
        rig.sim.inject_for(Crash(0), SECOND).await;
        rig.world.lock().refuses_outcomes = false;

        let parked = rig
            .sim
            .retry(async |app| app.runtime.parked(10).await)
            .await;
        assert_eq!(parked.len(), 4);

        for message in parked {
            rig.sim
                .retry(async |app| app.runtime.retry_parked(&message.id).await)
                .await;
        }

        rig.expect(&[
            "a: ok",
            "b: ok",
            "c: refused: 7",
            "d: refused: signal `paid`",
        ])
        .await;
        assert_eq!(
            ["a", "message"].map(|name| rig.world.lock().attempts[name].len()),
            [1, 2]
        );
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn signal_finds_a_committed_start_and_its_saga_answers_once_under_random_faults() {
    run(3, 2, async |rig| {
        let signal = async |id: &str| {
            let send = async |app: &App| match app.orders.signal(id, PAID, id.to_owned()).await {
                Err(SagaError::NotFound(_)) => Ok(false),
                result => result.map(|()| true),
            };
            rig.sim.retry(send).await
        };

        let orders = async |key: u32| {
            sleep(key * SECOND / 5).await;
            let start = || StartSaga(key.to_string(), 3_600);
            rig.act(key, [("first", start()), ("second", start())])
                .await;
            assert!(signal(&key.to_string()).await);
        };

        let orders = futures::future::join_all((0..20).map(orders));
        tokio::join!(biased; rig.sim.inject_random_faults(4 * SECOND), orders);
        rig.sim.settle().await;
        assert!(!signal("unknown").await);

        for key in 0..20 {
            let duplicate = TaskError::Refused(format!("saga orders/{key} exists already"));
            assert_eq!(
                rig.outcomes(key).await,
                [
                    ("first".into(), Ok(key.to_string())),
                    ("second".into(), Err(duplicate))
                ]
            );
        }
    });
}

#[tokio::test]
async fn error_of_a_pipeline_follows_its_classification() {
    let pipeline = Pipeline::builder("bank").build().unwrap();
    for (classification, expected) in [
        (Classification::Ignored, StepError::refused("error")),
        (Classification::Refused, StepError::unknown("error")),
        (Classification::Unknown, StepError::unknown("error")),
    ] {
        let call = pipeline
            .call_builder()
            .classify(move |_: &Result<(), &str>| classification);
        assert_eq!(
            StepError::from(call.call(|| async { Err("error") }).await.unwrap_err()),
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn error_of_a_pipeline_is_no_refusal_after_an_attempt_with_an_unknown_outcome() {
    let pipeline = Pipeline::builder("bank").retry(RetryConfig::new(TASK_BACKOFF));
    let pipeline = pipeline.idempotent().build().unwrap();
    let classify = |result: &Result<(), &str>| match result {
        Err("409") => Classification::Ignored,
        _ => Classification::Unknown,
    };

    let replies = Mutex::new(vec!["409", "timeout"]);
    let call = pipeline.call_builder().classify(classify);
    let error = call.call(|| async { Err(replies.lock().pop().unwrap()) });
    let error = StepError::from(error.await.unwrap_err());
    assert_eq!(error, StepError::unknown("409"));
}

#[test]
fn start_never_cancels_a_pending_task() {
    run(1, 1, async |rig| {
        let slow = || "slow".to_owned();
        rig.act(0, [("a", Run(slow())), ("b", RunUnnamed(slow()))])
            .await;
        rig.act(0, [("b", RunUnnamed(slow())), ("b", RunUnnamed(slow()))])
            .await;

        let worker = rig.sim.node(0).await.workers.get(&0);
        let refused = worker.act(vec![("a".into(), Run(slow()))]).await;
        assert_error(refused, "the task \"a\" is still pending");

        rig.expect(&["a: slow", "b: slow", "b: slow", "b: slow"])
            .await;
    });
}
