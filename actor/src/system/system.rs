//! [`System`], the handle for spawning actors and observing an actor system.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::builder::SystemBuilder;
use super::root::Root;
use crate::behavior::{Actor, BlockingActor, Context};
use crate::dead_letters::{DeadLetterCounts, DeadLetters};
use crate::environment::{Environment, World};
use crate::failure::Failure;
use crate::pool::{SpawnPool, spawn_child_pool};
use crate::refs::terminated;
use crate::runtime::{
    AsyncFactory, Instance, Spawn, ValueFactory, create_root, spawn_child, spawn_value_child,
};
use crate::signal::StopReason;
use crate::supervision::Strategy;
use crate::trace::Tracer;
use crate::tree::{AnyCell, stop_if_unreachable};

/// A handle to an actor system: a supervision tree with its own namespace, timers and random number
/// generator. The handle is cheap to clone.
///
/// There is no global state, so a process can run any number of systems. Dropping the handle does
/// not stop the actors; call [`shutdown`](Self::shutdown) or [`stop`](Self::stop) to do that. A
/// system that has neither a handle nor an actor left ends by itself. Its timer thread ends once
/// its last handle, actor and reference are gone.
///
/// ```
/// # use greenroom::prelude::*;
/// # #[derive(Default)] struct Counter { count: u64 }
/// # enum CounterMsg { Add(u64), Get(Reply<u64>) }
/// # impl Actor for Counter { type Msg = CounterMsg;
/// #   async fn handle(&mut self, msg: CounterMsg, _: &mut Context<Self>) -> ActorResult {
/// #     match msg {
/// #       CounterMsg::Add(n) => self.count += n,
/// #       CounterMsg::Get(reply) => reply.send(self.count),
/// #     }
/// #     Ok(()) } }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let system = System::new("demo");
/// let counter = system.spawn("counter", Counter::default).await?;
/// counter.tell(CounterMsg::Add(3)).await?;
/// assert_eq!(counter.ask(CounterMsg::Get).await?, 3);
/// system.shutdown().await?;
/// # Ok(()) }
/// ```
#[doc(alias = "ActorSystem", alias = "Silo")]
pub struct System {
    root: Arc<dyn AnyCell>,
}

