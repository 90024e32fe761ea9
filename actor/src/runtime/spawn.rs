//! Spawns an actor as a child of another actor or of the system's root.

use std::any::type_name;
use std::fmt;
use std::future::{Future, IntoFuture};
use std::io;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Poll, ready};
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::BoxFuture;
use pin_project::pin_project;
use smol_str::{SmolStr, format_smolstr};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::task::coop;

use super::dedicated_thread::run_on_thread;
use super::factory::{AsyncFactory, Factory, Instance, ReusableFactory, ValueFactory};
use super::internal_actors::is_internal;
use super::task::{ActorTask, FirstStart};
use crate::behavior::{Actor, BlockingActor, Context, has_started_hook, hooks_of};
use crate::config_error::ConfigError;
use crate::environment::Environment;
use crate::failure::Failure;
use crate::mailbox::{MailboxConfig, MailboxPolicy};
use crate::poll_gate::{PollGate, gated_unless};
use crate::refs::{ActorRef, AnyActor, current_actor};
use crate::supervision::{Backoff, Intensity, RestartType, Strategy};
use crate::tree::{
    ActorCell, ActorSettings, AnyCell, CellHeader, ChildSpec, Children, HandlerTimer, Hooks, flag,
};
use crate::watchdog::{Activity, BlockingCheck};

/// The error returned when an actor cannot be spawned. The actor leaves no state behind.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum SpawnError {
    /// A sibling already has this name. Choose another name, or stop the sibling first.
    #[error("actor name `{0}` is already in use by a sibling")]
    NameTaken(String),
    /// The name is empty or contains `/` or NUL, so it cannot be used in a path or a thread name.
    #[error("invalid actor name {0:?}: it must not be empty or contain `/` or NUL")]
    InvalidName(String),
    /// The mailbox configuration is invalid.
    #[error("failed to spawn actor: {0}")]
    Config(#[from] ConfigError),
    /// The factory or `started` failed, or the closure that configures the mailbox panicked.
    #[error("actor failed to start: {0}")]
    Failed(#[source] Failure),
    /// The actor was stopped or killed before `started` completed.
    #[error("actor was stopped before it finished starting")]
    Stopped,
    /// The parent actor or the system is shutting down.
    #[error("cannot spawn actor: its parent is shutting down")]
    ShuttingDown,
    /// The tokio runtime that the system ran on has shut down. A system cannot move to another one,
    /// so create one system per runtime instead of keeping it in a `static`.
    #[error("cannot spawn actor: the system's tokio runtime has shut down; create a new system")]
    RuntimeShutDown,
    /// The operating system could not create the thread for a blocking actor.
    #[error("failed to create a thread for a blocking actor: {0}")]
    Thread(#[source] Arc<io::Error>),
    /// There is no current tokio runtime, or its time driver is disabled. Spawn from within a
    /// runtime built with `enable_time` or `enable_all`, as `#[tokio::main]` does.
    #[error("cannot spawn actor: no tokio runtime with timers; use one built with `enable_time`")]
    NoRuntime,
}

/// After this many spawns without a wait, the next waits for its actor to run. Otherwise a loop
/// outside the runtime's workers could queue actors faster than they run, without bound.
const MAX_UNAWAITED_SPAWNS: u64 = 64;

/// Builds the mailbox policy. Actors with the default mailbox never instantiate that code.
type PolicyBuilder<M> = Box<dyn FnOnce() -> Result<MailboxPolicy<M>, SpawnError> + Send>;

/// A builder for a new actor. Awaiting it spawns the actor and waits for its factory and its
/// [`started`](Actor::started) hook. In synchronous code, call [`start`](Self::start) instead.
///
/// # Errors
///
/// The future returns a [`SpawnError`] if the actor cannot be spawned. The actor then leaves no
/// state behind.
///
/// # Cancel safety
///
/// Dropping the future while the actor is starting kills the actor.
///
/// # Examples
///
/// ```
/// # use greenroom::prelude::*;
/// # use greenroom::supervision::RestartType;
/// # use std::time::Duration;
/// # #[derive(Default)] struct Worker;
/// # #[actor] impl Worker {}
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), SpawnError> {
/// # let system = System::new("demo");
/// let worker = system
///     .spawn("worker", Worker::default)
///     .mailbox(|m| m.capacity(64).overflow(Overflow::Reject))
///     .restart(RestartType::Permanent)
///     .stop_grace(Duration::from_secs(1))
///     .await?;
/// # let _ = worker; Ok(()) }
/// ```
#[must_use = "the actor is not spawned until this is awaited or `start` is called"]
pub struct Spawn<'a, A: Actor, F> {
    options: SpawnOptions,
    factory: F,
    build_policy: Option<PolicyBuilder<A::Msg>>,
    scope: std::marker::PhantomData<&'a ()>,
}

/// Creates the builder for a child of `parent`. `strategy` supplies the parent's supervision
/// strategy if this is its first child.
pub(crate) fn spawn_child<'a, A: Actor, F: Factory<A>>(
    parent: Arc<dyn AnyCell>,
    strategy: fn() -> Strategy,
    name: String,
    factory: F,
) -> Spawn<'a, A, F> {
    let hooks = hooks_of::<A>();
    Spawn {
        options: SpawnOptions::new(parent, strategy, name.into(), hooks, type_name::<A>()),
        factory,
        build_policy: None,
        scope: std::marker::PhantomData,
    }
}

