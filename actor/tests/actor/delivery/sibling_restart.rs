//! Message delivery when a sibling's failure restarts the actor, and the current handler either
//! finishes within the grace period or exceeds it.

use greenroom::{AskError, DeadLetterReason, Outcome};

use crate::delivery::failure::assert_asks_answered;
use crate::delivery::scenario::{Report, STOP_GRACE, Scenario, TELLS, run_scenario};

async fn within_grace() -> Report {
    run_scenario(Scenario::SiblingFails { within_grace: true }).await
}

async fn beyond_grace() -> Report {
    run_scenario(Scenario::SiblingFails {
        within_grace: false,
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn sibling_restart_lets_current_message_finish() {
    let report = within_grace().await;
    assert_eq!(report.handled.first(), Some(&0));
    assert!(
        report
            .dead_letters
            .iter()
            .all(|dead_letter| dead_letter.variant != "Block")
    );
}

#[tokio::test(start_paused = true)]
async fn sibling_restart_lets_current_ask_be_answered() {
    assert!(matches!(within_grace().await.current_ask, Ok(0)));
}

#[tokio::test(start_paused = true)]
async fn sibling_restart_keeps_queued_tells() {
    within_grace().await.assert_handled(TELLS);
}

#[tokio::test(start_paused = true)]
async fn sibling_restart_keeps_queued_asks_in_order() {
    let report = within_grace().await;
    assert_asks_answered(&report);
    assert_eq!(report.handled, [0, 1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn sibling_restart_queues_later_sends() {
    assert!(within_grace().await.late_tell_was_handled());
}

#[tokio::test(start_paused = true)]
async fn sibling_restart_past_grace_drops_current_message() {
    let report = beyond_grace().await;
    assert!(matches!(
        report.current_dead_letter(),
        DeadLetterReason::Killed
    ));
    assert!(!report.handled.contains(&0));
}

#[tokio::test(start_paused = true)]
async fn sibling_restart_past_grace_fails_current_ask() {
    let report = beyond_grace().await;
    let Err(error @ AskError::Killed) = report.current_ask else {
        panic!("{:?}", report.current_ask)
    };
    assert_eq!(error.outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn sibling_restart_past_grace_keeps_queued_messages() {
    let report = beyond_grace().await;
    report.assert_handled(TELLS);
    assert_asks_answered(&report);
    assert!(report.asks_elapsed >= STOP_GRACE);
    assert_eq!(report.handled, [1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn sibling_restart_past_grace_queues_later_sends() {
    assert!(beyond_grace().await.late_tell_was_handled());
}
