//! Spawning: a child of an actor, or of the system's root.

use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, ready};
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::BoxFuture;
use pin_project::pin_project;
use thiserror::Error;

use super::life::{Life, Ready};
use super::thread::run_on_thread;
use crate::behavior::{Actor, Context};
use crate::environment::Environment;
use crate::failure::Failure;
use crate::mailbox::{MailboxError, MailboxSettings, Policy};
use crate::refs::{ActorRef, Subject, current};
use crate::supervision::{ChildKind, Strategy};
use crate::tree::{Cell, ChildSpec, Family, Head, Resident, flag};

/// An actor that could not be spawned; nothing of it is left.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum SpawnError {
    /// A sibling has that name. Choose another, or end the sibling first.
    #[error("the name `{0}` is taken")]
    NameTaken(String),
    /// Names make paths, and name threads: they are not empty and hold neither `/` nor NUL.
    #[error("{0:?} is no name: it must not be empty and must hold neither `/` nor NUL")]
    InvalidName(String),
    /// The mailbox's settings can't work.
    #[error("mailbox: {0}")]
    Mailbox(#[from] MailboxError),
    /// Its factory or its `started` failed.
    #[error("it did not start: {0}")]
    Failed(Failure),
    /// It was stopped or killed before it had started.
    #[error("it was ended before it had started")]
    Ended,
    /// Its parent, or the system, is shutting down.
    #[error("the parent is shutting down")]
    ShuttingDown,
    /// The operating system gave no thread for a blocking actor.
    #[error("no thread for it: {0}")]
    Thread(String),
    /// There is no tokio runtime here, or one without timers. Spawn from within one that was built
    /// with `enable_time` or `enable_all`, as `#[tokio::main]` builds it.
    #[error("no tokio runtime with timers: spawn from within one, built with `enable_time`")]
    NoRuntime,
}

/// Builds the mailbox policy. Actors with the default mailbox never instantiate that code.
type Settings<M> = Box<dyn FnOnce() -> Result<Policy<M>, SpawnError> + Send>;

/// An actor about to be spawned; `.await` does it.
///
/// # Errors
///
/// The future ends with a [`SpawnError`]; then nothing of the actor is left.
///
/// # Cancel safety
///
/// Dropped while the actor starts, the future ends the actor.
///
/// # Examples
///
/// ```
/// # use greenroom::prelude::*;
/// # use greenroom::supervision::ChildKind;
/// # use std::time::Duration;
/// # #[derive(Default)] struct Worker;
/// # #[actor] impl Worker {}
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), SpawnError> {
/// # let system = System::new("demo");
/// let worker = system
///     .spawn("worker", Worker::default)
///     .mailbox(|m| m.capacity(64).overflow(Overflow::Reject))
///     .kind(ChildKind::Permanent)
///     .stop_grace(Duration::from_secs(1))
///     .await?;
/// # let _ = worker; Ok(()) }
/// ```
#[must_use = "nothing is spawned unless awaited"]
pub struct Spawn<'a, A: Actor, F> {
    placement: Placement,
    factory: F,
    settings: Option<Settings<A::Msg>>,
    scope: std::marker::PhantomData<&'a ()>,
}

/// Prepares a child of `parent`; `strategy` is the parent's, for its first child.
pub(crate) fn spawn_under<'a, A: Actor, F>(
    parent: Arc<dyn Resident>,
    strategy: fn() -> Strategy,
    name: String,
    factory: F,
) -> Spawn<'a, A, F> {
    Spawn {
        placement: Placement::new(parent, strategy, name),
        factory,
        settings: None,
        scope: std::marker::PhantomData,
    }
}

