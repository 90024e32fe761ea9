//! The opt-in panic hook. The hook is process-wide, so this test has its own binary.

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use greenroom::prelude::*;

/// Panics, or fails after catching a panic.
struct Panicker;

enum Msg {
    Panic(Reply<()>),
    Fail(Reply<()>),
    ResumeUnwind(Reply<()>),
}

impl Actor for Panicker {
    type Msg = Msg;

    async fn handle(&mut self, message: Msg, _ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Msg::Panic(_reply) => panic!("on purpose"),
            Msg::Fail(_reply) => {
                let caught = std::panic::catch_unwind(|| panic!("caught"));
                assert!(caught.is_err());
                Err(Failure::message("injected failure"))
            }
            Msg::ResumeUnwind(_reply) => {
                let caught = std::panic::catch_unwind(|| panic!("caught"));
                assert!(caught.is_err());
                std::panic::resume_unwind(Box::new("from elsewhere"))
            }
        }
    }
}

async fn ask_for_failure(actor: &ActorRef<Msg>, make_message: fn(Reply<()>) -> Msg) -> Failure {
    match actor.ask(make_message).await {
        Err(AskError::Failed(failure)) => failure,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn failures_include_panic_location_once_hook_is_installed() {
    let calls = Arc::new(AtomicU32::new(0));
    let calls_clone = Arc::clone(&calls);
    std::panic::set_hook(Box::new(move |_| {
        calls_clone.fetch_add(1, Ordering::SeqCst);
    }));

    let system = System::new("hook");
    let actor = system
        .spawn("panicker", || Panicker)
        .await
        .expect("actor starts");
    let before = ask_for_failure(&actor, Msg::Panic).await;
    assert_eq!(before.location(), None);
    assert_eq!(calls.load(Ordering::SeqCst), 1);

    greenroom::panic::install_hook();
    let panic = ask_for_failure(&actor, Msg::Panic).await;
    assert!(panic.is_panic());

    let location = panic.location().expect("the hook records the location");
    assert!(location.starts_with(file!()), "{location}");
    assert_eq!(
        panic.to_string(),
        format!("panicked at {location}: on purpose")
    );
    assert_eq!(
        calls.load(Ordering::SeqCst),
        2,
        "the old hook should run too"
    );

    let error = ask_for_failure(&actor, Msg::Fail).await;
    assert_eq!((error.is_panic(), error.location()), (false, None));

    let resumed = ask_for_failure(&actor, Msg::ResumeUnwind).await;
    assert_eq!(resumed.to_string(), "panicked: from elsewhere");
}