/// Creates the builder for a temporary child of `parent` whose only instance is `actor`.
pub(crate) fn spawn_value_child<'a, A: Actor>(
    parent: Arc<dyn AnyCell>,
    strategy: fn() -> Strategy,
    actor: A,
) -> Spawn<'a, A, ValueFactory<A>> {
    let id = parent.environment().next_id().as_u64();
    let mut spawn = spawn_child(parent, strategy, String::new(), ValueFactory(Some(actor)));
    spawn.options.name = format_smolstr!("${id}");
    spawn.options.spec.restart = RestartType::Temporary;
    spawn.options.spec.is_value = true;
    spawn
}

impl<A: Actor> Spawn<'_, A, ValueFactory<A>> {
    /// Sets the actor's name, which must be unique among its siblings. Default: `$` and a number
    /// that the system uses only once, such as `$17`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.options.name = name.into().into();
        self
    }
}

impl<'a, A: Actor, F: Factory<A>> Spawn<'a, A, F> {
    /// Configures the mailbox, as in `.mailbox(|m| m.capacity(64))`. Default: a capacity of 1,024
    /// messages, with senders waiting while the mailbox is full.
    pub fn mailbox(
        mut self,
        configure: impl FnOnce(MailboxConfig<A::Msg>) -> MailboxConfig<A::Msg> + Send + 'static,
    ) -> Self {
        self.build_policy = Some(Box::new(|| {
            let config = crate::failure::catch_panic(|| configure(MailboxConfig::new()))
                .map_err(SpawnError::Failed)?;
            Ok(config.build()?)
        }));
        self
    }

    /// Sets when the supervisor restarts the actor. Default: [`RestartType::Transient`].
    pub fn restart(mut self, restart: RestartType) -> Self
    where
        F: ReusableFactory<A>,
    {
        self.options.spec.restart = restart;
        self
    }

    /// Allows at most `max_restarts` restarts of this actor within `window`, in place of its
    /// supervisor's [intensity](Strategy::intensity). `u32::MAX` disables the limit.
    ///
    /// The next failure is treated as the supervisor treats any that exceeds the limit. By default,
    /// it terminates a top-level actor, and fails the parent of any other.
    ///
    /// Default: the supervisor's intensity. A top-level actor has no limit.
    pub fn intensity(mut self, max_restarts: u32, window: Duration) -> Self
    where
        F: ReusableFactory<A>,
    {
        self.options.settings().restarts.intensity = Some(Intensity {
            max_restarts,
            window,
        });
        self
    }

    /// Sets the delays between consecutive restarts of this actor. Default: its supervisor's
    /// [backoff](Strategy::backoff), which grows from 20 ms to 5 s unless configured.
    pub fn backoff(mut self, backoff: Backoff) -> Self
    where
        F: ReusableFactory<A>,
    {
        self.options.settings().restarts.backoff = Some(backoff);
        self
    }