impl<'a, A: Actor, F: FnMut() -> A + Send + 'static> Spawn<'a, A, F> {
    /// Sets the mailbox: `.mailbox(|m| m.capacity(64))`; 1,024 messages and senders that wait
    /// unless set.
    pub fn mailbox(
        mut self,
        settings: impl FnOnce(MailboxSettings<A::Msg>) -> MailboxSettings<A::Msg> + Send + 'static,
    ) -> Self {
        self.settings = Some(Box::new(|| {
            let settings = crate::failure::caught(|| settings(MailboxSettings::new()));
            Ok(settings.map_err(SpawnError::Failed)?.build()?)
        }));
        self
    }

    /// Makes it a permanent, transient or temporary child; transient is the default.
    pub fn kind(mut self, kind: ChildKind) -> Self {
        self.placement.spec.kind = kind;
        self
    }

    /// Sets how long it may take to end when it is stopped, before it is killed (5 s by default).
    pub fn stop_grace(mut self, grace: Duration) -> Self {
        self.placement.spec.stop_grace = grace;
        self
    }

    /// Gives each message a tracing span, linked to (not nested in) the span in which it was sent:
    /// a message that causes the next one would nest without end. Off unless called, as it costs
    /// more than most handlers do.
    pub fn trace_messages(mut self) -> Self {
        self.placement.spec.traced = true;
        self
    }

    /// Runs the actor on a thread of its own, so that its handlers may block.
    pub(crate) fn on_thread(mut self) -> Self {
        self.placement.on_thread = true;
        self
    }

    /// Spawns it, and waits until it has started.
    pub(crate) async fn start(self) -> Result<Arc<Cell<A::Msg>>, SpawnError> {
        let (ready, started) = oneshot::channel();
        let cell = self.place(Some(ready))?;
        Starting {
            cell: Some(cell.to_resident()),
            started,
        }
        .await?;
        Ok(cell)
    }

    /// Spawns it without an instance: its first message makes one.
    pub(crate) fn passive(self) -> Result<ActorRef<A::Msg>, SpawnError> {
        let cell = self.place(None)?;
        count(&cell.head);
        Ok(cell.into_ref())
    }

    /// Puts the actor into the tree, and lets its task begin; tells `ready` how the start went.
    fn place(mut self, ready: Option<Ready>) -> Result<Arc<Cell<A::Msg>>, SpawnError> {
        let cell = self.placement.create_cell(self.settings, A::describe)?;
        let task = task(&cell, self.factory, ready);
        self.placement.launch(cell.to_resident(), task)?;
        Ok(cell)
    }
}

/// The settings of a [`Spawn`] that do not depend on the actor's type.
struct Placement {
    parent: Arc<dyn Resident>,
    strategy: fn() -> Strategy,
    name: String,
    spec: ChildSpec,
    on_thread: bool,
}

impl Placement {
    fn new(parent: Arc<dyn Resident>, strategy: fn() -> Strategy, name: String) -> Self {
        let spec = ChildSpec {
            kind: ChildKind::default(),
            stop_grace: parent.head().environment.stop_grace,
            traced: false,
        };
        Self {
            parent,
            strategy,
            name,
            spec,
            on_thread: false,
        }
    }

    /// Creates the actor's cell and adds it to the parent's children.
    fn create_cell<M: Send + 'static>(
        &mut self,
        settings: Option<Settings<M>>,
        describe: fn(&M) -> &'static str,
    ) -> Result<Arc<Cell<M>>, SpawnError> {
        self.check_name()?;
        let policy = match settings {
            None => Policy::default(),
            Some(build) => build()?,
        };
        let cell = Cell::new(policy, self.take_head()?, describe);
        join_family(&self.parent, self.strategy, &cell.to_resident())?;
        Ok(cell)
    }

    fn check_name(&self) -> Result<(), SpawnError> {
        if self.name.is_empty() || self.name.contains(['/', '\0']) {
            return Err(SpawnError::InvalidName(self.name.clone()));
        }
        Ok(())
    }

    /// Moves the name into a new head. Fails early if the task could not be launched.
    fn take_head(&mut self) -> Result<Head, SpawnError> {
        let environment = Arc::clone(self.parent.environment());
        environment.runtime().ok_or(SpawnError::NoRuntime)?;
        let name = std::mem::take(&mut self.name).into_boxed_str();
        let parent = Some(Arc::clone(&self.parent));
        Ok(Head::new(name, parent, environment, self.spec))
    }

    fn launch(
        self,
        cell: Arc<dyn Resident>,
        task: BoxFuture<'static, ()>,
    ) -> Result<(), SpawnError> {
        let environment = self.parent.environment();
        let runtime = environment.runtime().ok_or(SpawnError::NoRuntime)?;
        if self.on_thread {
            return run_on_thread(runtime, cell, task)
                .map_err(|error| SpawnError::Thread(error.to_string()));
        }
        environment.process.spawn(runtime, task);
        Ok(())
    }
}

/// Creates the future of an actor's task.
fn task<A: Actor>(
    cell: &Arc<Cell<A::Msg>>,
    factory: impl FnMut() -> A + Send + 'static,
    ready: Option<Ready>,
) -> BoxFuture<'static, ()> {
    Box::pin(Resides {
        subject: Some(cell.to_resident()),
        life: Life::new(Arc::clone(cell), ready).run(factory),
    })
}

/// Makes the root of a tree; its task begins when the system first has a runtime.
pub(crate) fn found_root<A, F>(
    environment: &Arc<Environment>,
    strategy: Strategy,
    factory: F,
) -> Arc<dyn Resident>
where
    A: Actor,
    F: FnMut() -> A + Send + 'static,
{
    let spec = ChildSpec {
        kind: ChildKind::Temporary,
        stop_grace: environment.stop_grace,
        traced: false,
    };
    let head = Head::new("user".into(), None, Arc::clone(environment), spec);
    *head.family.lock() = Some(Box::new(Family::new(strategy)));
    let cell = Cell::new(Policy::default(), head, A::describe);
    // The environment does not hold the root, which holds the environment: a system that is dropped
    // before it was used leaves nothing.
    let root = Arc::downgrade(&cell);
    environment.boot_with(move |runtime| {
        let Some(cell) = root.upgrade() else { return };
        let (ready, _) = oneshot::channel();
        let task = task(&cell, factory, Some(ready));
        cell.head.environment.process.spawn(runtime, task);
    });
    cell
}

