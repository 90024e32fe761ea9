//! Message delivery when a handler fails and the actor is restarted, stopped or resumed, escalates,
//! or is already stopping.

use greenroom::supervision::OnFailure;
use greenroom::{AskError, DeadLetterReason, Outcome};

use crate::delivery::recorder::HandlerAction;
use crate::delivery::scenario::{ASKS, Report, Scenario, TELLS, run_scenario};

async fn fail_with(decision: OnFailure) -> Report {
    run_scenario(Scenario::HandlerEnds(HandlerAction::Fail, decision)).await
}

#[track_caller]
fn assert_current_message_failed(report: &Report) {
    let DeadLetterReason::Failed(failure) = report.current_dead_letter() else {
        panic!("{:?}", report.dead_letters)
    };
    assert_eq!(failure.to_string(), "failed after release");
    assert!(!report.handled.contains(&0));
}

#[track_caller]
fn assert_ask_failed(report: &Report) {
    let Err(error @ AskError::Failed(failure)) = &report.current_ask else {
        panic!("{:?}", report.current_ask)
    };
    assert_eq!(failure.to_string(), "failed after release");
    assert_eq!(error.outcome(), Outcome::Unknown);
}

#[track_caller]
pub(crate) fn assert_asks_stopped_immediately(report: &Report) {
    for result in &report.queued_asks {
        assert!(matches!(result, Err(AskError::Stopped)), "{result:?}");
    }
    assert!(
        report.asks_elapsed.as_millis() <= 1,
        "{:?}",
        report.asks_elapsed
    );
}

#[track_caller]
pub(crate) fn assert_asks_answered(report: &Report) {
    let answers: Vec<_> = report.queued_asks.iter().flatten().copied().collect();
    assert_eq!(answers, ASKS, "{:?}", report.queued_asks);
}

#[tokio::test(start_paused = true)]
async fn failure_with_restart_loses_current_message() {
    assert_current_message_failed(&fail_with(OnFailure::Restart).await);
}

#[tokio::test(start_paused = true)]
async fn failure_with_restart_fails_current_ask() {
    assert_ask_failed(&fail_with(OnFailure::Restart).await);
}

#[tokio::test(start_paused = true)]
async fn failure_with_restart_keeps_queued_tells() {
    fail_with(OnFailure::Restart).await.assert_handled(TELLS);
}

#[tokio::test(start_paused = true)]
async fn failure_with_restart_keeps_queued_asks_in_order() {
    let report = fail_with(OnFailure::Restart).await;
    assert_asks_answered(&report);
    assert_eq!(report.handled, [1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn failure_with_restart_queues_later_sends() {
    assert!(fail_with(OnFailure::Restart).await.late_tell_was_handled());
}

#[tokio::test(start_paused = true)]
async fn panic_with_restart_behaves_like_an_error() {
    let report = run_scenario(Scenario::HandlerEnds(
        HandlerAction::Panic,
        OnFailure::Restart,
    ))
    .await;
    assert!(matches!(&report.current_ask, Err(AskError::Failed(f)) if f.is_panic()));
    assert!(matches!(report.current_dead_letter(), DeadLetterReason::Failed(f) if f.is_panic()));
    assert_eq!(report.handled, [1, 2, 3, 4, 5]);
    assert_eq!(report.dead_letters.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn failure_without_restart_loses_current_message() {
    assert_current_message_failed(&fail_with(OnFailure::Stop).await);
}

#[tokio::test(start_paused = true)]
async fn failure_without_restart_fails_current_ask() {
    assert_ask_failed(&fail_with(OnFailure::Stop).await);
}

#[tokio::test(start_paused = true)]
async fn failure_without_restart_dead_letters_queued_tells() {
    let report = fail_with(OnFailure::Stop).await;
    assert_eq!(report.stopped_dead_letters(), [1, 2, 3, 4]);
    assert_eq!(report.handled, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn failure_without_restart_fails_queued_asks_immediately() {
    assert_asks_stopped_immediately(&fail_with(OnFailure::Stop).await);
}

#[tokio::test(start_paused = true)]
async fn failure_without_restart_refuses_later_sends() {
    let report = fail_with(OnFailure::Stop).await;
    assert_eq!(report.late_tell, Err("stopped, message returned"));
}

#[tokio::test(start_paused = true)]
async fn escalation_loses_current_message() {
    assert_current_message_failed(&fail_with(OnFailure::Escalate).await);
}

#[tokio::test(start_paused = true)]
async fn escalation_fails_current_ask() {
    assert_ask_failed(&fail_with(OnFailure::Escalate).await);
}

#[tokio::test(start_paused = true)]
async fn escalation_dead_letters_queued_tells() {
    let report = fail_with(OnFailure::Escalate).await;
    assert_eq!(report.stopped_dead_letters(), [1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn escalation_fails_queued_asks_immediately() {
    assert_asks_stopped_immediately(&fail_with(OnFailure::Escalate).await);
}

#[tokio::test(start_paused = true)]
async fn escalation_refuses_later_sends() {
    let report = fail_with(OnFailure::Escalate).await;
    assert_eq!(report.late_tell, Err("stopped, message returned"));
}

#[tokio::test(start_paused = true)]
async fn resumed_failure_loses_current_message() {
    assert_current_message_failed(&fail_with(OnFailure::Resume).await);
}

#[tokio::test(start_paused = true)]
async fn resumed_failure_fails_current_ask() {
    assert_ask_failed(&fail_with(OnFailure::Resume).await);
}

#[tokio::test(start_paused = true)]
async fn resumed_failure_keeps_queued_tells() {
    fail_with(OnFailure::Resume).await.assert_handled(TELLS);
}

#[tokio::test(start_paused = true)]
async fn resumed_failure_keeps_queued_asks() {
    let report = fail_with(OnFailure::Resume).await;
    assert_asks_answered(&report);
    assert!(report.asks_elapsed.as_millis() <= 1, "expected no backoff");
}

#[tokio::test(start_paused = true)]
async fn resumed_failure_queues_later_sends() {
    assert!(fail_with(OnFailure::Resume).await.late_tell_was_handled());
}

/// Fails a handler after `stop()` and after `ctx.stop()`. Without the stop request, the actor would
/// be restarted in both cases.
async fn fail_while_stopping() -> [Report; 2] {
    let self_stop = Scenario::HandlerEnds(HandlerAction::FinishAndFail, OnFailure::Restart);
    [
        run_scenario(Scenario::Stop(Some(HandlerAction::Fail))).await,
        run_scenario(self_stop).await,
    ]
}

#[tokio::test(start_paused = true)]
async fn failure_while_stopping_loses_current_message() {
    let reports = fail_while_stopping().await;
    reports.iter().for_each(assert_current_message_failed);
}

#[tokio::test(start_paused = true)]
async fn failure_while_stopping_fails_current_ask() {
    fail_while_stopping()
        .await
        .iter()
        .for_each(assert_ask_failed);
}

#[tokio::test(start_paused = true)]
async fn failure_while_stopping_dead_letters_queued_tells() {
    for report in fail_while_stopping().await {
        assert_eq!(report.stopped_dead_letters(), [1, 2, 3, 4]);
        assert_eq!(report.handled, [0; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn failure_while_stopping_fails_queued_asks_immediately() {
    let reports = fail_while_stopping().await;
    reports.iter().for_each(assert_asks_stopped_immediately);
}

#[tokio::test(start_paused = true)]
async fn failure_while_stopping_refuses_later_sends() {
    for report in fail_while_stopping().await {
        assert_eq!(report.late_tell, Err("stopped, message returned"));
    }
}
