//! The Savina programs on kameo, with mailboxes as large as greenroom's.

#[path = "programs/mod.rs"]
#[allow(clippy::duplicate_mod, reason = "each library includes the programs")]
mod programs;

use ::kameo::actor::{ActorRef, Spawn};
use ::kameo::error::Infallible;
use ::kameo::message::{self, Message};
use ::kameo::{Actor, mailbox};

use self::programs::Behavior;
use super::{Outcome, exit_on_error, measure};
use crate::measurement::{BoxError, RoundResult};
use crate::program::Program;
use crate::systems::{CALL_TIMEOUT, CAPACITY};

pub(super) async fn run(program: Program, size: u64) -> RoundResult {
    let start = |results| programs::start(program, size, &Runtime, results);
    measure(program, size, start).await
}

struct Runtime;

impl Runtime {
    async fn spawn<B: Behavior>(&self, behavior: B) -> Result<Ref<B>, BoxError> {
        let mailbox = match B::IS_UNBOUNDED {
            true => mailbox::unbounded(),
            false => mailbox::bounded(CAPACITY),
        };
        Ok(Ref(Host::spawn_with_mailbox(Host(behavior), mailbox)))
    }
}

struct Context<'a, B: Behavior>(&'a mut message::Context<Host<B>, ()>);

impl<B: Behavior> Context<'_, B> {
    fn myself(&self) -> Ref<B> {
        Ref(self.0.actor_ref().clone())
    }

    async fn spawn<C: Behavior>(&mut self, behavior: C) -> Result<Ref<C>, BoxError> {
        Runtime.spawn(behavior).await
    }

    fn stop(&mut self) {
        self.0.stop();
    }
}

struct Ref<B: Behavior>(ActorRef<Host<B>>);

impl<B: Behavior> Ref<B> {
    async fn tell(&self, message: B::Msg) -> Outcome {
        let sent = self.0.tell(message).send().await;
        Ok(sent.map_err(|error| error.to_string())?)
    }

    async fn ask(&self, message: impl FnOnce(Reply) -> B::Msg + Send) -> Outcome {
        let ask = self.0.ask(message(Reply)).reply_timeout(CALL_TIMEOUT);
        Ok(ask.send().await.map_err(|error| error.to_string())?)
    }
}

impl<B: Behavior> Clone for Ref<B> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// kameo replies when the handler returns.
struct Reply;

impl Reply {
    fn send(self) {}
}

struct Host<B>(B);

impl<B: Behavior> Actor for Host<B> {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(host: Self, _: ActorRef<Self>) -> Result<Self, Infallible> {
        Ok(host)
    }
}

impl<B: Behavior> Message<B::Msg> for Host<B> {
    type Reply = ();

    async fn handle(&mut self, msg: B::Msg, ctx: &mut message::Context<Self, ()>) {
        exit_on_error(self.0.handle(msg, Context(ctx)).await);
    }
}
