//! Errors of the user's that do more than say what went wrong.

use std::fmt;

use greenroom::prelude::*;

use crate::support::*;

/// Panics when it is dropped.
#[derive(Debug)]
struct PanicOnDrop;

impl Drop for PanicOnDrop {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            panic!("dropped a bomb");
        }
    }
}

impl fmt::Display for PanicOnDrop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a bomb")
    }
}

impl std::error::Error for PanicOnDrop {}

/// Panics when it is to say what it is.
#[derive(Debug)]
struct PanicOnDisplay;

impl fmt::Display for PanicOnDisplay {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("no words");
    }
}

impl std::error::Error for PanicOnDisplay {}

#[tokio::test(start_paused = true)]
async fn error_that_panics_on_drop_harms_neither_child_nor_parent() {
    let (system, harness) = (System::new("errors"), Harness::default());
    harness.spawn(&system, &spec("p").child(spec("a"))).await;
    for instance in 2..5 {
        harness.tell("a", exec(|_| Box::pin(async { Err(PanicOnDrop.into()) })));
        assert_eq!(harness.instance("a").await, instance);
    }
    // Counted together: the hook is told of the last, the others are dropped by the parent.
    harness.tell("p", Command::Work(secs(1)));
    sleep(ms(1)).await;
    harness.tell("a", exec(|_| Box::pin(async { Err(PanicOnDrop.into()) })));
    harness.tell("a", exec(|_| Box::pin(async { Err(PanicOnDrop.into()) })));
    sleep(secs(2)).await;
    assert_eq!(harness.instance("a").await, 6);
    assert_eq!(harness.instance("p").await, 1);
    system.shutdown().await.expect("nobody else failed");
}

#[test]
fn error_that_panics_on_display_gets_placeholder_text() {
    let failure = Failure::from(PanicOnDisplay);
    assert_eq!(failure.to_string(), "an error whose text panicked");
    assert!(failure.downcast_ref::<PanicOnDisplay>().is_some());
    let reason = StopReason::Failed(failure);
    assert_eq!(reason.to_string(), "failed: an error whose text panicked");
}
