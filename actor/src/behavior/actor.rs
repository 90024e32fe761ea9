//! The [`Actor`] trait.
//!
//! # Design
//!
//! `Actor::supervision` is an associated function rather than a spawn option, because the strategy
//! belongs to the parent's type and is needed before an instance exists.

use std::any::type_name;
use std::future::Future;
use std::pin::Pin;
use std::task::{self, Poll};

use super::context::Context;
#[cfg(feature = "remote")]
use super::state_transfer::StateTransfer;
use crate::failure::ActorResult;
use crate::signal::{Signal, StopReason};
use crate::supervision::Strategy;
use crate::tree::Hooks;

/// A type that owns its state and handles messages one at a time.
///
/// Write the hooks as plain `async fn`. `handle` may borrow `self` across an await, and a handler
/// that never awaits costs no more than a function call. A panic in a hook is caught and, like an
/// `Err`, reported to the actor's supervisor as a failure.
///
/// ```
/// use greenroom::prelude::*;
///
/// #[derive(Default)]
/// struct Counter {
///     count: u64,
/// }
///
/// enum CounterMsg {
///     Add(u64),
///     Get(Reply<u64>),
/// }
///
/// impl Actor for Counter {
///     type Msg = CounterMsg;
///
///     async fn handle(&mut self, msg: CounterMsg, _ctx: &mut Context<Self>) -> ActorResult {
///         match msg {
///             CounterMsg::Add(n) => self.count += n,
///             CounterMsg::Get(reply) => reply.send(self.count),
///         }
///         Ok(())
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an actor",
    label = "this type does not implement `Actor`",
    note = "implement `greenroom::Actor` for it, or put `#[actor]` on an `impl` block of its \
            methods",
    note = "`spawn` takes a factory, such as `|| MyActor::new()`, so that it can restart the actor",
    note = "if the factory is async or returns a `Result`, use `spawn_async`",
    note = "an `#[actor(not_send)]` needs `spawn_blocking_actor` or `blocking_pool`"
)]
#[doc(
    alias = "gen_server",
    alias = "GenServer",
    alias = "Behavior",
    alias = "Grain"
)]
pub trait Actor: Sized + Send + 'static {
    /// The type of the actor's messages, usually an enum. The mailbox stores them unboxed.
    type Msg: Send + 'static;

    /// Initializes an instance before its first message. `spawn` returns once this has succeeded.
    ///
    /// Use this hook to load state, spawn children, set timers and watch other actors. It has no
    /// timeout, because loading state may take a long time, and siblings that restart together wait
    /// for each other's `started`. The caller of `spawn` can apply its own timeout. Stopping or
    /// killing the actor interrupts the hook within the corresponding grace period.
    ///
    /// # Errors
    ///
    /// On the first start, the error is returned to the caller of `spawn`. On later starts, it is
    /// reported to the supervisor as a failure.
    ///
    /// # Cancel safety
    ///
    /// See [`handle`](Self::handle).
    fn started(&mut self, ctx: &mut Context<Self>) -> impl Future<Output = ActorResult> + Send {
        let _ = ctx;
        NoHook
    }

    /// Handles one message.
    ///
    /// # Errors
    ///
    /// Returning an error fails the actor; the error is not a reply. The message is lost, an `ask`
    /// that sent it returns [`AskError::Failed`](crate::AskError::Failed), and the supervisor
    /// applies its strategy. Put errors that are meant for the caller in the reply.
    ///
    /// # Panics
    ///
    /// A panic is caught and treated as a failure. An instance that has panicked is never resumed.
    ///
    /// # Cancel safety
    ///
    /// The future is dropped at an await point if the actor is killed or told to restart, if it
    /// exceeds a [`handler_timeout`](crate::Spawn::handler_timeout), or if it runs for a whole stop
    /// grace period while the actor is stopping or restarting. The instance is dropped too, so only
    /// externally visible state has to be consistent at each await point.
    fn handle(
        &mut self,
        message: Self::Msg,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = ActorResult> + Send;

    /// Handles a lifecycle signal, such as the termination of a watched actor or a child. Signals
    /// are delivered between messages. The default implementation does nothing.
    ///
    /// # Errors
    ///
    /// See [`handle`](Self::handle).
    ///
    /// # Cancel safety
    ///
    /// See [`handle`](Self::handle).
    fn signal(
        &mut self,
        signal: Signal,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = ActorResult> + Send {
        let _ = (signal, ctx);
        NoHook
    }

    /// Finishes the instance's work while its children are still running, such as by flushing a
    /// buffer to one of them. It runs before each [`stopped`](Self::stopped).
    ///
    /// In a graceful stop, it runs once the mailbox is empty and the results of all tasks have been
    /// handled. The actor then goes on handling the messages that it sends itself here, and those
    /// that its children send while they stop.
    ///
    /// # Errors
    ///
    /// An error or a panic in this hook is logged, and makes a shutdown return an error.
    ///
    /// # Cancel safety
    ///
    /// The future is dropped at an await point after a stop grace period of its own.
    fn stopping(
        &mut self,
        reason: StopReason,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = ActorResult> + Send {
        let _ = (reason, ctx);
        NoHook
    }

    /// Cleans up when an instance stops gracefully. It runs after a stop or after a hook returned
    /// `Err`, but not after a panic or a kill. The instance's children have already terminated.
    ///
    /// # Errors
    ///
    /// An error or a panic in this hook is logged, and makes a shutdown return an error.
    ///
    /// # Cancel safety
    ///
    /// The future is dropped at an await point after a stop grace period of its own.
    fn stopped(
        &mut self,
        reason: StopReason,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = ActorResult> + Send {
        let _ = (reason, ctx);
        NoHook
    }

    /// Returns the strategy for supervising this actor's children. [`Context::supervise`] overrides
    /// it, for example from `started`. Default: [`Strategy::one_for_one`].
    #[must_use]
    fn supervision() -> Strategy {
        Strategy::default()
    }

    /// Returns the hooks with which a sharded actor takes its state along when its shard moves.
    /// `#[actor]` implements this from the methods with `#[handoff]` and `#[takeover]`. Default:
    /// `None`, so the actor starts afresh on its new node.
    ///
    /// The first hook runs after [`stopped`](Self::stopped), whose reason is then
    /// [`Moved`](StopReason::Moved). The second one runs on a new instance, before
    /// [`started`](Self::started). If the state is lost instead, the actor's watchers get
    /// [`Signal::StateLost`]. The guide is `docs/cluster/sharding.md` in the repository.
    ///
    /// ```
    /// use greenroom::prelude::*;
    /// use greenroom::remote::StateTransfer;
    ///
    /// struct Counter(u64);
    ///
    /// impl Actor for Counter {
    ///     type Msg = u64;
    ///
    ///     async fn handle(&mut self, n: u64, _: &mut Context<Self>) -> ActorResult {
    ///         self.0 += n;
    ///         Ok(())
    ///     }
    ///
    ///     fn state_transfer() -> Option<StateTransfer<Self>> {
    ///         Some(StateTransfer::new(|old: &mut Self| old.0, |new, count| new.0 = count))
    ///     }
    /// }
    /// ```
    #[cfg(feature = "remote")]
    #[must_use]
    fn state_transfer() -> Option<StateTransfer<Self>> {
        None
    }

    /// Returns the name of `message` for logs and dead letters. Default: the name of the message
    /// type. `#[actor]` generates an implementation that returns the variant name.
    fn describe(message: &Self::Msg) -> &'static str {
        let _ = message;
        type_name::<Self::Msg>()
    }

    /// Returns whether `message` gets a [span](crate::trace) if the actor traces messages. Default:
    /// `true`. Override it for messages that belong to no request, such as heartbeats.
    /// `#[actor(untraced)]` generates an implementation that returns `false`.
    fn is_traced(message: &Self::Msg) -> bool {
        let _ = message;
        true
    }
}

/// The future of a hook that the actor does not override.
struct NoHook;

impl Future for NoHook {
    type Output = ActorResult;

    fn poll(self: Pin<&mut Self>, _: &mut task::Context<'_>) -> Poll<ActorResult> {
        Poll::Ready(Ok(()))
    }
}

/// Returns whether `A` overrides [`Actor::started`].
pub(crate) fn has_started_hook<A: Actor>() -> bool {
    fn is_overridden<T, C, F>(_hook: impl Fn(T, C) -> F) -> bool {
        !is_no_hook::<F>()
    }

    is_overridden(A::started)
}

/// Returns which of the other hooks `A` overrides.
pub(crate) fn hooks_of<A: Actor>() -> Hooks {
    fn is_overridden<T, E, C, F>(_hook: impl Fn(T, E, C) -> F) -> bool {
        !is_no_hook::<F>()
    }

    Hooks {
        has_signal: is_overridden(A::signal),
        has_stopping: is_overridden(A::stopping),
        has_stopped: is_overridden(A::stopped),
    }
}

fn is_no_hook<F>() -> bool {
    // The future borrows the actor, so it has no `TypeId`.
    type_name::<F>() == type_name::<NoHook>()
}
