//! The Savina programs on greenroom, with its default mailbox. An actor's spawns are its children.

#[path = "programs/mod.rs"]
mod programs;

use ::greenroom::{Actor, ActorRef, ActorResult, MailboxConfig, System};

use self::programs::Behavior;
use super::{Outcome, exit_on_error, measure};
use crate::measurement::{BoxError, RoundResult};
use crate::program::Program;

pub(super) async fn run(program: Program, size: u64) -> RoundResult {
    let runtime = Runtime(System::new("savina"));
    let start = |results| programs::start(program, size, &runtime, results);
    measure(program, size, start).await
}

struct Runtime(System);

impl Runtime {
    async fn spawn<B: Behavior>(&self, behavior: B) -> Result<Ref<B>, BoxError> {
        let spawn = self.0.spawn_value(Host(behavior));
        Ok(Ref(match B::IS_UNBOUNDED {
            true => spawn.mailbox(MailboxConfig::unbounded).await?,
            false => spawn.await?,
        }))
    }
}

struct Context<'a, B: Behavior>(&'a mut ::greenroom::Context<Host<B>>);

impl<B: Behavior> Context<'_, B> {
    fn myself(&self) -> Ref<B> {
        Ref(self.0.myself())
    }

    async fn spawn<C: Behavior>(&mut self, behavior: C) -> Result<Ref<C>, BoxError> {
        Ok(Ref(self.0.spawn_value(Host(behavior)).await?))
    }

    fn stop(&mut self) {
        self.0.stop();
    }
}

struct Ref<B: Behavior>(ActorRef<B::Msg>);

impl<B: Behavior> Ref<B> {
    async fn tell(&self, message: B::Msg) -> Outcome {
        Ok(self
            .0
            .tell(message)
            .await
            .map_err(|error| error.to_string())?)
    }

    async fn ask(&self, message: impl FnOnce(Reply) -> B::Msg + Send) -> Outcome {
        Ok(self.0.ask(|reply| message(Reply(reply))).await?)
    }
}

impl<B: Behavior> Clone for Ref<B> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

struct Reply(::greenroom::Reply<()>);

impl Reply {
    fn send(self) {
        self.0.send(());
    }
}

struct Host<B>(B);

impl<B: Behavior> Actor for Host<B> {
    type Msg = B::Msg;

    async fn handle(&mut self, msg: B::Msg, ctx: &mut ::greenroom::Context<Self>) -> ActorResult {
        exit_on_error(self.0.handle(msg, Context(ctx)).await);
        Ok(())
    }
}
