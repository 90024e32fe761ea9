//! The Savina programs on ractor, whose mailboxes are unbounded.

#[path = "programs/mod.rs"]
#[allow(clippy::duplicate_mod, reason = "each library includes the programs")]
mod programs;

use std::marker::PhantomData;

use ::ractor::rpc::CallResult;
use ::ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

use self::programs::Behavior;
use super::{Outcome, exit_on_error, measure};
use crate::measurement::{BoxError, RoundResult};
use crate::program::Program;
use crate::systems::CALL_TIMEOUT;

pub(super) async fn run(program: Program, size: u64) -> RoundResult {
    let start = |results| programs::start(program, size, &Runtime, results);
    measure(program, size, start).await
}

struct Runtime;

impl Runtime {
    async fn spawn<B: Behavior>(&self, behavior: B) -> Result<Ref<B>, BoxError> {
        Ok(Ref(Actor::spawn(None, Host(PhantomData), behavior)
            .await?
            .0))
    }
}

struct Context<'a, B: Behavior>(&'a ActorRef<Local<B>>);

impl<B: Behavior> Context<'_, B> {
    fn myself(&self) -> Ref<B> {
        Ref(self.0.clone())
    }

    async fn spawn<C: Behavior>(&mut self, behavior: C) -> Result<Ref<C>, BoxError> {
        Runtime.spawn(behavior).await
    }

    fn stop(&mut self) {
        self.0.stop(None);
    }
}

/// With ractor_cluster enabled, local-only message types must implement `Message` explicitly.
struct Local<B: Behavior>(B::Msg);

#[cfg(feature = "nodes")]
impl<B: Behavior> ::ractor::Message for Local<B> {}

struct Ref<B: Behavior>(ActorRef<Local<B>>);

impl<B: Behavior> Ref<B> {
    async fn tell(&self, message: B::Msg) -> Outcome {
        Ok(self
            .0
            .cast(Local(message))
            .map_err(|error| error.to_string())?)
    }

    async fn ask(&self, message: impl FnOnce(Reply) -> B::Msg + Send) -> Outcome {
        let call = (self.0).call(|port| Local(message(Reply(port))), Some(CALL_TIMEOUT));
        match call.await.map_err(|error| error.to_string())? {
            CallResult::Success(()) => Ok(()),
            _ => Err("the call got no reply".into()),
        }
    }
}

impl<B: Behavior> Clone for Ref<B> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

struct Reply(RpcReplyPort<()>);

impl Reply {
    fn send(self) {
        // The caller reports its timeout.
        _ = self.0.send(());
    }
}

struct Host<B>(PhantomData<fn() -> B>);

impl<B: Behavior> Actor for Host<B> {
    type Msg = Local<B>;
    type State = B;
    type Arguments = B;

    async fn pre_start(&self, _: ActorRef<Local<B>>, behavior: B) -> Result<B, ActorProcessingErr> {
        Ok(behavior)
    }

    async fn handle(
        &self,
        myself: ActorRef<Local<B>>,
        Local(msg): Local<B>,
        behavior: &mut B,
    ) -> Result<(), ActorProcessingErr> {
        exit_on_error(behavior.handle(msg, Context(&myself)).await);
        Ok(())
    }
}
