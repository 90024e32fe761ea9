//! The Greenroom actors that run and supervise a dactor actor.

use dactor::{ActorContext, ActorError, ErrorAction};
use futures::future::BoxFuture;
use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, Strategy};

/// A message that calls one of the handlers of `A`.
pub type Call<A> =
    Box<dyn for<'a> FnOnce(&'a mut A, &'a mut ActorContext) -> BoxFuture<'a, ()> + Send>;

/// An actor that forwards its hooks to an instance of `A`. It does not catch panics.
struct Host<A>(A);

impl<A: dactor::Actor> Actor for Host<A> {
    type Msg = Call<A>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.0.on_start(&mut context_of(&ctx.myself())).await;
        Ok(())
    }

    async fn handle(&mut self, call: Call<A>, ctx: &mut Context<Self>) -> ActorResult {
        call(&mut self.0, &mut context_of(&ctx.myself())).await;
        Ok(())
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        self.0.on_stop().await;
        Ok(())
    }
}

/// Returns a dactor context with the ID and the name that Greenroom gave `actor`.
pub fn context_of<M: Send + 'static>(actor: &ActorRef<M>) -> ActorContext {
    let id = dactor::ActorId {
        node: "local".into(),
        local: actor.id().as_u64(),
    };
    ActorContext::new(id, actor.path().name().to_owned())
}

/// The parent of one [`Host`], because a strategy belongs to a parent. It spawns its child when
/// asked.
pub struct Supervisor<A: dactor::Actor> {
    pub name: &'static str,
    pub args: A::Args,
}

impl<A: dactor::Actor<Args: Clone + Sync, Deps = ()>> Actor for Supervisor<A> {
    type Msg = Reply<ActorRef<Call<A>>>;

    async fn handle(&mut self, reply: Self::Msg, ctx: &mut Context<Self>) -> ActorResult {
        let args = self.args.clone();
        let create = move || A::create(args.clone(), ());
        ctx.supervise(strategy(create.clone()));
        reply.send(ctx.spawn(self.name, move || Host(create())).start()?);
        Ok(())
    }
}

/// Returns a strategy that consults `on_error` of a new instance, as the failed one has panicked.
fn strategy<A: dactor::Actor>(create: impl Fn() -> A + Send + Sync + 'static) -> Strategy {
    Strategy::one_for_one().on_failure(move |failure| {
        match create().on_error(&ActorError::internal(failure.to_string())) {
            ErrorAction::Resume => OnFailure::Resume,
            ErrorAction::Restart => OnFailure::Restart,
            ErrorAction::Stop => OnFailure::Stop,
            ErrorAction::Escalate => OnFailure::Escalate,
        }
    })
}
