//! Waiting for mailbox capacity: senders are served in order, time out, and leave nothing behind
//! when cancelled.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::SinkExt;
use futures::future::join_all;
use greenroom::prelude::*;
use tokio::time::Instant;

use crate::support::{Command, Harness, settle};
use crate::tell_ask::worker::{spawn, spawn_full};

fn poll_once<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    std::pin::Pin::new(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Fills its own mailbox, then sends itself a tell and an ask.
struct SelfFiller;

impl Actor for SelfFiller {
    type Msg = Option<Reply<(bool, bool, Duration)>>;

    async fn handle(&mut self, msg: Self::Msg, ctx: &mut greenroom::Context<Self>) -> ActorResult {
        let Some(reply) = msg else { return Ok(()) };

        let myself = ctx.myself();
        let start = Instant::now();
        while myself.try_tell(None).is_ok() {}
        let sent = matches!(myself.tell(None).await, Err(SendError::SelfFull(None)));
        let response = matches!(myself.ask(Some).await, Err(AskError::SelfFull));
        reply.send((sent, response, start.elapsed()));

        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn self_send_to_full_mailbox_returns_self_full_immediately() {
    let system = System::new("fills");
    let spawn = system
        .spawn("fills", || SelfFiller)
        .mailbox(|m| m.capacity(3));
    let actor = spawn.await.unwrap();
    let answer = actor.ask(Some).await.unwrap();
    assert_eq!(answer, (true, true, Duration::ZERO));
}

/// Fills its peer's mailbox, sends one more tell, and replies whether that tell timed out.
struct Flooder;

enum FlooderMsg {
    Start(ActorRef<Self>, Reply<bool>),
    Noop,
}

impl Actor for Flooder {
    type Msg = FlooderMsg;

    async fn handle(
        &mut self,
        msg: FlooderMsg,
        _ctx: &mut greenroom::Context<Self>,
    ) -> ActorResult {
        if let FlooderMsg::Start(peer, reply) = msg {
            // Wait until both actors are in this handler.
            settle().await;
            while peer.try_tell(FlooderMsg::Noop).is_ok() {}
            let sent = peer.tell(FlooderMsg::Noop).await;
            reply.send(matches!(sent, Err(SendError::Timeout(FlooderMsg::Noop))));
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn two_actors_filling_each_others_mailboxes_time_out() {
    let system = System::new("pair");
    let spawn = |name| system.spawn(name, || Flooder).mailbox(|m| m.capacity(1));
    let left = spawn("left").await.unwrap();
    let right = spawn("right").await.unwrap();
    let start = Instant::now();

    let ask = |from: &ActorRef<FlooderMsg>, to: &ActorRef<FlooderMsg>| {
        let from = from.clone();
        let to = to.clone();
        async move {
            let response = from.ask(|reply| FlooderMsg::Start(to, reply));
            response.timeout(Duration::from_secs(60)).await
        }
    };

    let (one, other) = tokio::join!(ask(&left, &right), ask(&right, &left));
    // The first actor to time out may free capacity for the other.
    assert!(one.unwrap() || other.unwrap());

    let elapsed = start.elapsed();
    assert!((5_000..5_010).contains(&elapsed.as_millis()), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn waiting_tells_are_admitted_in_order() {
    let system = System::new("order");
    let harness = Harness::default();
    let actor = spawn_full(&system, &harness, 1).await;
    let tells = (2..6).map(|number| actor.tell(Command::Record(number)));
    let joined = join_all(tells);
    let release = async {
        settle().await;
        harness.release();
    };

    let (sent, ()) = tokio::join!(joined, release);
    assert!(sent.iter().all(Result::is_ok));

    settle().await;
    assert_eq!(harness.handled(), [1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn cancelled_tell_leaves_nothing_behind() {
    let system = System::new("cancel");
    let harness = Harness::default();
    let actor = spawn_full(&system, &harness, 1).await;
    let mut tell = actor.tell(Command::Record(2));
    assert!(poll_once(&mut tell).is_pending());

    drop(tell);
    harness.release();
    settle().await;
    assert_eq!(harness.handled(), [1]);

    actor.try_tell(Command::Record(3)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn cancelled_tell_passes_its_permit_to_the_next_waiter() {
    let system = System::new("cancel");
    let harness = Harness::default();
    let actor = spawn_full(&system, &harness, 1).await;
    let mut first = actor.tell(Command::Record(2));
    assert!(poll_once(&mut first).is_pending());

    let mut second = actor.ask(|reply| Command::Get(3, reply));
    assert!(poll_once(&mut second).is_pending());

    harness.release();
    settle().await;
    assert!(
        actor.try_tell(Command::Record(9)).is_err(),
        "the free slot should be reserved for the first waiter"
    );

    drop(first);
    assert!(matches!(second.await, Ok(3)));
    assert_eq!(harness.handled(), [1, 3]);
}

#[tokio::test(start_paused = true)]
async fn cancelled_ask_leaves_nothing_behind() {
    let system = System::new("cancel");
    let harness = Harness::default();
    let actor = spawn_full(&system, &harness, 1).await;
    let mut ask = actor.ask(|reply| Command::Get(2, reply));
    assert!(poll_once(&mut ask).is_pending());

    drop(ask);
    harness.release();
    settle().await;
    assert_eq!(harness.handled(), [1]);

    actor.try_tell(Command::Record(3)).unwrap();
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn timed_out_tell_and_ask_hold_no_permit_before_drop() {
    let system = System::new("kept");
    let harness = Harness::default();
    let actor = spawn_full(&system, &harness, 1).await;
    let timeout = Duration::from_millis(10);
    let mut tell = pin!(actor.tell(Command::Record(2)).timeout(timeout));
    let mut ask = pin!(actor.ask(|reply| Command::Get(3, reply)).timeout(timeout));
    assert!(matches!(tell.as_mut().await, Err(SendError::Timeout(_))));
    assert!(matches!(ask.as_mut().await, Err(AskError::Full)));

    harness.release();
    settle().await;
    assert!(actor.try_tell(Command::Record(4)).is_ok());

    settle().await;
    assert_eq!(harness.handled(), [1, 4]);
}

#[tokio::test(start_paused = true)]
async fn waiting_senders_fail_when_the_actor_is_killed() {
    let system = System::new("stops");
    let harness = Harness::default();
    let actor = spawn_full(&system, &harness, 1).await;
    let mut tell = actor.tell(Command::Record(2));
    let mut ask = actor.ask(|reply| Command::Get(3, reply));
    assert!(poll_once(&mut tell).is_pending());
    assert!(poll_once(&mut ask).is_pending());

    let start = Instant::now();
    actor.kill();
    assert!(matches!(
        tell.await,
        Err(SendError::Stopped(Command::Record(2)))
    ));
    assert!(matches!(ask.await, Err(AskError::Stopped)));
    assert!(start.elapsed().is_zero());
}

#[tokio::test(start_paused = true)]
async fn zero_timeouts_are_errors_that_send_nothing() {
    let system = System::new("zero");
    let harness = Harness::default();
    let actor = spawn(&system, "actor", &harness, 1).await;
    let sent = actor.tell(Command::Record(1)).timeout(Duration::ZERO).await;
    assert!(matches!(
        sent,
        Err(SendError::ZeroTimeout(Command::Record(1)))
    ));

    let response = actor.ask(|reply| Command::Get(2, reply));
    let response = response.timeout(Duration::ZERO).await;
    assert!(matches!(response, Err(AskError::ZeroTimeout)));

    settle().await;
    assert!(harness.handled().is_empty());
}

#[tokio::test(start_paused = true)]
async fn maximum_timeout_does_not_overflow() {
    let system = System::new("long");
    let harness = Harness::default();
    let actor = spawn_full(&system, &harness, 1).await;
    let tell = actor.tell(Command::Record(2)).timeout(Duration::MAX);
    let ask = actor
        .ask(|reply| Command::Get(3, reply))
        .timeout(Duration::MAX);
    let release = async {
        settle().await;
        harness.release();
    };

    let (sent, response, ()) = tokio::join!(tell, ask, release);
    assert!(sent.is_ok() && response.is_ok());
}

#[tokio::test(start_paused = true)]
async fn sink_waits_for_capacity_and_releases_its_permit_on_drop() {
    let system = System::new("sink");
    let harness = Harness::default();
    let actor = spawn_full(&system, &harness, 1).await;
    let mut sink = actor.sink();
    let release = async {
        settle().await;
        harness.release();
    };
    let (result, ()) = tokio::join!(sink.send(Command::Record(2)), release);
    assert!(result.is_ok());

    settle().await;
    poll_fn(|cx| sink.poll_ready_unpin(cx)).await.unwrap();
    assert!(
        actor.try_tell(Command::Record(3)).is_err(),
        "the sink should hold the only slot"
    );

    drop(sink);
    assert!(actor.try_tell(Command::Record(3)).is_ok());

    settle().await;
    assert_eq!(harness.handled(), [1, 2, 3]);
}

struct Looper;

#[actor]
impl Looper {
    #[message]
    async fn fill(&mut self, ctx: &mut greenroom::Context<Self>) -> SendError<()> {
        let mut sink = ctx.myself().sink();
        loop {
            if let Err(error) = sink.send(LooperMsg::Nothing).await {
                return error.without_message();
            }
        }
    }

    #[message]
    fn nothing(&mut self) {}
}

#[tokio::test(start_paused = true)]
async fn handler_that_fills_its_own_sink_gets_self_full() {
    let system = System::new("sink");
    let looper = system.spawn_value(Looper).await.unwrap();
    assert_eq!(looper.fill().await.unwrap(), SendError::SelfFull(()));
}

#[tokio::test(start_paused = true)]
async fn sink_displaces_a_message_only_when_it_sends_one() {
    let system = System::new("sink");
    let harness = Harness::default();
    let actor = system
        .spawn("actor", harness.recorder())
        .mailbox(|m| m.capacity(1).overflow(Overflow::DropOldest))
        .await
        .unwrap();
    actor.tell(Command::Wait).await.unwrap();
    settle().await;

    let mut sink = actor.sink();
    poll_fn(|cx| sink.poll_ready_unpin(cx)).await.unwrap();
    actor.tell(Command::Record(1)).await.unwrap();
    poll_fn(|cx| sink.poll_ready_unpin(cx)).await.unwrap();
    assert_eq!(system.dead_letter_counts().total(), 0);

    sink.start_send_unpin(Command::Record(2)).unwrap();
    assert_eq!(system.dead_letter_counts().displaced, 1);

    harness.release();
    settle().await;
    assert_eq!(harness.handled(), [2]);
}

#[tokio::test(start_paused = true)]
async fn sink_to_stopped_actor_returns_the_item() {
    let system = System::new("sink");
    let harness = Harness::default();
    let actor = spawn_full(&system, &harness, 1).await;
    let mut sink = actor.sink();
    let kill = async {
        settle().await;
        actor.kill();
    };
    let (sent, ()) = tokio::join!(sink.send(Command::Record(2)), kill);
    assert!(matches!(sent, Err(SendError::Stopped(Command::Record(2)))));
}
