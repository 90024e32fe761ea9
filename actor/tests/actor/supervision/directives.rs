//! The decisions that an `on_failure` closure can return.

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, RestartType};

use crate::support::*;

async fn setup(decision: OnFailure, kind: RestartType) -> (System, Harness) {
    let system = System::new("directives");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_one().on_failure(move |_| decision))
        .child(spec("a").restart(kind));
    harness.spawn(&system, &parent).await;

    (system, harness)
}

#[tokio::test(start_paused = true)]
async fn resume_after_error_keeps_instance_and_queued_messages() {
    let (system, harness) = setup(OnFailure::Resume, RestartType::Transient).await;
    for _ in 0..100 {
        harness.tell("a", Command::Fail);
    }

    harness.tell("a", Command::Log(1));
    assert_eq!(harness.instance("a").await, 1);
    assert_eq!(harness.count("a 1"), 1);
    assert_eq!(harness.count("a starts"), 1);
    assert_eq!(system.dead_letter_counts().failed, 100);
}

#[tokio::test(start_paused = true)]
async fn resume_after_a_panic_restarts() {
    let (_system, harness) = setup(OnFailure::Resume, RestartType::Transient).await;
    harness.tell("a", Command::Panic);
    harness.tell("a", Command::Log(1));
    assert_eq!(harness.instance("a").await, 2);
    assert_eq!(harness.count("a 1"), 1, "queued messages should be kept");
    assert_eq!(harness.count("a ended"), 0, "`stopped` should not run");
}

#[tokio::test(start_paused = true)]
async fn resume_does_not_apply_to_self_stopped_permanent_child() {
    let (_system, harness) = setup(OnFailure::Resume, RestartType::Permanent).await;
    harness.tell("a", Command::Finish);
    assert_eq!(harness.instance("a").await, 2);
    assert_eq!(harness.instance("a").await, 2, "expected a single restart");
}

#[tokio::test(start_paused = true)]
async fn resume_keeps_timers_and_children() {
    let (_system, harness) = setup(OnFailure::Resume, RestartType::Transient).await;
    let factory = harness.factory(&spec("child"));
    harness.tell(
        "a",
        exec(move |ctx| {
            Box::pin(async move {
                ctx.set_timer("t", ms(100), Command::Log(5))?;
                ctx.spawn("child", factory).await?;
                Err(Failure::message("injected failure"))
            })
        }),
    );

    sleep(secs(1)).await;
    assert_eq!(harness.count("a 5"), 1);
    assert_eq!(harness.count("child ended"), 0);
}

#[tokio::test(start_paused = true)]
async fn stop_terminates_the_child_with_its_failure() {
    let (system, harness) = setup(OnFailure::Stop, RestartType::Permanent).await;
    harness.tell("a", Command::Fail);
    harness.tell("a", Command::Log(1));

    let response = harness.actor("a").ask(Command::GetInstance).await;
    assert!(matches!(response, Err(AskError::Stopped)), "{response:?}");

    let reason = harness.actor("a").terminated().await;
    assert_eq!(
        reason.failure().expect("reason is a failure").to_string(),
        "injected failure"
    );
    assert_eq!(harness.count("a ends, failed: injected failure"), 1);

    let counts = system.dead_letter_counts();
    assert_eq!((counts.failed, counts.stopped), (1, 2), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn panicking_decider_falls_back_to_restart() {
    let system = System::new("directives");
    let harness = Harness::default();
    let parent = spec("boss")
        .strategy(one_for_one().on_failure(|_| panic!("injected decider panic")))
        .child(spec("a"));
    harness.spawn(&system, &parent).await;
    harness.tell("a", Command::Fail);
    assert_eq!(harness.instance("a").await, 2);
    assert_eq!(harness.instance("boss").await, 1);
}

#[tokio::test(start_paused = true)]
async fn failed_ask_returns_the_failure_and_becomes_a_dead_letter() {
    let (system, harness) = setup(OnFailure::Restart, RestartType::Transient).await;
    let mut dead_letters = system.dead_letters(8);

    let failing = |reply: Reply<()>| {
        exec(move |_| {
            Box::pin(async move {
                let _reply = reply;
                Err(Failure::message("injected failure"))
            })
        })
    };

    let answer = harness.actor("a").ask(failing).await;
    assert!(matches!(&answer, Err(AskError::Failed(f)) if f.to_string() == "injected failure"));

    let dead_letter = dead_letters.recv().await.expect("a dead letter arrives");
    assert_eq!(dead_letter.target.as_str(), "/user/boss/a");
    assert_eq!(
        dead_letter.reason.to_string(),
        "handler failed: injected failure"
    );
    assert!(
        dead_letter.take_message::<Command>().is_none(),
        "the handler should have consumed the message"
    );
}

#[tokio::test(start_paused = true)]
async fn strategy_set_at_runtime_applies_to_later_failures() {
    let (_system, harness) = setup(OnFailure::Resume, RestartType::Transient).await;
    harness.tell("a", Command::Fail);
    assert_eq!(harness.instance("a").await, 1);

    harness.tell(
        "boss",
        exec(|ctx| {
            ctx.supervise(one_for_one());
            Box::pin(async { Ok(()) })
        }),
    );

    harness.instance("boss").await;
    harness.tell("a", Command::Fail);
    assert_eq!(harness.instance("a").await, 2);
}
