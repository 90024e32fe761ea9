//! [`GuardedRef`]: a reference that sends every call through a resilience pipeline.

use std::fmt;
use std::sync::Arc;

use greenroom_resilience::Pipeline;

use super::ask::GuardedAsk;
use super::error::GuardedError;
use super::make_message::{Arguments, MakeMessage, Once, Repeatable};
use super::tell::GuardedTell;
use crate::refs::actor_ref::ActorRef;
use crate::refs::call_target::Target;
use crate::refs::delivery_traits::{Deliver, Route, Router};
use crate::refs::reply::Reply;

/// A reference to an actor or pool that sends every call through a resilience pipeline. See
/// [`ActorRef::guarded`].
///
/// It supports `tell`, `try_tell`, `ask` and the call methods that [`actor`](macro@crate::actor)
/// generates. It is cheap to clone. All clones, and all other users of the same pipeline, share the
/// pipeline's state. The guide is `docs/actors/guarded.md` in the repository.
pub struct GuardedRef<M> {
    target: GuardedTarget<M>,
    pipeline: Pipeline,
}

enum GuardedTarget<M> {
    Actor(Arc<dyn Deliver<M>>),
    Pool(Arc<dyn Router<M>>),
}

impl<M: Send + 'static> ActorRef<M> {
    /// Returns a reference that sends every tell and ask through the policies of `pipeline`.
    ///
    /// An attempt's error determines whether it can be retried. A *refused* attempt, for example on
    /// a full mailbox, can be retried with the same message. An attempt with an *unknown* outcome
    /// is retried only if the pipeline is idempotent and the message can be rebuilt, which requires
    /// a `#[message(idempotent)]` call method or [`ask_retryable`](GuardedRef::ask_retryable).
    ///
    /// Like the timeout of an ask, the pipeline's timeouts limit the caller's wait and the time in
    /// the queue. They do not affect a handler that has started.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use greenroom::prelude::*;
    /// use greenroom::resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};
    /// # #[derive(Default)] struct Counter { count: u64 }
    /// # #[actor] impl Counter {
    /// #     #[message(idempotent)] fn get(&mut self) -> u64 { self.count }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let counter = System::new("demo").spawn("counter", Counter::default).await?;
    /// let pipeline = Pipeline::builder("counter")
    ///     .timeout(Duration::from_secs(2))
    ///     .retry(RetryConfig::exponential(Duration::from_millis(20)..=Duration::from_millis(500)))
    ///     .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
    ///     .attempt_timeout(Duration::from_millis(400))
    ///     .idempotent()
    ///     .build()?;
    /// let count = counter.guarded(&pipeline).get().await?;
    /// # assert_eq!(count, 0); Ok(()) }
    /// ```
    #[must_use]
    pub fn guarded(&self, pipeline: &Pipeline) -> GuardedRef<M> {
        GuardedRef {
            target: GuardedTarget::Actor(Arc::clone(self.inner())),
            pipeline: pipeline.clone(),
        }
    }
}

