//! The actor that the tell and ask tests send to.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::prelude::*;
use tokio::sync::Notify;

pub(crate) enum Msg {
    Record(u32),
    Get(u32, Reply<u32>),
    /// Blocks until `Harness::release` is called.
    Block,
    /// Sends a tell to the peer and logs the result.
    TellTo(ActorRef<Self>, u32),
    /// Stores the reply for `SendRetained`.
    RetainReply(Reply<u32>),
    /// Sends the number on the stored reply.
    SendRetained(u32),
    /// Drops the reply and keeps running for one second.
    DropReply(Reply<u32>),
    /// Forwards the reply to another actor.
    Forward(ActorRef<Self>, Reply<u32>),
    Fail(Reply<u32>),
    Panic(Reply<u32>),
}

/// State shared by a test and its actors.
#[derive(Clone, Default)]
pub(crate) struct Harness {
    pub(crate) log: Arc<Mutex<Vec<String>>>,
    gate: Arc<Notify>,
}

impl Harness {
    pub(crate) fn record(&self, text: impl Into<String>) {
        self.log.lock().unwrap().push(text.into());
    }

    pub(crate) fn log(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
    }

    pub(crate) fn release(&self) {
        self.gate.notify_one();
    }

    pub(crate) fn factory(&self) -> impl FnMut() -> Worker + Send + 'static {
        let harness = self.clone();
        move || Worker {
            harness: harness.clone(),
            retained: None,
        }
    }
}

pub(crate) struct Worker {
    harness: Harness,
    retained: Option<Reply<u32>>,
}

impl Actor for Worker {
    type Msg = Msg;

    async fn handle(&mut self, msg: Msg, ctx: &mut Context<Self>) -> ActorResult {
        let name = ctx.path().name().to_owned();
        match msg {
            Msg::Record(number) => self.harness.record(number.to_string()),
            Msg::Get(number, reply) => {
                self.harness.record(number.to_string());
                reply.send(number);
            }
            Msg::Block => self.harness.gate.notified().await,
            Msg::TellTo(peer, number) => {
                let sent = peer.tell(Msg::Record(number)).await;
                let sent = sent.map_err(|error| error.without_message());
                self.harness.record(format!("{name}: {sent:?}"));
            }
            Msg::RetainReply(reply) => self.retained = Some(reply),
            Msg::SendRetained(number) => {
                if let Some(reply) = self.retained.take() {
                    reply.send(number);
                }
            }
            Msg::DropReply(reply) => {
                drop(reply);
                tokio::time::sleep(Duration::from_secs(1)).await;
                self.harness.record("continued");
            }
            Msg::Forward(peer, reply) => peer
                .tell(Msg::Get(77, reply))
                .await
                .map_err(|error| error.without_message())?,
            Msg::Fail(_reply) => return Err(Failure::message("handler error")),
            Msg::Panic(_reply) => panic!("handler panic"),
        }

        Ok(())
    }
}

pub(crate) async fn spawn(
    system: &System,
    name: &str,
    harness: &Harness,
    capacity: usize,
) -> ActorRef<Msg> {
    let spawn = system.spawn(name, harness.factory());
    spawn.mailbox(move |m| m.capacity(capacity)).await.unwrap()
}

/// Spawns a blocked actor whose mailbox is filled with `Record(1)` to `Record(capacity)`.
pub(crate) async fn spawn_full(system: &System, harness: &Harness, capacity: u32) -> ActorRef<Msg> {
    let actor = spawn(system, "full", harness, capacity as usize).await;
    actor.try_tell(Msg::Block).unwrap();
    settle().await;
    (1..=capacity).for_each(|number| actor.try_tell(Msg::Record(number)).unwrap());
    actor
}

/// Runs all tasks until they are idle, by sleeping for 1 ms on the paused clock.
pub(crate) async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}
