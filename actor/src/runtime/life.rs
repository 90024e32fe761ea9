//! The task of one actor: one instance after another, until the end.

use std::future::{Future, poll_fn};
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{self, Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::BoxFuture;

use super::erased::{ErasedActor, Typed};
use super::guard::{Interrupt, guard};
use super::hand::Hand;
use super::live::Exit;
use crate::behavior::{Actor, Context, Ending};
use crate::failure::{Failure, caught, quietly};
use crate::signal::StopReason;
use crate::supervision::ChildKind;
use crate::time::later;
use crate::tree::ladder::{self, Rung, climb};
use crate::tree::{
    ActorState, Cell, ChildChange, Command, Order, Pulse, Resident, command, flag, stop_children,
    tell_parent,
};

/// In which state a failure left an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Whole {
    /// It could go on as it is.
    Able,
    /// It could not, but its `stopped` can be called.
    InOrder,
    /// No more code of it is to run.
    Broken,
}

/// What follows an instance.
enum Next {
    /// A new instance.
    Start,
    /// The same instance goes on.
    Resume,
    Over(StopReason),
}

/// Where the instance that is about to run comes from.
enum Origin {
    /// The previous instance continues.
    Resumed,
    /// The factory made it; `is_woken` if the actor was passive until now.
    Created { is_woken: bool },
}

/// Reports the result of the first start to the spawner.
pub(super) type Ready = oneshot::Sender<Result<(), Failure>>;

/// The actor's task: everything that no other task touches.
pub(super) struct Life<A: Actor> {
    pub(super) core: Core,
    pub(super) typed: Typed<A>,
}

/// The state of an actor's task that does not depend on the actor's type.
pub(super) struct Core {
    pub(super) cell: Arc<dyn Resident>,
    pub(super) hand: Hand,
    pub(super) pulse: Pulse,
    /// Who waits for the first start; nobody does of an actor that begins without an instance.
    ready: Option<Ready>,
}

/// A type-erased view of a [`Life`], which implements everything but the message loop.
///
/// Its entry points return boxed futures. That keeps their state out of idle actors and their code
/// out of downstream crates.
pub(super) struct Lifecycle<'a> {
    pub(super) core: &'a mut Core,
    pub(super) actor: &'a mut dyn ErasedActor,
}

impl<A: Actor> Life<A> {
    pub(super) fn new(cell: Arc<Cell<A::Msg>>, ready: Option<Ready>) -> Self {
        Self {
            core: Core::new(cell.to_resident(), ready),
            typed: Typed {
                ctx: Context::new(cell),
                instance: None,
            },
        }
    }

    // Inlining would copy the vtable and its drop glue into the codegen unit of each caller.
    #[inline(never)]
    pub(super) fn lifecycle(&mut self) -> Lifecycle<'_> {
        Lifecycle {
            core: &mut self.core,
            actor: &mut self.typed,
        }
    }

    /// The task.
    // Not an `async fn`: that would keep its `mut self` twice in the future.
    pub(super) fn run<F>(self, mut factory: F) -> impl Future<Output = ()> + Send
    where
        F: FnMut() -> A + Send + 'static,
    {
        let mut life = self;
        async move {
            loop {
                // Nothing of the start is kept while the instance lives: an idle actor is small.
                let exit = 'instance: {
                    if let Err(exit) = poll_fn(|cx| life.lifecycle().poll_sleep(cx)).await {
                        break 'instance exit;
                    }
                    if let Err(exit) = life.begin(&mut factory).await {
                        break 'instance exit;
                    }
                    match AssertUnwindSafe(life.live()).catch_unwind().await {
                        Ok(exit) => exit,
                        Err(payload) => Exit::Failed(Failure::from_panic(payload)),
                    }
                };
                if life.lifecycle().handle_exit(exit).await.is_break() {
                    return;
                }
            }
        }
    }

    /// Makes an instance and starts it, unless the last one is to go on.
    fn begin(&mut self, factory: &mut impl FnMut() -> A) -> BoxFuture<'_, Result<(), Exit>> {
        let origin = match &mut self.typed.instance {
            Some(_) => Ok(Origin::Resumed),
            slot => self.core.create(&mut || *slot = Some(factory())),
        };
        self.lifecycle().start(origin)
    }
}

