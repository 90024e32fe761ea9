//! Asks of an actor that holds the very thread on which its asker waits.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use greenroom::AskError;
use greenroom::prelude::*;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

/// For what takes a moment at most.
const LONG: Duration = Duration::from_secs(20);

/// Holds its thread until it is let go. One that is woken by an asker runs on that one's thread, as
/// what comes next there, and no other thread can take it over.
struct Stuck(Receiver<()>);

struct Hold(Reply<()>);

impl Actor for Stuck {
    type Msg = Hold;

    async fn handle(&mut self, Hold(reply): Hold, _: &mut Context<Self>) -> ActorResult {
        // An error is as good: nobody holds it any more.
        let _ = self.0.recv();
        reply.send(());
        Ok(())
    }
}

fn workers() -> Runtime {
    let workers = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build();
    workers.unwrap()
}

/// The actor, and what lets it go, also when a test fails.
fn stuck(workers: &Runtime, system: &System) -> (ActorRef<Hold>, Sender<()>) {
    let (let_go, held) = channel();
    let mut held = Some(held);
    let factory = move || Stuck(held.take().unwrap());
    let actor = workers.block_on(async { system.spawn("stuck", factory).await });
    (actor.unwrap(), let_go)
}

#[test]
fn ask_ends_in_time_though_its_handler_holds_the_thread() {
    let (workers, system) = (workers(), System::new("held"));
    let (stuck, let_go) = stuck(&workers, &system);
    let (tell, told) = channel();
    workers.spawn(async move {
        let answer = stuck.ask(Hold).timeout(Duration::from_millis(30)).await;
        tell.send(answer).unwrap();
    });
    let answer = told.recv_timeout(LONG);
    assert!(matches!(answer, Ok(Err(AskError::Timeout))), "{answer:?}");
    drop(let_go);
}

/// Asks `Stuck`, with the default time-out.
struct Asker(ActorRef<Hold>);

struct Go;

impl Actor for Asker {
    type Msg = Go;

    async fn handle(&mut self, Go: Go, _: &mut Context<Self>) -> ActorResult {
        Ok(self.0.ask(Hold).await?)
    }
}

#[test]
fn asker_is_polled_again_though_its_thread_is_held() {
    let (workers, system) = (workers(), System::new("held"));
    let (stuck, let_go) = stuck(&workers, &system);
    let factory = {
        let stuck = stuck.clone();
        move || Asker(stuck.clone())
    };
    workers.block_on(async {
        let asker = system.spawn("asker", factory).await.unwrap();
        asker.tell(Go).await.unwrap();
    });
    // Only then its alarm is set, and it is shown for whom it waits.
    let began = Instant::now();
    let waits = || {
        let mut actors = system.inspect().actors.into_iter();
        actors.any(|actor| actor.waits_for == Some(stuck.path()))
    };
    while !waits() {
        assert!(began.elapsed() < LONG, "{}", system.inspect());
        std::thread::yield_now();
    }
    drop(let_go);
}
