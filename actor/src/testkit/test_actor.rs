//! [`TestActor`] and [`reply`], with which a test calls a handler alone.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;

use tokio::task::yield_now;
use tokio::time::timeout;

use crate::behavior::{Actor, Context};
use crate::environment::DEFAULT_TIMEOUT;
use crate::refs::reply_slot::ReplySlot;
use crate::refs::{ActorRef, AskError, Reply};
use crate::runtime::Unsupervised;
use crate::system::System;

/// An actor that a test holds instead of spawning it, to call its handlers and read its state.
///
/// Its context is a real one. But what is sent to the actor, and what its timers, tasks and watches
/// produce, waits until the test calls [`run`](Self::run). The hooks `started` and `stopped` run
/// only if the test calls them. Dropping the value kills the actor and its children.
///
/// ```
/// use std::time::Duration;
///
/// use greenroom::prelude::*;
/// use greenroom::testkit::{self, TestActor};
///
/// #[derive(Default)]
/// struct Lamp {
///     is_on: bool,
/// }
///
/// #[actor]
/// impl Lamp {
///     #[message]
///     fn press(&mut self, ctx: &mut Context<Self>) -> ActorResult {
///         self.is_on = true;
///         Ok(ctx.set_timer("off", Duration::from_secs(60), LampMsg::TurnOff)?)
///     }
///
///     #[message]
///     fn turn_off(&mut self) {
///         self.is_on = false;
///     }
/// }
///
/// testkit::run(1, async |system| {
///     let mut lamp = TestActor::new(&system, Lamp::default());
///     let (state, ctx) = lamp.parts();
///     state.press(ctx).unwrap();
///     assert!(state.is_on && ctx.has_timer("off"));
///
///     lamp.run(tokio::time::sleep(Duration::from_secs(61))).await;
///     assert!(!lamp.state().is_on);
/// });
/// ```
#[doc(alias = "BehaviorTestKit", alias = "TestActorRef")]
pub struct TestActor<A: Actor>(Unsupervised<A>);

impl<A: Actor> TestActor<A> {
    /// Gives `actor` a context in `system`.
    #[must_use]
    pub fn new(system: &System, actor: A) -> Self {
        Self(Unsupervised::new(system.root(), actor))
    }

    /// Returns the actor's state. It stays readable after the actor has stopped.
    #[must_use]
    pub fn state(&self) -> &A {
        self.0.instance()
    }

    /// Returns the state and the context, which are the arguments of a handler or a hook.
    pub fn parts(&mut self) -> (&mut A, &mut Context<A>) {
        self.0.parts()
    }

    /// Returns a reference to the actor. Pass an ask to [`run`](Self::run) instead of awaiting it.
    #[must_use]
    pub fn actor_ref(&self) -> ActorRef<A::Msg> {
        self.0.context().myself()
    }

    /// Lets the actor handle its messages, ticks and signals until `future` has completed and the
    /// actor is idle. Returns the output of `future`, which is usually a call or a sleep.
    ///
    /// # Panics
    ///
    /// Panics if the actor panics or fails, since nothing supervises it. To test the error of a
    /// handler, call it directly.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the handler that is running.
    pub async fn run<T>(&mut self, future: impl IntoFuture<Output = T>) -> T {
        let future = async {
            let output = future.await;
            // The tasks and timers that are ready at this instant count too.
            yield_now().await;
            output
        };

        match self.0.run_until(future).await {
            Ok(output) => output,
            Err(failure) => panic!("the actor under test failed: {failure:#}"),
        }
    }
}

impl<A: Actor> fmt::Debug for TestActor<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TestActor").field(self.0.context()).finish()
    }
}

/// Creates a [`Reply`] to pass to a handler, and a future of what the handler sends to it.
///
/// The future fails with [`AskError::NoReply`] if the `Reply` is dropped, and with
/// [`AskError::Timeout`] after waiting for 5 s. Dropping it is like a caller that gives up.
///
/// ```
/// greenroom::testkit::run(1, async |_| {
///     let (reply, answer) = greenroom::testkit::reply();
///     reply.send(7);
///     assert_eq!(answer.await.unwrap(), 7);
/// });
/// ```
pub fn reply<R: Send + 'static>() -> (Reply<R>, impl Future<Output = Result<R, AskError>> + Send) {
    let slot = Arc::<ReplySlot<R>>::default();
    let caller = Caller(Arc::clone(&slot));
    (Reply::new(slot), caller.wait())
}

/// The side of a [`reply`] that waits for it.
struct Caller<R>(Arc<ReplySlot<R>>);

impl<R> Caller<R> {
    async fn wait(self) -> Result<R, AskError> {
        let done = poll_fn(|cx| self.0.poll_done(cx, None));
        match timeout(DEFAULT_TIMEOUT, done).await {
            Ok(()) => self.0.take_result(),
            Err(_) => Err(AskError::Timeout),
        }
    }
}

impl<R> Drop for Caller<R> {
    fn drop(&mut self) {
        self.0.abandon();
    }
}