impl Core {
    fn new(cell: Arc<dyn Resident>, ready: Option<Ready>) -> Self {
        let head = cell.head();
        if ready.is_none() {
            head.vitals.enter(ActorState::Passive);
        }
        Self {
            hand: Hand::new(head.spec.traced),
            cell,
            pulse: Pulse::default(),
            ready,
        }
    }

    /// Marks the actor as starting and runs its factory.
    fn create(&self, factory: &mut dyn FnMut()) -> Result<Origin, Failure> {
        let head = self.cell.head();
        let is_woken = head.vitals.state() == ActorState::Passive;
        if is_woken {
            // That was for the last one.
            head.lower(flag::PASSIVATE);
        }
        head.vitals.enter(ActorState::Starting);
        caught(factory).map(|()| Origin::Created { is_woken })
    }
}

impl<'a> Lifecycle<'a> {
    /// If the actor is passive, waits until it has something to do.
    fn poll_sleep(&mut self, cx: &task::Context<'_>) -> Poll<Result<(), Exit>> {
        let head = self.core.cell.head();
        if head.vitals.state() != ActorState::Passive {
            return Poll::Ready(Ok(()));
        }
        // First, so that no order slips between.
        self.core.cell.register(cx);
        self.core.pulse.end(&head.vitals);
        if head.has(flag::KILL) {
            return Poll::Ready(Err(Exit::Killed));
        }
        if head.has(flag::HALT) {
            return Poll::Ready(Err(Exit::Halted { dropped: false }));
        }
        let is_needed = self.actor.batch_len() > 0 || ready!(self.actor.poll_needed(cx));
        Poll::Ready(is_needed.then_some(()).ok_or(Exit::Stopped))
    }

