//! An actor that goes idle after its only message does not miss messages sent in the meantime.

use greenroom::prelude::*;
use tokio::sync::oneshot;

/// More messages than an actor handles before it yields.
const MORE_THAN_ONE_SLICE: u32 = 300;

enum Msg {
    Stash,
    /// Unstashes all messages. The handler of the first one sends `Last`.
    Open(oneshot::Sender<u32>),
    WaitFor(oneshot::Receiver<()>),
    Last(oneshot::Sender<u32>),
}

/// Counts the unstashed messages that it handles.
#[derive(Default)]
struct Counter {
    open: bool,
    handled: u32,
    last: Option<oneshot::Sender<u32>>,
}

impl Actor for Counter {
    type Msg = Msg;

    async fn handle(&mut self, message: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Msg::Stash if self.open => {
                self.handled += 1;
                if let Some(last) = self.last.take() {
                    ctx.myself()
                        .try_tell(Msg::Last(last))
                        .expect("tell succeeds");
                }
            }
            Msg::Stash => drop(ctx.stash(Msg::Stash)),
            Msg::Open(last) => {
                self.open = true;
                self.last = Some(last);
                ctx.unstash_all();
            }
            Msg::WaitFor(signal) => signal.await.expect("the test sends the signal"),
            Msg::Last(handled) => drop(handled.send(self.handled)),
        }

        Ok(())
    }
}

async fn spawn_counter(system: &System) -> ActorRef<Msg> {
    let counter = system.spawn("counter", Counter::default).await;
    counter.expect("actor starts")
}

/// Lets the actor go idle. The runtime is single-threaded, so the actor runs whenever the test
/// yields.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn message_sent_while_draining_over_several_slices_is_handled() {
    let system = System::new("test");
    let counter = spawn_counter(&system).await;
    for _ in 0..MORE_THAN_ONE_SLICE {
        counter.tell(Msg::Stash).await.unwrap();
    }

    settle().await;
    let (last, handled) = oneshot::channel();
    counter.tell(Msg::Open(last)).await.unwrap();
    assert_eq!(handled.await.unwrap(), MORE_THAN_ONE_SLICE);

    system.shutdown().await.unwrap();
}

#[tokio::test]
async fn message_arriving_while_handler_awaits_is_handled() {
    let system = System::new("test");
    let counter = spawn_counter(&system).await;
    settle().await;

    let (release, wait) = oneshot::channel();
    counter.tell(Msg::WaitFor(wait)).await.unwrap();
    settle().await;

    let (last, handled) = oneshot::channel();
    counter.tell(Msg::Last(last)).await.unwrap();
    settle().await;
    release.send(()).unwrap();
    assert_eq!(handled.await.unwrap(), 0);

    system.shutdown().await.unwrap();
}

#[tokio::test]
async fn actor_stops_when_its_only_message_requests_it() {
    struct SelfStopper;

    impl Actor for SelfStopper {
        type Msg = ();

        async fn handle(&mut self, (): (), ctx: &mut Context<Self>) -> ActorResult {
            ctx.stop();
            Ok(())
        }
    }

    let system = System::new("test");
    let actor = system.spawn("once", || SelfStopper).await.unwrap();
    settle().await;
    actor.tell(()).await.unwrap();
    actor.terminated().await;
    system.shutdown().await.unwrap();
}
