//! User error types that panic in `Drop` or `Display`.

use std::fmt;

use greenroom::prelude::*;

use crate::support::*;

/// An error that panics when dropped.
#[derive(Debug)]
struct PanicOnDrop;

impl Drop for PanicOnDrop {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            panic!("injected drop panic");
        }
    }
}

impl fmt::Display for PanicOnDrop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("panics on drop")
    }
}

impl std::error::Error for PanicOnDrop {}

/// An error that panics when formatted with `Display`.
#[derive(Debug)]
struct PanicOnDisplay;

impl fmt::Display for PanicOnDisplay {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("injected display panic");
    }
}

impl std::error::Error for PanicOnDisplay {}

#[tokio::test(start_paused = true)]
async fn error_that_panics_on_drop_harms_neither_child_nor_parent() {
    let system = System::new("errors");
    let harness = Harness::default();
    harness.spawn(&system, &spec("p").child(spec("a"))).await;

    for instance in 2..5 {
        harness.tell("a", exec(|_| Box::pin(async { Err(PanicOnDrop.into()) })));
        assert_eq!(harness.instance("a").await, instance);
    }

    // The restart signals are coalesced: the hook receives the last failure and the parent drops
    // the others.
    harness.tell("p", Command::Work(secs(1)));
    sleep(ms(1)).await;
    harness.tell("a", exec(|_| Box::pin(async { Err(PanicOnDrop.into()) })));
    harness.tell("a", exec(|_| Box::pin(async { Err(PanicOnDrop.into()) })));
    sleep(secs(2)).await;
    assert_eq!(harness.instance("a").await, 6);
    assert_eq!(harness.instance("p").await, 1);

    system.shutdown().await.expect("clean shutdown");
}

#[test]
fn error_that_panics_on_display_gets_placeholder_text() {
    let failure = Failure::from(PanicOnDisplay);
    assert_eq!(
        failure.to_string(),
        "error whose `Display` implementation panicked"
    );
    assert!(failure.downcast_ref::<PanicOnDisplay>().is_some());

    let reason = StopReason::Failed(failure);
    assert_eq!(
        reason.to_string(),
        "failed: error whose `Display` implementation panicked"
    );
}