fn count(spawned: &Head) {
    let totals = &spawned.environment.totals;
    totals.spawned.fetch_add(1, Ordering::Relaxed);
}

fn join_family(
    parent: &Arc<dyn Resident>,
    strategy: fn() -> Strategy,
    child: &Arc<dyn Resident>,
) -> Result<(), SpawnError> {
    // The user's code, so it runs before the lock.
    let is_first = parent.head().family.lock().is_none();
    let mut first = is_first.then(strategy);
    let mut slot = parent.head().family.lock();
    if parent.head().has(flag::CLOSING | flag::FINISHING) {
        return Err(SpawnError::ShuttingDown);
    }
    let family =
        slot.get_or_insert_with(|| Box::new(Family::new(first.take().unwrap_or_default())));
    if family.insert(child) {
        Ok(())
    } else {
        Err(SpawnError::NameTaken(child.head().name.to_string()))
    }
}

/// Waits for an actor's first start. Kills the actor when dropped, unless the start succeeded.
struct Starting {
    cell: Option<Arc<dyn Resident>>,
    started: oneshot::Receiver<Result<(), Failure>>,
}

impl Future for Starting {
    type Output = Result<(), SpawnError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        let started = ready!(Pin::new(&mut self.started).poll(cx));
        started
            .map_err(|_| SpawnError::Ended)?
            .map_err(SpawnError::Failed)?;
        if let Some(cell) = self.cell.take() {
            count(cell.head());
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Starting {
    fn drop(&mut self) {
        if let Some(cell) = self.cell.take() {
            cell.kill();
        }
    }
}

/// How often the task of an actor without an instance refers to its cell: here, in the life, and in
/// the context.
pub(crate) const HELD_BY_TASK: usize = 3;

/// The actor's task: while it is polled, it is the current actor of its thread.
#[pin_project]
pub(super) struct Resides<F> {
    subject: Option<Arc<dyn Subject>>,
    #[pin]
    life: F,
}

impl<F: Future<Output = ()>> Future for Resides<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let life = this.life;
        current::enter(this.subject, || life.poll(cx))
    }
}

impl<'a, A: Actor, F: FnMut() -> A + Send + 'static> IntoFuture for Spawn<'a, A, F> {
    type Output = Result<ActorRef<A::Msg>, SpawnError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { Ok(self.start().await?.into_ref()) })
    }
}

impl<A: Actor, F> fmt::Debug for Spawn<'_, A, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spawn")
            .field("name", &self.placement.name)
            .finish_non_exhaustive()
    }
}

impl<A: Actor> Context<A> {
    /// Spawns a child. It belongs to this instance: it is stopped before the instance ends, in
    /// reverse order of starting.
    ///
    /// `factory` makes the first instance, and a new one at each restart.
    ///
    /// # Errors
    ///
    /// [`SpawnError`], as for [`System::spawn`](crate::System::spawn). A `?` in `started` makes it
    /// this actor's own failure.
    ///
    /// # Cancel safety
    ///
    /// As for [`Spawn`].
    pub fn spawn<B, F>(&mut self, name: impl Into<String>, factory: F) -> Spawn<'_, B, F>
    where
        B: Actor,
        F: FnMut() -> B + Send + 'static,
    {
        spawn_under(
            self.cell.to_resident(),
            A::supervision,
            name.into(),
            factory,
        )
    }

    /// Spawns a child on a thread of its own; as
    /// [`System::spawn_blocking_actor`](crate::System::spawn_blocking_actor).
    pub fn spawn_blocking_actor<B, F>(
        &mut self,
        name: impl Into<String>,
        factory: F,
    ) -> Spawn<'_, B, F>
    where
        B: Actor,
        F: FnMut() -> B + Send + 'static,
    {
        self.spawn(name, factory).on_thread()
    }

    /// Sets how this actor supervises its children, in place of [`Actor::supervision`]: for a
    /// strategy that depends on the instance. It counts from the next failure on, and until it is
    /// set again, also after a restart of this actor.
    pub fn supervise(&mut self, strategy: Strategy) {
        let mut slot = self.cell.head.family.lock();
        let previous = match slot.as_mut() {
            Some(family) => Some(std::mem::replace(&mut family.strategy, Arc::new(strategy))),
            None => {
                *slot = Some(Box::new(Family::new(strategy)));
                None
            }
        };
        // Dropped after the lock, as it holds a closure of the user's.
        drop(slot);
        drop(previous);
    }
}
