//! Message delivery when a handler fails and the actor is restarted, stopped or resumed, escalates,
//! or is already stopping. Each test checks one row of the delivery table.

use greenroom::supervision::OnFailure;
use greenroom::{AskError, DeadLetterReason, Outcome};

use crate::delivery::scenario::{ASKS, Report, Scenario, run_scenario};
use crate::support::HandlerAction;

async fn fail_with(decision: OnFailure) -> Report {
    run_scenario(Scenario::HandlerEnds(HandlerAction::Fail, decision)).await
}

/// Asserts that the current message is a dead letter, and that its ask has failed.
#[track_caller]
fn assert_current_message_failed(report: &Report) {
    let DeadLetterReason::Failed(failure) = report.current_dead_letter() else {
        panic!("{:?}", report.dead_letters)
    };

    assert_eq!(failure.to_string(), "failed after release");
    assert!(!report.handled.contains(&0));

    let Err(error @ AskError::Failed(failure)) = &report.current_ask else {
        panic!("{:?}", report.current_ask)
    };

    assert_eq!(failure.to_string(), "failed after release");
    assert_eq!(error.outcome(), Outcome::Unknown);
}

#[track_caller]
pub(crate) fn assert_asks_answered(report: &Report) {
    let answers: Vec<_> = report.queued_asks.iter().flatten().copied().collect();
    assert_eq!(answers, ASKS, "{:?}", report.queued_asks);
}

/// Asserts that the queued messages and the later send were handled, in order.
#[track_caller]
fn assert_mailbox_kept(report: &Report) {
    assert_eq!(report.handled, [1, 2, 3, 4, 5]);
    assert_asks_answered(report);
    assert!(report.late_tell_was_handled());
}

/// Asserts that the queued messages are dead letters, that their asks have failed immediately, and
/// that the later send was refused.
#[track_caller]
pub(crate) fn assert_mailbox_dropped(report: &Report) {
    assert_eq!(report.stopped_dead_letters(), [1, 2, 3, 4]);
    assert_eq!(report.handled, [0; 0]);

    for result in &report.queued_asks {
        assert!(matches!(result, Err(AskError::Stopped)), "{result:?}");
    }

    let elapsed = report.asks_elapsed;
    assert!(elapsed.as_millis() <= 1, "{elapsed:?}");
    assert_eq!(report.late_tell, Err("stopped, message returned"));
}

#[tokio::test(start_paused = true)]
async fn failure_with_restart_loses_only_the_current_message() {
    let report = fail_with(OnFailure::Restart).await;
    assert_current_message_failed(&report);
    assert_mailbox_kept(&report);
}

#[tokio::test(start_paused = true)]
async fn panic_with_restart_behaves_like_an_error() {
    let panic = Scenario::HandlerEnds(HandlerAction::Panic, OnFailure::Restart);
    let report = run_scenario(panic).await;
    assert!(matches!(&report.current_ask, Err(AskError::Failed(f)) if f.is_panic()));
    assert!(matches!(report.current_dead_letter(), DeadLetterReason::Failed(f) if f.is_panic()));
    assert_mailbox_kept(&report);
    assert_eq!(report.dead_letters.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn failure_without_restart_loses_all_messages() {
    let report = fail_with(OnFailure::Stop).await;
    assert_current_message_failed(&report);
    assert_mailbox_dropped(&report);
}

#[tokio::test(start_paused = true)]
async fn escalation_loses_all_messages() {
    let report = fail_with(OnFailure::Escalate).await;
    assert_current_message_failed(&report);
    assert_mailbox_dropped(&report);
}

#[tokio::test(start_paused = true)]
async fn resumed_failure_loses_only_the_current_message() {
    let report = fail_with(OnFailure::Resume).await;
    assert_current_message_failed(&report);
    assert_mailbox_kept(&report);
    assert!(report.asks_elapsed.as_millis() <= 1, "expected no backoff");
}

/// The handler fails after `stop()` and after `ctx.stop()`. Without the stop request, the actor
/// would be restarted in both cases.
#[tokio::test(start_paused = true)]
async fn failure_while_stopping_loses_only_the_current_message() {
    let report = run_scenario(Scenario::Stop(Some(HandlerAction::Fail))).await;
    assert_current_message_failed(&report);
    assert_eq!(report.handled, [1, 2, 3, 4]);
    assert_asks_answered(&report);
    assert_eq!(report.late_tell, Err("stopped, message returned"));
}

#[tokio::test(start_paused = true)]
async fn failure_after_self_stop_loses_all_messages() {
    let scenario = Scenario::HandlerEnds(HandlerAction::FinishAndFail, OnFailure::Restart);
    let report = run_scenario(scenario).await;
    assert_current_message_failed(&report);
    assert_mailbox_dropped(&report);
}
