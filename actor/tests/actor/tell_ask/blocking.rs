//! `Tell::blocking` and `Ask::blocking`, called from threads outside the runtime.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use greenroom::prelude::*;

use crate::support::{Command, Harness};
use crate::tell_ask::worker::spawn;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_tell_and_ask_work_from_a_thread() {
    let system = System::new("blocking");
    let harness = Harness::default();
    let actor = spawn(&system, "actor", &harness, 1).await;
    let sender = actor.clone();
    let thread = thread::spawn(move || {
        let sent = (0..100).all(|number| sender.tell(Command::Record(number)).blocking().is_ok());
        (
            sent,
            sender.ask(|reply| Command::Get(100, reply)).blocking(),
        )
    });
    let (sent, response) = tokio::task::spawn_blocking(|| thread.join().unwrap())
        .await
        .unwrap();
    assert!(sent);
    assert!(matches!(response, Ok(100)));

    let numbers = harness.handled();
    assert!(numbers.into_iter().eq(0..=100u32));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_tell_and_ask_report_stopped_actor() {
    let system = System::new("blocking");
    let harness = Harness::default();
    let actor = spawn(&system, "actor", &harness, 1).await;
    actor.kill();
    actor.terminated().await;

    let results = tokio::task::spawn_blocking(move || {
        let sent = actor.tell(Command::Record(1)).blocking();
        (sent, actor.ask(|reply| Command::Get(2, reply)).blocking())
    });
    let (sent, response) = results.await.unwrap();
    assert!(matches!(sent, Err(SendError::Stopped(Command::Record(1)))));
    assert!(matches!(response, Err(AskError::Stopped)));
}

#[test]
fn blocking_ask_times_out_when_runtime_is_not_driven() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let system = System::new("blocking");

    let harness = Harness::default();
    let actor = runtime.block_on(spawn(&system, "actor", &harness, 1));
    let (result_tx, result_rx) = mpsc::channel();
    thread::spawn(move || {
        let ask = actor.ask(|reply| Command::Get(1, reply));
        let response = ask.timeout(Duration::from_millis(20)).blocking();
        result_tx.send(response).unwrap();
    });

    let response = result_rx.recv_timeout(Duration::from_secs(20));
    assert!(
        matches!(response, Ok(Err(AskError::Expired))),
        "{response:?}"
    );

    runtime.block_on(tokio::task::yield_now());
    assert_eq!(harness.handled(), [0; 0]);
}
