//! Asks to an actor that blocks the worker thread on which the asker is waiting.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use greenroom::AskError;
use greenroom::prelude::*;
use greenroom_support::wait::block_until;
use tokio::runtime::{Builder, Runtime};

/// A generous bound for steps that normally complete immediately.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Blocks its thread until it is released. When an asker wakes it, it is scheduled next on the
/// asker's worker thread (tokio's LIFO slot), from which no other worker can steal it.
struct Blocker(Receiver<()>);

struct Block(Reply<()>);

impl Actor for Blocker {
    type Msg = Block;

    async fn handle(&mut self, Block(reply): Block, _: &mut Context<Self>) -> ActorResult {
        // An error means that the sender was dropped, which also releases the actor.
        let _ = self.0.recv();
        reply.send(());
        Ok(())
    }
}

fn multi_thread_runtime() -> Runtime {
    let runtime = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build();
    runtime.unwrap()
}

/// Spawns a `Blocker` and returns it with a sender that releases it on drop, even if the test
/// fails.
fn spawn_blocker(runtime: &Runtime, system: &System) -> (ActorRef<Block>, Sender<()>) {
    let (release, release_rx) = channel();
    let mut release_rx = Some(release_rx);
    let factory = move || Blocker(release_rx.take().unwrap());
    let actor = runtime.block_on(async { system.spawn("stuck", factory).await });
    (actor.unwrap(), release)
}

#[test]
fn ask_times_out_while_its_handler_blocks_the_thread() {
    let runtime = multi_thread_runtime();
    let system = System::new("held");
    let (blocker, release) = spawn_blocker(&runtime, &system);
    let (result_tx, result_rx) = channel();
    runtime.spawn(async move {
        let ask = || blocker.ask(Block).timeout(Duration::from_millis(30));
        let mut answer = ask().await;

        // On a slow machine, an ask can expire before its handler starts.
        while matches!(answer, Err(AskError::Expired)) {
            answer = ask().await;
        }

        result_tx.send(answer).unwrap();
    });

    let answer = result_rx.recv_timeout(TEST_TIMEOUT);
    assert!(matches!(answer, Ok(Err(AskError::Timeout))), "{answer:?}");

    drop(release);
}

/// Sends an ask to the `Blocker` with the default timeout.
struct Asker(ActorRef<Block>);

struct Start;

impl Actor for Asker {
    type Msg = Start;

    async fn handle(&mut self, Start: Start, _: &mut Context<Self>) -> ActorResult {
        Ok(self.0.ask(Block).await?)
    }
}

#[test]
fn asker_is_polled_again_while_its_thread_is_blocked() {
    let runtime = multi_thread_runtime();
    let system = System::new("held");
    let (blocker, release) = spawn_blocker(&runtime, &system);
    let factory = {
        let blocker = blocker.clone();
        move || Asker(blocker.clone())
    };
    runtime.block_on(async {
        let asker = system.spawn("asker", factory).await.unwrap();
        asker.tell(Start).await.unwrap();
    });

    // The ask sets its timer and shows up in `waits_for` only once it is polled again.
    let is_waiting = || {
        let mut actors = system.inspect().actors.into_iter();
        actors.any(|actor| actor.waits_for == Some(blocker.path()))
    };

    block_until("the asker waits for the blocker", is_waiting);

    drop(release);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn explicit_timeout_holds_although_the_ask_is_not_polled_meanwhile() {
    let runtime = multi_thread_runtime();
    let system = System::new("unpolled");
    let (blocker, release) = spawn_blocker(&runtime, &system);

    // Only a multi-threaded runtime has the timer thread, so this takes real time.
    let timeout = Duration::from_secs(1);
    let result = runtime.block_on(async {
        let mut ask = blocker.ask(Block).timeout(timeout);
        assert!(futures::future::poll_immediate(&mut ask).await.is_none());

        // This ask times out later than the first.
        assert!(blocker.ask(Block).timeout(2 * timeout).await.is_err());
        drop(release);
        blocker.ask(Block).await.unwrap();
        ask.await
    });
    assert!(result.is_err(), "{result:?}");
}
