//! Wakers from executors other than tokio, which may run arbitrary code on wake or drop.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, mpsc};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures::SinkExt;
use greenroom::prelude::*;

use crate::support::{Command, Harness, settle};
use crate::tell_ask::worker::{spawn, spawn_full};

/// A waker that panics when woken.
struct PanickingWaker;

impl Wake for PanickingWaker {
    fn wake(self: Arc<Self>) {
        panic!("woken");
    }
}

#[tokio::test(start_paused = true)]
async fn waker_panic_on_timeout_does_not_break_other_timeouts() {
    let system = System::new("wakers");
    let harness = Harness::default();
    let actor = spawn(&system, "actor", &harness, 8).await;
    let mut ask = pin!(
        actor
            .ask(Command::RetainReply)
            .timeout(Duration::from_secs(1))
    );
    let panicking = Waker::from(Arc::new(PanickingWaker));

    // The ask sets its timer on the second poll, if there is still no reply.
    for waker in [Waker::noop(), &panicking] {
        let polled = ask.as_mut().poll(&mut Context::from_waker(waker));
        assert!(polled.is_pending());
    }

    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(matches!(ask.await, Err(AskError::Timeout)));

    let next = actor
        .ask(Command::RetainReply)
        .timeout(Duration::from_secs(1));
    let next = tokio::time::timeout(Duration::from_secs(60), next.into_future()).await;
    assert!(
        matches!(next, Ok(Err(AskError::NoReply | AskError::Timeout))),
        "{next:?}"
    );
}

/// On drop, reports whether another thread can run `take_lock`.
struct LockProbe {
    take_lock: Option<Box<dyn FnOnce() + Send + Sync>>,
    result_tx: mpsc::Sender<bool>,
}

#[expect(
    clippy::manual_noop_waker,
    reason = "this waker acts when it is dropped"
)]
impl Wake for LockProbe {
    fn wake(self: Arc<Self>) {}
}

impl Drop for LockProbe {
    fn drop(&mut self) {
        let take_lock = self.take_lock.take();
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            take_lock.into_iter().for_each(|take_lock| take_lock());
            sender.send(()).is_ok()
        });

        // The timeout elapses only if the lock is held, which fails the test.
        let unlocked = receiver.recv_timeout(Duration::from_secs(5)).is_ok();
        self.result_tx
            .send(unlocked)
            .expect("the test holds the receiver");
    }
}

/// Returns a `LockProbe` waker and the receiver of its result.
fn probe_waker(take_lock: impl FnOnce() + Send + Sync + 'static) -> (Waker, mpsc::Receiver<bool>) {
    let (result_tx, result_rx) = mpsc::channel();
    let take_lock = Some(Box::new(take_lock) as _);
    (
        Waker::from(Arc::new(LockProbe {
            take_lock,
            result_tx,
        })),
        result_rx,
    )
}

/// Polls `future` once and drops `waker`, so that the future holds the only clone.
fn poll_with<F: Future + Unpin>(future: &mut F, waker: Waker) {
    let polled = Pin::new(future).poll(&mut Context::from_waker(&waker));
    assert!(polled.is_pending());
    drop(waker);
}

#[tokio::test(start_paused = true)]
async fn ask_waker_is_replaced_outside_the_lock() {
    struct ReplyForwarder(mpsc::Sender<Reply<u32>>);
    impl Actor for ReplyForwarder {
        type Msg = Reply<u32>;
        async fn handle(
            &mut self,
            reply: Self::Msg,
            _: &mut greenroom::Context<Self>,
        ) -> ActorResult {
            let sent = self.0.send(reply);
            sent.map_err(|_| Failure::message("receiver dropped"))
        }
    }

    let system = System::new("wakers");
    let (sender, replies) = mpsc::channel();
    let actor = system
        .spawn("actor", move || ReplyForwarder(sender.clone()))
        .await
        .unwrap();
    let mut ask = actor.ask(|reply| reply);
    poll_with(&mut ask, Waker::noop().clone());
    settle().await;

    let reply = Arc::new(replies.try_recv().unwrap());
    let (waker, result_rx) = probe_waker(move || assert!(reply.is_awaited()));
    poll_with(&mut ask, waker);
    poll_with(&mut ask, Waker::noop().clone());
    assert_eq!(result_rx.try_recv(), Ok(true));
}

#[tokio::test(start_paused = true)]
async fn waiting_sender_waker_is_replaced_and_dropped_outside_the_lock() {
    for cancel in [false, true] {
        let system = System::new("wakers");
        let harness = Harness::default();
        let actor = spawn_full(&system, &harness, 1).await;
        let mut sink = actor.sink();
        let actor_clone = actor.clone();
        let (waker, result_rx) = probe_waker(move || assert!(!actor_clone.is_stopped()));
        let mut ready = poll_fn(|cx| sink.poll_ready_unpin(cx));
        poll_with(&mut ready, waker);

        if cancel {
            drop(sink);
        } else {
            poll_with(&mut ready, Waker::noop().clone());
        }

        assert_eq!(result_rx.try_recv(), Ok(true), "cancelled: {cancel}");
    }
}
