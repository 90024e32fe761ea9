//! What a hook knows of its actor, and what it can ask of the runtime.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use super::actor::Actor;
use super::stash::Stash;
use super::tasks::Tasks;
use super::timers::Timers;
use super::watches::Watches;
use crate::id::ActorPath;
use crate::mailbox::{Batch, Envelope, QueuedSignal, SignalPayload};
use crate::refs::{ActorRef, Adapter, AnyActor, Watcher, WatcherId};
use crate::signal::Terminated;
use crate::supervision::RestartType;
use crate::tree::ActorCell;

/// How an actor ends itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SelfStop {
    /// After the message in hand: its supervisor will start it again.
    Immediate,
    /// After what is queued.
    AfterDrain,
    /// Not the actor, but its instance, as soon as that has nothing to do.
    Passivate,
}

/// The actor's own view of itself, handed to every hook.
///
/// - Itself: [`myself`](Self::myself), [`path`](Self::path), [`system`](Self::system),
///   [`stop`](Self::stop), [`passivate`](Self::passivate), [`adapt`](Self::adapt).
/// - Children: [`spawn`](Self::spawn), [`spawn_blocking_actor`](Self::spawn_blocking_actor),
///   [`pool`](Self::pool), [`supervise`](Self::supervise).
/// - The ends of others: [`watch`](Self::watch), [`watch_with`](Self::watch_with),
///   [`unwatch`](Self::unwatch).
/// - Time: [`set_timer`](Self::set_timer), [`set_interval`](Self::set_interval),
///   [`cancel_timer`](Self::cancel_timer), [`has_timer`](Self::has_timer).
/// - Work beside the messages: [`spawn_task`](Self::spawn_task),
///   [`pipe_to_self`](Self::pipe_to_self), [`attach`](Self::attach).
/// - Messages that came too early: [`stash`](Self::stash), [`unstash_all`](Self::unstash_all),
///   [`stashed`](Self::stashed), [`set_stash_capacity`](Self::set_stash_capacity).
#[doc(alias = "ActorContext")]
pub struct Context<A: Actor> {
    pub(crate) cell: Arc<ActorCell<A::Msg>>,
    /// What was taken from the mailbox and not handled yet; it survives a restart.
    pub(crate) batch: Batch<A::Msg>,
    pub(crate) self_stop: Option<SelfStop>,
    /// Which instance this is, from 0.
    pub(crate) instance: u32,
    pub(crate) extras: Option<Box<Extras<A>>>,
}

/// What only some actors have, allocated when they first need it.
pub(crate) struct Extras<A: Actor> {
    pub(crate) watches: Watches,
    /// Each adapter holds a clone, so that they are counted while they live.
    pub(crate) adapter_count: Arc<()>,
    pub(crate) stash: Stash<A::Msg>,
    pub(crate) timers: Timers<A::Msg>,
    pub(crate) tasks: Tasks,
}

impl<A: Actor> Default for Extras<A> {
    fn default() -> Self {
        Self {
            watches: Watches::default(),
            adapter_count: Arc::new(()),
            stash: Stash::default(),
            timers: Timers::default(),
            tasks: Tasks::default(),
        }
    }
}

impl<A: Actor> Context<A> {
    pub(crate) fn new(cell: Arc<ActorCell<A::Msg>>) -> Self {
        Self {
            cell,
            batch: Batch::new(),
            self_stop: None,
            instance: 0,
            extras: None,
        }
    }

    /// Ends what belongs to one instance.
    pub(crate) fn clear_instance_state(&mut self) {
        self.self_stop = None;
        self.cancel_timers();
        self.abort_tasks();
    }

    /// Takes all watches back; the actor has ended.
    pub(crate) fn unwatch_all(&mut self) {
        let watcher = self.watcher_id();
        if let Some(extras) = &mut self.extras {
            extras.watches.unwatch_all(watcher);
        }
    }

