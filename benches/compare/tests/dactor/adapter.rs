//! dactor's `ActorRef` trait, implemented on a Greenroom reference.

use dactor::{
    Actor, ActorContext, ActorError, ActorId, ActorSendError, AskReply, BatchConfig, BoxStream,
    CancellationToken, ExpandHandler, Handler, Message, ReduceHandler, RuntimeError, SendMode,
    StreamReceiver, StreamSender, TransformHandler,
};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use greenroom::{ActorRef, AskError, Outcome, System};
use tokio::sync::{mpsc, oneshot};
use tokio::task::coop::unconstrained;

use crate::host::{Call, Supervisor, context_of};

/// A reference to a dactor actor that runs on Greenroom.
pub struct Adapter<A>(ActorRef<Call<A>>);

/// Spawns an actor of type `A`, with the default mailbox.
pub async fn spawn<A: Actor<Args: Clone + Sync, Deps = ()>>(
    system: &System,
    name: &'static str,
    args: A::Args,
) -> Result<Adapter<A>, RuntimeError> {
    let parent = system.spawn_value(Supervisor::<A> { name, args }).start();
    let parent = parent.map_err(|error| RuntimeError::SpawnFailed(error.to_string()))?;
    let child = parent.ask(|reply| reply).await;
    child
        .map(Adapter)
        .map_err(|error| RuntimeError::SpawnFailed(error.to_string()))
}

impl<A: Actor> Adapter<A> {
    /// Sends `handler` with Greenroom's `try_tell`.
    fn send<F>(
        &self,
        mode: SendMode,
        cancel: Option<CancellationToken>,
        handler: F,
    ) -> Result<(), ActorSendError>
    where
        F: for<'a> FnOnce(&'a mut A, &'a mut ActorContext) -> BoxFuture<'a, ()> + Send + 'static,
    {
        let sent = self.0.try_tell(Box::new(move |actor, ctx| {
            ctx.send_mode = Some(mode);
            ctx.set_cancellation_token(cancel);
            handler(actor, ctx)
        }));
        sent.map_err(|error| ActorSendError(error.to_string()))
    }

    /// Sends `handler` with Greenroom's `ask`, whose future is dropped when `cancel` is canceled.
    fn request<R, F>(
        &self,
        mode: SendMode,
        cancel: Option<CancellationToken>,
        handler: F,
    ) -> Result<AskReply<R>, ActorSendError>
    where
        R: Send + 'static,
        F: for<'a> FnOnce(&'a mut A, &'a mut ActorContext) -> BoxFuture<'a, R> + Send + 'static,
    {
        let target = self.0.clone();
        let token = cancel.clone().unwrap_or_default();
        let mut answer = Box::pin(async move {
            let ask = target.ask(|reply| -> Call<A> {
                Box::new(move |actor, ctx| {
                    ctx.send_mode = Some(mode);
                    ctx.set_cancellation_token(cancel);
                    handler(actor, ctx).map(|value| reply.send(value)).boxed()
                })
            });

            tokio::select! {
                biased;
                () = token.cancelled() => Err(RuntimeError::Cancelled),
                result = ask => result.map_err(|error| runtime_error(&error)),
            }
        });

        let (sender, receiver) = oneshot::channel();
        // dactor enqueues an ask during the call, and Greenroom during the first poll.
        match unconstrained(&mut answer).now_or_never() {
            Some(Err(RuntimeError::Send(refused))) => return Err(refused),
            Some(result) => drop(sender.send(result)),
            None => drop(tokio::spawn(async { drop(sender.send(answer.await)) })),
        }

        Ok(AskReply::new(receiver))
    }
}

impl<A> Clone for Adapter<A> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<A: Actor> dactor::ActorRef<A> for Adapter<A> {
    fn id(&self) -> ActorId {
        context_of(&self.0).actor_id
    }

    fn name(&self) -> String {
        context_of(&self.0).actor_name
    }

    fn is_alive(&self) -> bool {
        // `is_stopped` would pass the tests even if the actor never finished stopping.
        unconstrained(self.0.terminated()).now_or_never().is_none()
    }

    fn stop(&self) {
        self.0.stop();
    }

    fn tell<M>(&self, message: M) -> Result<(), ActorSendError>
    where
        A: Handler<M>,
        M: Message<Reply = ()>,
    {
        self.send(SendMode::Tell, None, |actor, ctx| {
            actor.handle(message, ctx)
        })
    }

    fn ask<M>(
        &self,
        message: M,
        cancel: Option<CancellationToken>,
    ) -> Result<AskReply<M::Reply>, ActorSendError>
    where
        A: Handler<M>,
        M: Message,
    {
        self.request(SendMode::Ask, cancel, |actor, ctx| {
            actor.handle(message, ctx)
        })
    }

    fn expand<M, O>(
        &self,
        message: M,
        buffer: usize,
        _: Option<BatchConfig>,
        cancel: Option<CancellationToken>,
    ) -> Result<BoxStream<O>, ActorSendError>
    where
        A: ExpandHandler<M, O>,
        M: Send + 'static,
        O: Send + 'static,
    {
        let (sender, output) = mpsc::channel(buffer);
        self.send(SendMode::Expand, cancel, |actor, ctx| {
            actor.handle_expand(message, StreamSender::new(sender), ctx)
        })?;
        Ok(StreamReceiver::new(output).into_stream())
    }

    fn reduce<I, R>(
        &self,
        mut input: BoxStream<I>,
        buffer: usize,
        _: Option<BatchConfig>,
        cancel: Option<CancellationToken>,
    ) -> Result<AskReply<R>, ActorSendError>
    where
        A: ReduceHandler<I, R>,
        I: Send + 'static,
        R: Send + 'static,
    {
        let (sender, items) = mpsc::channel(buffer);
        let reply = self.request(SendMode::Reduce, cancel, |actor, ctx| {
            actor.handle_reduce(StreamReceiver::new(items), ctx)
        })?;

        tokio::spawn(async move {
            while let Some(item) = input.next().await {
                if sender.send(item).await.is_err() {
                    break;
                }
            }
        });

        Ok(reply)
    }

    fn transform<I, O>(
        &self,
        mut input: BoxStream<I>,
        buffer: usize,
        _: Option<BatchConfig>,
        cancel: Option<CancellationToken>,
    ) -> Result<BoxStream<O>, ActorSendError>
    where
        A: TransformHandler<I, O>,
        I: Send + 'static,
        O: Send + 'static,
    {
        let (sender, output) = mpsc::channel(buffer);
        let sender = StreamSender::new(sender);
        self.send(SendMode::Transform, cancel, |actor, ctx| {
            Box::pin(async move {
                while let Some(item) = input.next().await {
                    actor.handle_transform(item, &sender, ctx).await;
                }
                actor.on_transform_complete(&sender, ctx).await;
            })
        })?;

        Ok(StreamReceiver::new(output).into_stream())
    }
}

fn runtime_error(error: &AskError) -> RuntimeError {
    match error {
        AskError::Expired | AskError::Timeout => RuntimeError::Timeout,
        _ if error.outcome() == Outcome::Refused => ActorSendError(error.to_string()).into(),
        _ => RuntimeError::Actor(ActorError::internal(error.to_string())),
    }
}