impl<M: Send + 'static> GuardedRef<M> {
    pub(crate) fn from_pool(router: Arc<dyn Router<M>>, pipeline: &Pipeline) -> Self {
        Self {
            target: GuardedTarget::Pool(router),
            pipeline: pipeline.clone(),
        }
    }

    /// Enqueues `message` through the pipeline. See [`ActorRef::tell`].
    ///
    /// The policies observe only whether the message was enqueued, not the result of its handler.
    ///
    /// # Errors
    ///
    /// The future fails with a [`GuardedError`], which contains the message.
    ///
    /// # Cancel safety
    ///
    /// The same as for [`ActorRef::tell`]. Dropping the future also releases all pipeline permits.
    pub fn tell(&self, message: M) -> GuardedTell<'_, M> {
        GuardedTell::new(self, message)
    }

    /// Enqueues `message` if the policies admit it immediately and the mailbox has capacity. Never
    /// waits, so it can be called from both sync and async code.
    ///
    /// # Errors
    ///
    /// Returns a [`GuardedError`], which contains the message, if a policy rejects the call or
    /// would make it wait, the mailbox is full, or the actor has stopped.
    pub fn try_tell(&self, message: M) -> Result<(), GuardedError<M>> {
        self.tell(message).try_send()
    }

    /// Sends a message that contains a [`Reply`] through the pipeline, and waits for the reply. See
    /// [`ActorRef::ask`].
    ///
    /// `make_message` is called once, so the call can be retried only if the message was never
    /// enqueued, for example because the mailbox was full. To retry a message that was lost after
    /// it was enqueued, use [`ask_retryable`](Self::ask_retryable).
    ///
    /// # Errors
    ///
    /// The future fails with a [`GuardedError`], which reports whether the message may have been
    /// handled.
    ///
    /// # Cancel safety
    ///
    /// The same as for [`ActorRef::ask`]. Dropping the future also releases all pipeline permits.
    pub fn ask<R, F>(
        &self,
        make_message: F,
    ) -> GuardedAsk<'_, M, R, impl MakeMessage<M, R> + use<M, R, F>>
    where
        R: Send + 'static,
        F: FnOnce(Reply<R>) -> M,
    {
        GuardedAsk::new(self, Once(Some(make_message)))
    }

    /// Like [`ask`](Self::ask), but calls `make_message` again if a retry needs a new message.
    ///
    /// This allows a retry after a mailbox or handler has consumed the message. A message that was
    /// certainly not handled can always be retried. One whose outcome is unknown is retried only if
    /// the pipeline is idempotent.
    ///
    /// # Errors
    ///
    /// The future fails with the same errors as [`ask`](Self::ask).
    ///
    /// # Cancel safety
    ///
    /// See [`ask`](Self::ask).
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use greenroom::{GuardedRef, GuardedError};
    /// # enum Msg { Find(String, Reply<u64>) }
    /// # async fn demo(stock: GuardedRef<Msg>, name: &str) -> Result<(), GuardedError<Msg>> {
    /// let found = stock.ask_retryable(|reply| Msg::Find(name.to_owned(), reply)).await?;
    /// # let _ = found; Ok(()) }
    /// ```
    pub fn ask_retryable<R, F>(
        &self,
        make_message: F,
    ) -> GuardedAsk<'_, M, R, impl MakeMessage<M, R> + use<M, R, F>>
    where
        R: Send + 'static,
        F: FnMut(Reply<R>) -> M,
    {
        GuardedAsk::new(self, Repeatable(make_message))
    }

    pub(super) fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }

    pub(super) fn route(&self) -> Route<'_, M> {
        match &self.target {
            GuardedTarget::Actor(actor) => Route::Borrowed(actor),
            GuardedTarget::Pool(router) => Route::Unresolved(Arc::clone(router)),
        }
    }

    /// Reports the target's mailbox utilization to the pipeline's adaptive limiter, if it has one.
    pub(super) fn report_utilization(&self) {
        let Some(limiter) = self.pipeline.adaptive_limiter() else {
            return;
        };

        let utilization = match &self.target {
            GuardedTarget::Actor(actor) => actor.utilization(),
            GuardedTarget::Pool(router) => router.utilization(),
        };
        limiter.observe_queue_utilization(utilization);
    }

    /// Returns whether the target is a pool, in which case a retry may reach a different actor.
    pub(super) fn is_pool(&self) -> bool {
        matches!(self.target, GuardedTarget::Pool(_))
    }
}

impl<M: Send + 'static> Target for GuardedRef<M> {
    type Msg = M;
    type TellError = GuardedError<M>;
    type AskError = GuardedError<M>;
    type Tell<'a, A: Send + 'static> = GuardedTell<'a, M>;
    type Ask<'a, A: Send + 'static, R: Send + 'static> = GuardedAsk<'a, M, R, Arguments<A, M, R>>;

    fn call_tell<A: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>) -> Option<M>,
    ) -> GuardedTell<'_, M> {
        let message = make_message(&mut Some(arguments));
        self.tell(message.expect("the first attempt has its arguments"))
    }

    fn call_ask<A: Send + 'static, R: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>, Reply<R>) -> Option<M>,
    ) -> GuardedAsk<'_, M, R, Arguments<A, M, R>> {
        let arguments = Arguments {
            arguments: Some(arguments),
            make_message,
        };
        GuardedAsk::new(self, arguments)
    }
}

impl<M> Clone for GuardedRef<M> {
    fn clone(&self) -> Self {
        let target = match &self.target {
            GuardedTarget::Actor(actor) => GuardedTarget::Actor(Arc::clone(actor)),
            GuardedTarget::Pool(router) => GuardedTarget::Pool(Arc::clone(router)),
        };
        Self {
            target,
            pipeline: self.pipeline.clone(),
        }
    }
}

impl<M> fmt::Debug for GuardedRef<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = match &self.target {
            GuardedTarget::Actor(actor) => actor.path(),
            GuardedTarget::Pool(router) => router.fallback().path(),
        };
        write!(f, "GuardedRef({path} by {:?})", self.pipeline.name())
    }
}