    /// Who this actor is to those it watches.
    fn watcher_id(&self) -> WatcherId {
        WatcherId::new(&self.cell.header.environment, self.cell.header.id)
    }

    /// What is stashed, for its burial.
    pub(crate) fn take_stash(&mut self) -> VecDeque<Envelope<A::Msg>> {
        match &mut self.extras {
            Some(extras) => extras.stash.take(),
            None => VecDeque::new(),
        }
    }

    pub(crate) fn extras_mut(&mut self) -> &mut Extras<A> {
        self.extras.get_or_insert_default()
    }

    /// A reference to this actor.
    #[must_use]
    pub fn myself(&self) -> ActorRef<A::Msg> {
        Arc::clone(&self.cell).into_ref()
    }

    /// Where this actor stands in the tree.
    #[must_use]
    pub fn path(&self) -> ActorPath {
        self.cell.path()
    }

    /// Ends this actor: after what is queued now, or, for a permanent child, which its supervisor
    /// starts again, after the message in hand.
    ///
    /// A failure that comes after it, in the same handler or in a later one, ends the actor at
    /// once, unless it is permanent or its supervisor lets it resume.
    ///
    /// Later sends are refused with `Stopped`, so a caller may safely send again to whoever takes
    /// over. To end a permanent child for good, use [`ActorRef::stop`] on
    /// [`myself`](Self::myself).
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Session;
    /// #[actor]
    /// impl Session {
    ///     #[message]
    ///     fn end(&mut self, ctx: &mut Context<Self>) {
    ///         ctx.stop();
    ///     }
    /// }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let session = system.spawn("session", || Session).await?;
    /// session.end().await?;
    /// assert!(matches!(session.terminated().await, StopReason::Finished));
    /// # Ok(()) }
    /// ```
    pub fn stop(&mut self) {
        if self.cell.header.spec.restart == RestartType::Permanent {
            self.self_stop = Some(SelfStop::Immediate);
        } else {
            self.self_stop = Some(SelfStop::AfterDrain);
            self.cell.mailbox.close();
        }
    }

    /// Lets this instance go as soon as it has nothing to do: nothing is queued or stashed, and no
    /// [task](Self::spawn_task) of it is under way. The next message makes a new one.
    ///
    /// The actor itself goes on, with its reference, mailbox, name and watches, so no message is
    /// lost, and nobody notices but by the time that `started` takes. The instance ends as at a
    /// restart: its timers are cancelled, its children end, and `stopped` is told
    /// [`Finished`](crate::StopReason::Finished).
    ///
    /// For actors that load their state in `started`. [`Entities`](crate::Entities) does it for
    /// those that were not used for some time.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use greenroom::ActorState;
    /// # #[derive(Default)]
    /// # struct Session { hits: u32 }
    /// #[actor]
    /// impl Session {
    ///     #[message]
    ///     fn hit(&mut self) -> u32 {
    ///         self.hits += 1;
    ///         self.hits
    ///     }
    ///
    ///     #[message]
    ///     fn rest(&mut self, ctx: &mut Context<Self>) {
    ///         ctx.passivate();
    ///     }
    /// }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let session = system.spawn("session", Session::default).await?;
    /// assert_eq!(session.hit().await?, 1);
    /// session.rest().await?;
    /// # while system.inspect().actors[1].state != ActorState::Passivated {
    /// #     tokio::task::yield_now().await;
    /// # }
    /// assert_eq!(session.hit().await?, 1); // By a new instance.
    /// # Ok(()) }
    /// ```
    #[doc(alias = "DeactivateOnIdle")]
    pub fn passivate(&mut self) {
        self.self_stop.get_or_insert(SelfStop::Passivate);
    }