    /// Declares that the system cannot work without this actor. If it fails and is not restarted,
    /// that is a [fatal error](crate::System::fail), which shuts the system down.
    ///
    /// If its supervisor has no restart limit, the actor gets one of 5 restarts in 30 s, which
    /// [`intensity`](Self::intensity) changes.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # #[derive(Default)] struct Ledger;
    /// # #[actor] impl Ledger {}
    /// # async fn demo(system: System) -> Result<(), Box<dyn std::error::Error>> {
    /// let ledger = system.spawn("ledger", Ledger::default).essential().await?;
    ///
    /// // Returns an error if the ledger keeps failing.
    /// system.shutdown_on_signal().await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "critical", alias = "significant")]
    pub fn essential(mut self) -> Self {
        self.options.settings().is_essential = true;
        self
    }

    /// Sets how long the actor has to finish its work when it is asked to stop. Default: the
    /// system's [`stop_grace`](crate::SystemBuilder::stop_grace), which is 5 s unless configured.
    pub fn stop_grace(mut self, grace: Duration) -> Self {
        self.options.settings().stop_grace = Some(grace);
        self
    }

    /// Sets how many timers the actor can have at a time. Default: the system's
    /// [`max_timers`](crate::SystemBuilder::max_timers), which is 100,000 unless configured.
    pub fn max_timers(mut self, limit: usize) -> Self {
        self.options.settings().max_timers = Some(limit);
        self
    }

    /// Sets how many tasks and streams the actor can have at a time. Default: the system's
    /// [`max_tasks`](crate::SystemBuilder::max_tasks), which is 100,000 unless configured.
    pub fn max_tasks(mut self, limit: usize) -> Self {
        self.options.settings().max_tasks = Some(limit);
        self
    }

    /// Sets how long a handler of this actor may run before it is reported in the log. Default: the
    /// system's [threshold](crate::SystemBuilder::slow_handler_threshold), or none on a dedicated
    /// thread.
    pub fn slow_handler_threshold(mut self, threshold: Duration) -> Self {
        self.options.settings().slow_handler_threshold = Some(threshold);
        self
    }

    /// Limits how long the handler of a message or a signal may run. Default: no limit, because
    /// only you know how long a handler may take, and a restart loses the actor's state.
    ///
    /// A handler that exceeds `limit` is dropped at its await point, and the actor fails as after a
    /// panic: it is never resumed, and its stop hooks do not run. The message becomes a dead
    /// letter, and its ask returns [`AskError::Failed`](crate::AskError::Failed).
    ///
    /// The time counts from when the handler first has to wait. Code that blocks its thread cannot
    /// be interrupted. The limit does not apply to the factory, `started` or the stop hooks.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use std::time::Duration;
    /// # #[derive(Default)] struct Room;
    /// # #[actor] impl Room {}
    /// # async fn demo(system: System) -> Result<(), SpawnError> {
    /// let room = system
    ///     .spawn("room", Room::default)
    ///     .handler_timeout(Duration::from_secs(30))
    ///     .await?;
    /// # let _ = room; Ok(()) }
    /// ```
    pub fn handler_timeout(mut self, limit: Duration) -> Self {
        self.options.settings().handler_timer = Some(HandlerTimer::new(limit));
        self
    }

    /// Suspends the actor, its descendants and their tasks while `gate` is closed.
    #[doc(hidden)]
    pub fn gate(mut self, gate: Arc<dyn PollGate>) -> Self {
        self.options.settings().gate = Some(gate);
        self
    }

    /// Calls `observer`, which must not panic, after each start of the actor that has succeeded.
    #[doc(hidden)]
    pub fn on_started(mut self, observer: impl Fn() + Send + Sync + 'static) -> Self {
        self.options.settings().on_started = Some(Box::new(observer));
        self
    }

    /// Lists this supervisor as Greenroom's own or the user's, as its children of type `B` are.
    pub(crate) fn on_behalf_of<B: Actor>(mut self) -> Self {
        self.options.spec.is_internal = is_internal(type_name::<B>());
        self
    }

    /// Creates a [span](crate::trace) for each message of this actor. Default: only if the
    /// [system](crate::SystemBuilder::trace_messages) does so for all actors.
    pub fn trace_messages(mut self) -> Self {
        self.options.spec.traced = true;
        self
    }

    /// Runs the actor on a dedicated thread, so that its factory and hooks may block. See
    /// [`System::spawn_blocking_actor`](crate::System::spawn_blocking_actor).
    pub fn on_dedicated_thread(mut self) -> Self {
        self.options.placement = Placement::DedicatedThread;
        self
    }