    /// Starts the instance that the factory has just made, if any.
    fn start(mut self, origin: Result<Origin, Failure>) -> BoxFuture<'a, Result<(), Exit>> {
        Box::pin(async move {
            match origin.map_err(Exit::Unstarted)? {
                Origin::Resumed => Ok(()),
                Origin::Created { is_woken } => self.run_started(is_woken).await,
            }
        })
    }

    async fn run_started(&mut self, is_woken: bool) -> Result<(), Exit> {
        // One future, so that it is dropped where a panic is caught.
        let started = async {
            let hook = self.actor.started().ok_or(Interrupt::Killed)?;
            guard(self.core, hook).await
        };
        match AssertUnwindSafe(started).catch_unwind().await {
            Ok(Ok(Ok(()))) => {}
            Ok(Ok(Err(failure))) => return Err(Exit::Unstarted(failure)),
            Ok(Err(Interrupt::Killed)) => return Err(Exit::Killed),
            Ok(Err(Interrupt::Halted)) => return Err(Exit::Halted { dropped: true }),
            Err(payload) => return Err(Exit::Unstarted(Failure::from_panic(payload))),
        }
        match self.core.ready.take() {
            Some(ready) => drop(ready.send(Ok(()))),
            None if is_woken => {}
            None => {
                self.core
                    .cell
                    .head()
                    .vitals
                    .restarts
                    .fetch_add(1, Ordering::Relaxed);
                tell_parent(self.core.cell.head(), ChildChange::Restarted);
            }
        }
        self.core.cell.head().vitals.enter(ActorState::Running);
        Ok(())
    }

    /// Handles the exit of an instance. Breaks once the actor has terminated.
    fn handle_exit(mut self, exit: Exit) -> BoxFuture<'a, ControlFlow<()>> {
        Box::pin(async move {
            self.settle_hand(&exit);
            self.core.cell.head().vitals.enter(ActorState::Restarting);
            match self.after(exit).await {
                Next::Start => self.renew(),
                Next::Resume => self.core.cell.head().vitals.enter(ActorState::Running),
                Next::Over(reason) => {
                    self.end(&reason);
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        })
    }

    /// What follows after an instance came to its end.
    async fn after(&mut self, exit: Exit) -> Next {
        if let Some(ready) = self.core.ready.take() {
            return self.never_started(exit, ready).await;
        }
        match exit {
            // Above the root there is nobody to decide: the system stops.
            Exit::Failed(failure) | Exit::Unstarted(failure) | Exit::Escalated(failure)
                if self.core.cell.head().parent.is_none() =>
            {
                self.over(StopReason::Failed(failure), true).await
            }
            Exit::Stopped => self.over(StopReason::Stopped, true).await,
            Exit::Killed => self.over(StopReason::Killed, false).await,
            Exit::Finished if self.core.cell.head().spec.kind != ChildKind::Permanent => {
                self.over(StopReason::Finished, true).await
            }
            Exit::Finished => {
                let failure = Failure::message("a permanent child ended itself");
                self.failed(failure, StopReason::Finished, Whole::InOrder)
                    .await
            }
            Exit::Failed(failure) => {
                let whole = if failure.is_panic() {
                    Whole::Broken
                } else {
                    Whole::Able
                };
                self.count_failed(failure, whole).await
            }
            Exit::Unstarted(failure) => self.count_failed(failure, Whole::Broken).await,
            Exit::Escalated(failure) => self.count_failed(failure, Whole::InOrder).await,
            Exit::Passive => self.leave().await,
            Exit::Halted { .. } if !self.actor.has_instance() => self.sit_out().await,
            Exit::Halted { dropped } => {
                let ends_itself = self.ends_itself();
                self.end_instance((!dropped).then_some(StopReason::Stopped))
                    .await;
                if ends_itself {
                    return Next::Over(StopReason::Finished);
                }
                self.dormant(Wait::ToldSo, StopReason::Stopped).await
            }
        }
    }

    /// Ends the instance, and goes on without one.
    async fn leave(&mut self) -> Next {
        if self.end_instance(Some(StopReason::Finished)).await {
            return self.sit_out().await;
        }
        // A stop that came meanwhile has lost its grace.
        if self.core.cell.head().has(flag::STOP) {
            climb(&self.core.cell, Rung::Stopping, 0);
        }
        self.core.cell.head().vitals.enter(ActorState::Passive);
        Next::Start
    }

    /// Takes part in a restart of several without an instance to end or to start.
    async fn sit_out(&mut self) -> Next {
        self.core.cell.head().lower(flag::HALT | flag::DROP);
        let next = self.dormant(Wait::ToldSo, StopReason::Stopped).await;
        if let Next::Start = next {
            tell_parent(self.core.cell.head(), ChildChange::Restarted);
            self.core.cell.head().vitals.enter(ActorState::Passive);
        }
        next
    }

    async fn never_started(&mut self, exit: Exit, ready: Ready) -> Next {
        let reason = match exit {
            Exit::Failed(failure) | Exit::Unstarted(failure) => StopReason::Failed(failure),
            _ => StopReason::Killed,
        };
        let next = self.over(reason.clone(), false).await;
        self.end(&reason);
        if let StopReason::Failed(failure) = reason {
            drop(ready.send(Err(failure)));
        }
        next
    }

    async fn count_failed(&mut self, failure: Failure, whole: Whole) -> Next {
        self.core
            .cell
            .head()
            .vitals
            .failed
            .fetch_add(1, Ordering::Relaxed);
        let why = StopReason::Failed(failure.clone());
        self.failed(failure, why, whole).await
    }

    /// Reports a failure and does as the supervisor says.
    async fn failed(&mut self, failure: Failure, why: StopReason, whole: Whole) -> Next {
        let resumable = whole == Whole::Able;
        let orderly = whole != Whole::Broken;
        let reason = orderly.then(|| why.clone());
        let head = self.core.cell.head();
        let ending = self.ends_itself() || head.has(flag::STOP);
        let failed = ChildChange::Failed {
            failure,
            resumable,
            ending,
        };
        tell_parent(head, failed);
        // One that is to end waits all the same: it may go on to its end.
        let heed = if ending { 0 } else { flag::STOP };
        let wait = match command(&*self.core.cell, heed, None).await {
            Order::Given(Command::Resume) if resumable => return Next::Resume,
            Order::Kill => return self.over(StopReason::Killed, false).await,
            // Stopped also when its failure escalated: it ends for that, not for the stop.
            Order::Given(Command::End) | Order::Stop => {
                return self.over(why, orderly).await;
            }
            _ if ending => return self.over(why, orderly).await,
            Order::Given(Command::Restart { after } | Command::Start { after }) => Wait::For(after),
            Order::Given(Command::Resume) | Order::Slept => Wait::For(Duration::ZERO),
            Order::Halt => Wait::ToldSo,
        };
        self.end_instance(reason).await;
        self.dormant(wait, why).await
    }

    /// Waits, without an instance, until the next one may be made. A stop is final and makes none:
    /// the actor then ends for what ended its last instance.
    async fn dormant(&mut self, mut wait: Wait, why: StopReason) -> Next {
        loop {
            let until = match wait {
                Wait::For(Duration::ZERO)
                    if !self.core.cell.head().has(flag::STOP | flag::KILL) =>
                {
                    return Next::Start;
                }
                Wait::For(after) => Some(later(after)),
                Wait::ToldSo => {
                    ladder::leave(&*self.core.cell);
                    tell_parent(self.core.cell.head(), ChildChange::Halted);
                    None
                }
            };
            wait = match command(&*self.core.cell, flag::STOP, until).await {
                Order::Slept | Order::Given(Command::Resume) => return Next::Start,
                Order::Given(Command::Restart { after } | Command::Start { after }) => {
                    Wait::For(after)
                }
                Order::Halt => Wait::ToldSo,
                Order::Given(Command::End) | Order::Stop => return Next::Over(why),
                Order::Kill => return Next::Over(StopReason::Killed),
            };
        }
    }

    /// Ends the instance and the actor.
    async fn over(&mut self, why: StopReason, orderly: bool) -> Next {
        self.core.cell.close_mailbox();
        // Before the children are waited for.
        self.bury_queued();
        self.end_instance(orderly.then(|| why.clone())).await;
        Next::Over(why)
    }

    /// Ends what belongs to the instance: its tasks and timers, its children in reverse order, and
    /// at last itself; `stopped` is called where `reason` is given. Says whether its supervisor had
    /// told it to end this instance.
    async fn end_instance(&mut self, reason: Option<StopReason>) -> bool {
        ladder::leave(&*self.core.cell);
        let orders = flag::HALT | flag::DROP | flag::PASSIVATE;
        let is_halted = self.core.cell.head().lower(orders) & flag::HALT != 0;
        self.actor.end_instance();
        self.actor.unstash_all();
        stop_children(&*self.core.cell).await;
        if let Some(reason) = reason
            && self.actor.has_instance()
        {
            climb(&self.core.cell, Rung::Halting, 0);
            let stopped = async {
                let hook = self.actor.stopped(reason).ok_or(Interrupt::Killed)?;
                guard(self.core, hook.map(Ok)).await
            };
            if let Err(payload) = AssertUnwindSafe(stopped).catch_unwind().await {
                let failure = Failure::from_panic(payload);
                let actor = self.core.cell.path();
                tracing::error!(%actor, %failure, "the stopped hook failed");
            }
            ladder::leave(&*self.core.cell);
            self.core.cell.head().lower(flag::DROP);
            self.actor.end_instance();
        }
        quietly(|| self.actor.drop_instance());
        is_halted
    }

    /// Whether it has ended itself, for good, and handles the last messages.
    fn ends_itself(&self) -> bool {
        self.actor.ending() == Some(Ending::Drained)
    }

    /// Makes ready for a new instance, which may have children again.
    fn renew(&mut self) {
        self.actor.next_instance();
        let mut family = self.core.cell.head().family.lock();
        self.core.cell.head().lower(flag::CLOSING);
        if let Some(family) = family.as_mut() {
            family.reopen();
        }
    }
}

/// For what an actor without an instance waits.
enum Wait {
    /// The backoff.
    For(Duration),
    /// Its supervisor, which is told that it has halted.
    ToldSo,
}