    /// Watches another actor: [`Signal::Terminated`](crate::Signal::Terminated) comes once, when it
    /// has ended, or at once if it has already, and after every message that it had put into this
    /// actor's mailbox.
    ///
    /// A watch survives restarts of both. Watching again replaces the watch, so `started` may watch
    /// anew. A parent is told of its children's ends without it
    /// ([`Signal::ChildStopped`](crate::Signal::ChildStopped)), though not in order with their
    /// messages.
    #[doc(alias = "monitor", alias = "DeathWatch")]
    pub fn watch<M: Send + 'static>(&mut self, other: &ActorRef<M>) {
        self.register_watch(
            &other.to_any_actor().into_owner(),
            SignalPayload::Terminated,
        );
    }

    /// Watches another actor and is told of its end by a message of its own choice, which comes to
    /// `handle`, in the same order, and takes no place in the mailbox.
    pub fn watch_with<M: Send + 'static>(&mut self, other: &ActorRef<M>, message: A::Msg) {
        self.register_watch(&other.to_any_actor().into_owner(), |_| {
            SignalPayload::Message(message)
        });
    }

    /// Takes a watch back; nothing happens when there was none. A notice that is on its way already
    /// still comes.
    #[doc(alias = "demonitor")]
    pub fn unwatch<M: Send + 'static>(&mut self, other: &ActorRef<M>) {
        let target = other.to_any_actor().into_owner();
        target.unwatch(self.watcher_id());
        if let Some(extras) = &mut self.extras {
            extras.watches.remove(&*target);
        }
    }

    fn register_watch(
        &mut self,
        target: &Arc<dyn AnyActor>,
        make_payload: impl FnOnce(Terminated) -> SignalPayload<A::Msg> + Send + 'static,
    ) {
        let superseded = self.extras_mut().watches.insert(target);
        let cell = Arc::downgrade(&self.cell);
        let callback = move |terminated| {
            if let Some(cell) = cell.upgrade() {
                let payload = make_payload(terminated);
                cell.push_signal(QueuedSignal {
                    payload,
                    superseded,
                });
            }
        };
        target.watch(Watcher {
            id: self.watcher_id(),
            callback: Box::new(callback),
        });
    }

    /// A reference that takes messages of another type and converts them into this actor's.
    ///
    /// The conversion runs in the sender, once a place in the mailbox is reserved. An adapter is
    /// freed with its last reference and ends with this actor, not with this instance; there can be
    /// 1,024 at a time, so make one where it is needed for long, not one a message.
    ///
    /// Each call makes another reference, equal to none before: an adapter that `started` makes and
    /// subscribes somewhere is one more subscriber after each restart.
    ///
    /// # Errors
    ///
    /// [`AdapterError`] when this actor has that many adapters already.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Price(u64); enum ShopMsg { Changed(Price) }
    /// # fn demo<A: Actor<Msg = ShopMsg>>(ctx: &mut Context<A>) -> ActorResult {
    /// let prices: ActorRef<Price> = ctx.adapt(ShopMsg::Changed)?;
    /// # let _ = prices; Ok(()) }
    /// ```
    pub fn adapt<N: Send + 'static>(
        &mut self,
        convert: impl Fn(N) -> A::Msg + Send + Sync + 'static,
    ) -> Result<ActorRef<N>, AdapterError> {
        let id = self.cell.header.environment.next_id();
        let target = Arc::clone(&self.cell) as _;
        let count = Arc::clone(&self.extras_mut().adapter_count);
        if Arc::strong_count(&count) > MAX_ADAPTERS + 1 {
            return Err(AdapterError {
                limit: MAX_ADAPTERS,
            });
        }
        let convert = move |message| Ok(convert(message));
        Ok(ActorRef::new(
            Arc::new(Adapter::new(id, target, convert, count)) as _,
        ))
    }
}

/// How many adapters an actor may have: far more than protocols, far fewer than messages.
const MAX_ADAPTERS: usize = 1_024;

/// An actor has as many adapters as it may.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the actor has {limit} adapters already; make one and keep it, not one a message")]
pub struct AdapterError {
    limit: usize,
}

impl<A: Actor> fmt::Debug for Context<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("path", &self.path())
            .field("instance", &self.instance)
            .finish_non_exhaustive()
    }
}