    /// Spawns the actor without waiting for it, like `tokio::spawn`. Messages wait in its mailbox
    /// until it has started.
    ///
    /// If the factory or [`started`](Actor::started) fails, the supervisor decides as for any other
    /// failure. By default, it restarts an actor that has a factory, and terminates one from
    /// `spawn_value`.
    ///
    /// Unlike awaiting the builder, this applies no backpressure to a loop of spawns. The builders
    /// of pools and keyed actors have no such method, and must be awaited.
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if the name or the mailbox configuration cannot be used, the parent
    /// is shutting down, or a dedicated thread cannot be created. This can be called on any thread,
    /// if the system was created inside a tokio runtime or [with
    /// one](crate::SystemBuilder::runtime).
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # #[derive(Default)] struct Cache;
    /// # #[actor] impl Cache { #[message] fn size(&mut self) -> usize { 0 } }
    /// struct Client {
    ///     cache: ActorRef<CacheMsg>,
    /// }
    ///
    /// impl Client {
    ///     fn new(system: &System) -> Result<Self, SpawnError> {
    ///         Ok(Self { cache: system.spawn("cache", Cache::default).start()? })
    ///     }
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = Client::new(&System::new("demo"))?;
    /// assert_eq!(client.cache.size().await?, 0);
    /// # Ok(()) }
    /// ```
    pub fn start(self) -> Result<ActorRef<A::Msg>, SpawnError> {
        let cell = self.launch(FirstStart::Supervised)?;
        record_spawn(&cell.header);
        Ok(cell.into_ref())
    }

    /// Spawns the actor and waits for its factory and its `started` hook.
    pub(crate) async fn start_and_wait(mut self) -> Result<Arc<ActorCell<A::Msg>>, SpawnError> {
        // Such a start runs no user code, so it cannot fail and there is nothing to wait for.
        let is_trivial = F::IS_VALUE && !has_started_hook::<A>();
        let unawaited = &self.options.parent.environment().unawaited_spawns;
        if is_trivial && unawaited.fetch_add(1, Ordering::Relaxed) < MAX_UNAWAITED_SPAWNS {
            // A worker runs the newest actor first, so only a yield lets the earlier ones run. The
            // yield comes before the launch, because a later one would not be cancel safe.
            coop::consume_budget().await;

            let Instance::Ready(actor) = self.factory.create() else {
                unreachable!("a value is taken only once");
            };
            let cell = self.launch(FirstStart::Done(actor))?;
            record_spawn(&cell.header);
            return Ok(cell);
        }

        let (ready, started) = oneshot::channel();
        let cell = self.launch(FirstStart::Reported(ready))?;
        StartupGuard {
            cell: Some(cell.to_any_cell()),
            started,
        }
        .await?;

        if is_trivial {
            let unawaited = &cell.header.environment.unawaited_spawns;
            unawaited.store(0, Ordering::Relaxed);
        }

        Ok(cell)
    }

    /// Spawns a keyed actor, which starts passivated. Its first message creates an instance.
    pub(crate) fn spawn_keyed(mut self) -> Result<ActorRef<A::Msg>, SpawnError> {
        self.options.spec.is_keyed = true;
        let cell = self.launch(FirstStart::OnFirstMessage)?;
        record_spawn(&cell.header);
        Ok(cell.into_ref())
    }

    /// Adds the actor to the tree and starts its task.
    fn launch(mut self, start: FirstStart<A>) -> Result<Arc<ActorCell<A::Msg>>, SpawnError> {
        let cell = self.options.create_cell(self.build_policy, A::describe)?;
        let task = new_task(&cell, self.factory, start, self.options.placement);
        self.options.launch(cell.to_any_cell(), task)?;
        Ok(cell)
    }
}

/// Where an actor's task runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Placement {
    Runtime,
    DedicatedThread,
}

/// The settings of a [`Spawn`] that do not depend on the actor's type.
struct SpawnOptions {
    parent: Arc<dyn AnyCell>,
    strategy: fn() -> Strategy,
    name: SmolStr,
    spec: ChildSpec,
    placement: Placement,
}

impl SpawnOptions {
    fn new(
        parent: Arc<dyn AnyCell>,
        strategy: fn() -> Strategy,
        name: SmolStr,
        hooks: Hooks,
        actor_type: &str,
    ) -> Self {
        let mut spec = ChildSpec {
            traced: parent.header().environment.tracer.is_enabled(),
            is_internal: is_internal(actor_type),
            hooks,
            ..ChildSpec::default()
        };

        if let Some(gate) = parent.header().gate() {
            spec.settings.get_or_insert_default().gate = Some(gate);
        }

        Self {
            parent,
            strategy,
            name,
            spec,
            placement: Placement::Runtime,
        }
    }