impl System {
    /// Creates a system with the default configuration.
    ///
    /// The system runs on the tokio runtime in which it first spawns an actor. That runtime must
    /// have its time driver enabled, as it is by `#[tokio::main]` and `Builder::enable_time`,
    /// because timeouts and timers depend on it.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self::builder(name).build()
    }

    /// Returns a builder for a system with a custom configuration.
    pub fn builder(name: impl Into<String>) -> SystemBuilder {
        SystemBuilder::new(name.into())
    }

    pub(super) fn from_environment(environment: &Arc<Environment>, strategy: Strategy) -> Self {
        let root = create_root(environment, strategy, || Root);

        // The root holds the environment, so a strong reference would form a cycle.
        let weak_root = Arc::downgrade(&root);
        environment.start_shutdown.get_or_init(|| {
            Box::new(move || {
                if let Some(root) = weak_root.upgrade() {
                    Self::from_root(root).stop();
                }
            })
        });

        Self::from_root(root)
    }

    fn from_root(root: Arc<dyn AnyCell>) -> Self {
        root.environment().handles.fetch_add(1, Ordering::SeqCst);
        Self { root }
    }

    /// Returns the system that `cell` belongs to.
    pub(crate) fn from_cell(cell: Arc<dyn AnyCell>) -> Self {
        let mut root = cell;
        while let Some(parent) = root.header().parent.clone() {
            root = parent;
        }
        Self::from_root(root)
    }

    /// Spawns a top-level actor. `factory` creates the first instance, and a new one on each
    /// restart.
    ///
    /// The future completes once the actor's `started` hook has succeeded. There is no time limit.
    /// To set one, wrap the future in a timeout, which kills the actor by dropping the future.
    ///
    /// # Errors
    ///
    /// Returns [`SpawnError`](crate::SpawnError) if the name is invalid or in use, the mailbox
    /// configuration is invalid, `started` fails, or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future while the actor is starting kills the actor. See [`Spawn`].
    ///
    /// # Examples
    ///
    /// The factory clones the data that each new instance needs:
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Worker { name: String }
    /// # #[actor] impl Worker { #[message] fn name(&mut self) -> String { self.name.clone() } }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let name = "seven".to_owned();
    /// let worker = system.spawn("worker", move || Worker { name: name.clone() }).await?;
    /// assert_eq!(worker.name().await?, "seven");
    /// # Ok(()) }
    /// ```
    pub fn spawn<A, F>(&self, name: impl Into<String>, factory: F) -> Spawn<'_, A, F>
    where
        A: Actor,
        F: FnMut() -> A + Send + 'static,
    {
        let parent = Arc::clone(&self.root);
        spawn_child(parent, Strategy::default, name.into(), factory)
    }

    /// Spawns `actor` itself instead of calling a factory. Use it for an actor that owns something
    /// that cannot be created again, such as an accepted connection.
    ///
    /// There is no second instance, so the actor is
    /// [temporary](crate::supervision::RestartType::Temporary): a failure is logged and terminates
    /// it, whatever the parent's strategy. It must not [passivate](Context::passivate) itself, or
    /// it fails on its next message. Its name is `$` and a number, unless you set one with
    /// [`name`](Spawn::name). Do not give such names to its siblings.
    ///
    /// Such actors stop concurrently if they were spawned one after another, so a thousand
    /// connections close as fast as one.
    ///
    /// If the actor has no [`started`](Actor::started) hook, this usually does not wait for it to
    /// run, which makes it the fastest way to spawn. A loop of spawns still gets backpressure.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`spawn`](Self::spawn), and drops `actor`.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future while the actor is starting kills the actor. See [`Spawn`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # use tokio::net::{TcpListener, TcpStream};
    /// struct Connection(TcpStream);
    /// # #[actor] impl Connection {}
    ///
    /// # async fn demo(system: System, listener: TcpListener) -> ActorResult {
    /// let (stream, _) = listener.accept().await?;
    /// let unnamed = system.spawn_value(Connection(stream)).await?;
    ///
    /// let (stream, peer) = listener.accept().await?;
    /// let named = system.spawn_value(Connection(stream)).name(peer.to_string()).await?;
    /// # Ok(()) }
    /// ```
    pub fn spawn_value<A: Actor>(&self, actor: A) -> Spawn<'_, A, ValueFactory<A>> {
        spawn_value_child(Arc::clone(&self.root), Strategy::default, actor)
    }

    /// Like [`spawn`](Self::spawn), but `factory` is async and can fail. Use it for an actor that
    /// owns a file or a connection.
    ///
    /// Each instance is created by a clone of `factory`, so keep shared state in an `Arc`.
    ///
    /// The factory's future runs in the actor's task, before `started` and under the same rules. It
    /// has no time limit, and is dropped if the actor is killed or its stop grace period expires.
    /// On a restart, messages stay queued while it runs, and an error or a panic leads to another
    /// restart. By default, the actor thus reconnects with backoff for as long as it takes.
    ///
    /// The future cannot borrow from the factory, so an `async ||` closure that captures data is
    /// not accepted. Clone the data for each call, as in `move || Store::open(path.clone())`. Wrap
    /// a sync constructor that can fail in an `async` block, as in `|| async { Store::new() }`. A
    /// block that uses `?` must name its error type, as in `Ok::<_, Failure>(actor)`.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `spawn`. If the factory fails for the first instance, returns its
    /// error in [`SpawnError::Failed`](crate::SpawnError::Failed).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future while the actor is starting kills the actor. See [`Spawn`].
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom::prelude::*;
    /// use std::net::SocketAddr;
    /// use tokio::net::TcpStream;
    ///
    /// struct Uplink {
    ///     stream: TcpStream,
    /// }
    ///
    /// #[actor]
    /// impl Uplink {
    ///     async fn connect(address: SocketAddr) -> std::io::Result<Self> {
    ///         Ok(Self { stream: TcpStream::connect(address).await? })
    ///     }
    /// }
    ///
    /// # async fn demo(system: System, address: SocketAddr) -> Result<(), SpawnError> {
    /// let uplink = system.spawn_async("uplink", move || Uplink::connect(address)).await?;
    /// # Ok(()) }
    /// ```
    pub fn spawn_async<A, E, F, Fut>(
        &self,
        name: impl Into<String>,
        factory: F,
    ) -> Spawn<'_, A, AsyncFactory<F>>
    where
        A: Actor,
        E: Into<Failure>,
        F: FnOnce() -> Fut + Clone + Send + 'static,
        Fut: Future<Output = Result<A, E>> + Send + 'static,
    {
        let parent = Arc::clone(&self.root);
        spawn_child(
            parent,
            Strategy::default,
            name.into(),
            AsyncFactory(factory),
        )
    }

    /// Spawns an actor on a dedicated thread, so that its handlers may block. Use this for file
    /// I/O, databases without an async client and long computations. The result is an ordinary
    /// [`ActorRef`](crate::ActorRef).
    ///
    /// All hooks of all instances run on that thread, which is named after the actor. The thread is
    /// inside the context of the system's runtime but is not one of its workers, so hooks can call
    /// `Handle::block_on` and blocking methods such as
    /// [`Ask::blocking`](crate::Ask::blocking).
    ///
    /// Each instance is also created and dropped on that thread. With `#[actor(not_send)]`, its
    /// state and the futures of its hooks therefore need not be `Send`.
    ///
    /// While a hook blocks, stop requests, kills and child events are delayed until its next await
    /// point. When the runtime is dropped, the actor is killed like any other, and a blocked thread
    /// exits once its hook returns. A paused tokio clock does not wait for threads, so test
    /// blocking actors in real time or in the test kit, whose clock does.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`spawn`](Self::spawn), and also fails if the thread cannot be
    /// created.
    pub fn spawn_blocking_actor<A: BlockingActor>(
        &self,
        name: impl Into<String>,
        mut factory: impl FnMut() -> A + Send + 'static,
    ) -> Spawn<'_, A::Actor, impl FnMut() -> A::Actor + Send + 'static> {
        let factory = move || factory().into_actor();
        self.spawn(name, factory).on_dedicated_thread()
    }

    /// Spawns a [`pool`](Self::pool) of blocking actors, each on a dedicated thread. Unlike
    /// [`SpawnPool::on_dedicated_threads`], this also accepts an `#[actor(not_send)]`.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `pool`.
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnPool`].
    pub fn blocking_pool<A: BlockingActor>(
        &self,
        name: impl Into<String>,
        workers: usize,
        factory: impl Fn() -> A + Send + Sync + 'static,
    ) -> SpawnPool<'_, A::Actor> {
        let factory = move || factory().into_actor();
        self.pool(name, workers, factory).on_dedicated_threads()
    }

    /// Spawns a pool of `workers` identical actors that share one handle and one supervisor.
    ///
    /// # Errors
    ///
    /// Returns [`PoolError`](crate::PoolError) if `workers` is zero or a worker fails to start.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future while the workers are starting terminates the pool.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Worker;
    /// # #[actor] impl Worker { #[message] fn double(&mut self, n: u32) -> u32 { 2 * n } }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let pool = system.pool("workers", 4, || Worker).await?;
    /// assert_eq!(pool.double(21).await?, 42);
    /// # Ok(()) }
    /// ```
    pub fn pool<A: Actor>(
        &self,
        name: impl Into<String>,
        workers: usize,
        factory: impl Fn() -> A + Send + Sync + 'static,
    ) -> SpawnPool<'_, A> {
        let parent = Arc::clone(&self.root);
        let factory = move || Instance::Ready(factory());
        spawn_child_pool(parent, Strategy::default, name.into(), workers, factory)
    }

    /// Like [`pool`](Self::pool), but `factory` is async and can fail, as for
    /// [`spawn_async`](Self::spawn_async). The workers are created one after another.
    ///
    /// Each instance is created by a clone of `factory`, so keep shared state in an `Arc`.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `pool`. A worker whose factory fails has failed to start.
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnPool`].
    pub fn pool_async<A, E, Fut>(
        &self,
        name: impl Into<String>,
        workers: usize,
        factory: impl FnOnce() -> Fut + Clone + Send + Sync + 'static,
    ) -> SpawnPool<'_, A>
    where
        A: Actor,
        E: Into<Failure>,
        Fut: Future<Output = Result<A, E>> + Send + 'static,
    {
        let parent = Arc::clone(&self.root);
        let factory = move || Instance::pending(factory.clone()());
        spawn_child_pool(parent, Strategy::default, name.into(), workers, factory)
    }

    /// Waits until the system has stopped, through [`shutdown`](Self::shutdown) or on its own, and
    /// returns the reason.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn terminated(&self) -> StopReason {
        let reason = terminated(&*self.root).await;
        match self.environment().fatal.get() {
            Some(failure) => StopReason::Failed(failure),
            None => reason,
        }
    }

    /// Returns the name of the system.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.environment().name
    }

    /// Returns the default [`stop_grace`](SystemBuilder::stop_grace) of the system's actors.
    #[must_use]
    pub fn stop_grace(&self) -> Duration {
        self.environment().stop_grace
    }

    /// Returns the time limit of a [shutdown](Self::shutdown); see
    /// [`SystemBuilder::shutdown_timeout`].
    #[must_use]
    pub fn shutdown_timeout(&self) -> Duration {
        self.environment().limits.shutdown_timeout
    }

    /// Subscribes to dead letters, which are messages that were not handled.
    ///
    /// The subscription buffers up to `capacity` dead letters, with a minimum of 1. Those that
    /// arrive while it is full are dropped and counted in
    /// [`DeadLetters::missed`](crate::DeadLetters::missed). A dead letter owns its message, so
    /// unread dead letters keep their messages alive.
    #[must_use]
    pub fn dead_letters(&self, capacity: usize) -> DeadLetters {
        self.environment().dead_letters.subscribe(capacity)
    }

    /// Returns the number of dead letters so far, by reason. This does not require a subscription.
    #[must_use]
    pub fn dead_letter_counts(&self) -> DeadLetterCounts {
        self.environment().dead_letters.counts()
    }

    pub(crate) fn root(&self) -> &Arc<dyn AnyCell> {
        &self.root
    }

    /// Returns an unpredictable random number. If the system has a fixed
    /// [seed](crate::SystemBuilder::seed), returns the next number in that seed's sequence.
    #[must_use]
    pub fn random(&self) -> u64 {
        self.environment().random()
    }

    /// Returns the system's [tracing](crate::trace) settings.
    #[must_use]
    pub fn tracer(&self) -> &Tracer {
        &self.environment().tracer
    }

    /// Returns the time of the system's [wall clock](SystemBuilder::wall_clock), which can jump in
    /// either direction. Unlike [`SystemTime::now`], it follows virtual time in the test kit.
    ///
    /// ```
    /// let system = greenroom::System::new("shop");
    /// assert!(system.wall_time() > std::time::UNIX_EPOCH);
    /// ```
    #[must_use]
    pub fn wall_time(&self) -> SystemTime {
        self.environment().wall_clock.0()
    }

    /// Returns whether the test kit runs this system, so that it must not depend on its host.
    #[doc(hidden)]
    #[must_use]
    pub fn is_simulated(&self) -> bool {
        self.environment().world != World::Real
    }

    /// Spawns a task that belongs to no actor. Unlike a task of `tokio::spawn`, it is paused and
    /// killed with its node in a simulated cluster. A shutdown neither stops nor awaits it.
    ///
    /// # Panics
    ///
    /// Panics if the system has no tokio runtime and this is called outside of one.
    ///
    /// ```
    /// # async fn demo(system: greenroom::System) {
    /// let task = system.spawn_task(async { println!("warming the cache") });
    /// task.await.expect("the task does not panic");
    /// # }
    /// ```
    pub fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let environment = self.environment();
        let runtime = environment
            .runtime()
            .cloned()
            .unwrap_or_else(Handle::current);
        environment.spawner.spawn(&runtime, Box::pin(task))
    }

    pub(crate) fn environment(&self) -> &Arc<Environment> {
        &self.root.header().environment
    }
}

impl System {
    /// Logs the dead letters of type `M` at DEBUG, because their senders recover from the loss.
    #[doc(hidden)]
    pub fn tolerate_loss<M>(&self) {
        self.environment()
            .dead_letters
            .tolerate_loss(std::any::type_name::<M>());
    }
}

impl Clone for System {
    fn clone(&self) -> Self {
        Self::from_root(Arc::clone(&self.root))
    }
}

impl Drop for System {
    fn drop(&mut self) {
        let was_last = self.environment().handles.fetch_sub(1, Ordering::SeqCst) == 1;
        if was_last {
            stop_if_unreachable(&self.root);
        }
    }
}

impl fmt::Debug for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("System")
            .field("name", &self.name())
            .finish_non_exhaustive()
    }
}

impl<A: Actor> Context<A> {
    /// Returns the system that this actor belongs to.
    #[must_use]
    pub fn system(&self) -> System {
        System::from_cell(Arc::clone(&self.cell) as _)
    }
}