    fn settings(&mut self) -> &mut ActorSettings {
        self.spec.settings.get_or_insert_default()
    }

    /// Creates the actor's cell and adds it to the parent's children.
    fn create_cell<M: Send + 'static>(
        &mut self,
        build_policy: Option<PolicyBuilder<M>>,
        describe: fn(&M) -> &'static str,
    ) -> Result<Arc<ActorCell<M>>, SpawnError> {
        self.validate_name()?;
        let policy = match build_policy {
            None => MailboxPolicy::default(),
            Some(build) => build()?,
        };

        let cell = ActorCell::new(policy, self.take_header()?, describe);
        attach_to_parent(&self.parent, self.strategy, &cell.to_any_cell())?;
        Ok(cell)
    }

    fn validate_name(&self) -> Result<(), SpawnError> {
        if self.name.is_empty() || self.name.contains(['/', '\0']) {
            return Err(SpawnError::InvalidName(self.name.to_string()));
        }
        Ok(())
    }

    /// Creates the new actor's `CellHeader`, moving the name out of these options. Fails early if
    /// there is no runtime to launch the actor's task on.
    fn take_header(&mut self) -> Result<CellHeader, SpawnError> {
        let environment = Arc::clone(self.parent.environment());
        environment.runtime().ok_or(SpawnError::NoRuntime)?;

        let name = std::mem::take(&mut self.name);
        let parent = Some(Arc::clone(&self.parent));
        let spec = std::mem::take(&mut self.spec);
        Ok(CellHeader::new(name, parent, environment, spec))
    }

    fn launch(
        self,
        cell: Arc<dyn AnyCell>,
        task: BoxFuture<'static, ()>,
    ) -> Result<(), SpawnError> {
        let runtime = self
            .parent
            .environment()
            .runtime()
            .ok_or(SpawnError::NoRuntime)?;

        let task = match cell.header().gate() {
            Some(gate) => gated_until_killed(gate, Arc::downgrade(&cell) as _, task),
            None => task,
        };

        if self.placement == Placement::DedicatedThread {
            return run_on_thread(runtime, cell, task)
                .map_err(|error| SpawnError::Thread(Arc::new(error)));
        }

        spawn_task(runtime, cell.header(), task);
        Ok(())
    }
}

/// Makes the `task` of an actor wait for `gate`, except to be killed. `cell` is weak, because the
/// count of its references tells whether a keyed actor is unused.
fn gated_until_killed(
    gate: Arc<dyn PollGate>,
    cell: Weak<dyn AnyCell>,
    task: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    let is_killed = move |cx: &std::task::Context<'_>| {
        cell.upgrade().is_none_or(|cell| {
            cell.register_waker(cx);
            cell.header().has_flag(flag::KILL)
        })
    };

    Box::pin(async move { gated_unless(&*gate, task, is_killed).await })
}

fn spawn_task(runtime: &Handle, header: &CellHeader, task: BoxFuture<'static, ()>) {
    let spawner = &header.environment.spawner;

    // Tokio records the name at this level, and building a path visits every ancestor.
    #[cfg(tokio_unstable)]
    if tracing::level_filters::LevelFilter::current() == tracing::Level::TRACE {
        spawner.spawn_named(runtime, header.path().as_str(), task);
        return;
    }

    spawner.spawn(runtime, task);
}

/// Creates the future of an actor's task.
fn new_task<A: Actor>(
    cell: &Arc<ActorCell<A::Msg>>,
    factory: impl Factory<A>,
    start: FirstStart<A>,
    placement: Placement,
) -> BoxFuture<'static, ()> {
    let scope = PollScope::new(cell.to_any_cell(), placement);
    Box::pin(WithCurrentActor {
        future: ActorTask::new(Arc::clone(cell), start).run(factory),
        scope,
    })
}

/// Creates the root actor. Its task is spawned when the system first obtains a runtime.
pub(crate) fn create_root<A, F>(
    environment: &Arc<Environment>,
    strategy: Strategy,
    factory: F,
) -> Arc<dyn AnyCell>
where
    A: Actor,
    F: FnMut() -> A + Send + 'static,
{
    let spec = ChildSpec {
        restart: RestartType::Temporary,
        ..ChildSpec::default()
    };

    let header = CellHeader::new("user".into(), None, Arc::clone(environment), spec);
    *header.links().children.lock() = Some(Box::new(Children::new(strategy)));
    let cell = ActorCell::new(MailboxPolicy::default(), header, A::describe);

    // The root holds the environment, so a strong reference here would form a cycle and leak a
    // system that is dropped before it is used.
    let root = Arc::downgrade(&cell);
    environment.set_on_runtime_ready(move |runtime| {
        let Some(cell) = root.upgrade() else { return };

        let (ready, _) = oneshot::channel();
        let start = FirstStart::Reported(ready);
        let task = new_task(&cell, factory, start, Placement::Runtime);
        spawn_task(runtime, &cell.header, task);
    });

    cell
}

fn record_spawn(header: &CellHeader) {
    let totals = &header.environment.totals;
    totals.spawned.fetch_add(1, Ordering::Relaxed);
}

fn attach_to_parent(
    parent: &Arc<dyn AnyCell>,
    strategy: fn() -> Strategy,
    child: &Arc<dyn AnyCell>,
) -> Result<(), SpawnError> {
    // `strategy` is user code, so it must run outside the lock.
    let is_first = parent.header().links().children.lock().is_none();
    let mut initial_strategy = is_first.then(strategy);

    let mut slot = parent.header().links().children.lock();
    if parent.header().has_flag(flag::CLOSING | flag::FINALIZING) {
        drop(slot);
        return Err(closed_parent_error(parent.header()));
    }

    let children = slot.get_or_insert_with(|| {
        Box::new(Children::new(initial_strategy.take().unwrap_or_default()))
    });
    if children.insert(child) {
        Ok(())
    } else {
        Err(SpawnError::NameTaken(child.header().name.to_string()))
    }
}

/// Returns the error of a spawn under a parent that accepts no more children.
fn closed_parent_error(parent: &CellHeader) -> SpawnError {
    // Only the end of its runtime terminates the root without a request to stop.
    let is_root = parent.parent.is_none();
    if is_root && !parent.has_flag(flag::STOP | flag::KILL) {
        SpawnError::RuntimeShutDown
    } else {
        SpawnError::ShuttingDown
    }
}

/// Waits for an actor's first start. Kills the actor when dropped, unless the start succeeded.
struct StartupGuard {
    cell: Option<Arc<dyn AnyCell>>,
    started: oneshot::Receiver<Result<(), Failure>>,
}

impl Future for StartupGuard {
    type Output = Result<(), SpawnError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        match ready!(Pin::new(&mut self.started).poll(cx)) {
            Ok(Ok(())) => {}
            Ok(Err(failure)) => return Poll::Ready(Err(SpawnError::Failed(failure))),
            Err(oneshot::Canceled) => return Poll::Ready(Err(SpawnError::Stopped)),
        }

        if let Some(cell) = self.cell.take() {
            record_spawn(cell.header());
        }

        Poll::Ready(Ok(()))
    }
}

impl Drop for StartupGuard {
    fn drop(&mut self) {
        if let Some(cell) = self.cell.take() {
            cell.kill();
        }
    }
}

/// The number of references to its cell that the task of an actor without an instance holds: one
/// each in `PollScope`, `Activity`, `TaskCore` and `Context`.
pub(crate) const CELL_REFS_HELD_BY_TASK: usize = 4;

/// A wrapper for an actor's task that polls it in its [`PollScope`].
#[pin_project]
pub(super) struct WithCurrentActor<F> {
    scope: PollScope,
    #[pin]
    future: F,
}

impl<F: Future<Output = ()>> Future for WithCurrentActor<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        this.scope.poll(this.future, cx)
    }
}

/// Sets the thread's current actor during each poll, and records the poll for the watchdog.
struct PollScope {
    actor: Option<Arc<dyn AnyActor>>,
    activity: Arc<Activity>,
}

impl PollScope {
    fn new(cell: Arc<dyn AnyCell>, placement: Placement) -> Self {
        let check = if placement == Placement::DedicatedThread {
            BlockingCheck::Disabled
        } else if cell.environment().timer_driver.has_thread() {
            BlockingCheck::Sampled
        } else {
            BlockingCheck::Timed
        };

        let activity = Arc::clone(&cell.header().activity);
        activity.monitor(Arc::clone(&cell) as _, check);

        Self {
            activity,
            actor: Some(cell),
        }
    }

    fn poll(
        &mut self,
        task: Pin<&mut dyn Future<Output = ()>>,
        cx: &mut std::task::Context<'_>,
    ) -> Poll<()> {
        self.activity.start_poll();
        let poll = current_actor::enter(&mut self.actor, || task.poll(cx));
        self.activity.end_poll();
        poll
    }
}

impl<'a, A: Actor, F: Factory<A>> IntoFuture for Spawn<'a, A, F> {
    type Output = Result<ActorRef<A::Msg>, SpawnError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { Ok(self.start_and_wait().await?.into_ref()) })
    }
}

impl<A: Actor, F> fmt::Debug for Spawn<'_, A, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spawn")
            .field("name", &self.options.name)
            .finish_non_exhaustive()
    }
}

impl<A: Actor> Context<A> {
    /// Spawns a child actor. `factory` creates the first instance, and a new one on each restart.
    ///
    /// Children belong to this instance. They are stopped before it, in reverse start order.
    ///
    /// # Errors
    ///
    /// Returns [`SpawnError`] in the same cases as [`System::spawn`](crate::System::spawn).
    /// Propagating it with `?`, for example in `started`, fails this actor.
    ///
    /// # Cancel safety
    ///
    /// See [`Spawn`].
    pub fn spawn<B, F>(&mut self, name: impl Into<String>, factory: F) -> Spawn<'_, B, F>
    where
        B: Actor,
        F: FnMut() -> B + Send + 'static,
    {
        let parent = self.cell.to_any_cell();
        spawn_child(parent, A::supervision, name.into(), factory)
    }

    /// Spawns `actor` as a child that is never restarted. See
    /// [`System::spawn_value`](crate::System::spawn_value).
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`spawn`](Self::spawn).
    ///
    /// # Cancel safety
    ///
    /// See [`Spawn`].
    pub fn spawn_value<B: Actor>(&mut self, actor: B) -> Spawn<'_, B, ValueFactory<B>> {
        spawn_value_child(self.cell.to_any_cell(), A::supervision, actor)
    }

    /// Spawns a child actor whose factory is async and can fail. See
    /// [`System::spawn_async`](crate::System::spawn_async).
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`spawn`](Self::spawn), or the factory's error in
    /// [`SpawnError::Failed`].
    ///
    /// # Cancel safety
    ///
    /// See [`Spawn`].
    pub fn spawn_async<B, E, F, Fut>(
        &mut self,
        name: impl Into<String>,
        factory: F,
    ) -> Spawn<'_, B, AsyncFactory<F>>
    where
        B: Actor,
        E: Into<Failure>,
        F: FnOnce() -> Fut + Clone + Send + 'static,
        Fut: Future<Output = Result<B, E>> + Send + 'static,
    {
        let parent = self.cell.to_any_cell();
        spawn_child(parent, A::supervision, name.into(), AsyncFactory(factory))
    }

    /// Spawns a child actor on a dedicated thread. See
    /// [`System::spawn_blocking_actor`](crate::System::spawn_blocking_actor).
    pub fn spawn_blocking_actor<B: BlockingActor>(
        &mut self,
        name: impl Into<String>,
        mut factory: impl FnMut() -> B + Send + 'static,
    ) -> Spawn<'_, B::Actor, impl FnMut() -> B::Actor + Send + 'static> {
        let factory = move || factory().into_actor();
        self.spawn(name, factory).on_dedicated_thread()
    }

    /// Sets the strategy for supervising this actor's children, overriding [`Actor::supervision`].
    /// Use this if the strategy depends on the instance.
    ///
    /// The strategy applies from the next failure until it is replaced, even across restarts of
    /// this actor.
    pub fn supervise(&mut self, strategy: Strategy) {
        let mut slot = self.cell.header.links().children.lock();
        let previous = match slot.as_mut() {
            Some(children) => Some(std::mem::replace(
                &mut children.strategy,
                Arc::new(strategy),
            )),
            None => {
                *slot = Some(Box::new(Children::new(strategy)));
                None
            }
        };

        // The old strategy holds a user closure, so it is dropped after the lock is released.
        drop(slot);
        drop(previous);
    }
}
