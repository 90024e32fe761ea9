//! The [`SpawnPool`] builder and its errors.

use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};
use std::time::Duration;

use thiserror::Error;

use super::autoscale::Autoscale;
use super::handle::Pool;
use super::reference::PoolRef;
use super::routing::{Routing, RoutingKind};
use super::shared::Shared;
use super::supervisor::PoolSupervisor;
use super::worker_availability::WorkerAvailability;
use crate::behavior::{Actor, BlockingActor, Context};
use crate::config_error::ConfigError;
use crate::failure::{Failure, catch_panic};
use crate::mailbox::{MailboxConfig, PoolRole, SharedQueue};
use crate::refs::{ActorRef, AnyActor, AskError, DeadRef, Watcher, WatcherId};
use crate::runtime::{Instance, SpawnError, spawn_child};
use crate::supervision::{RestartType, Strategy};
use crate::sync::Mutex;
use crate::tree::AnyCell;

/// An error from spawning or resizing a pool.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum PoolError {
    /// A worker or the pool's supervisor could not be spawned.
    #[error("failed to spawn the pool or one of its workers: {0}")]
    Spawn(#[from] SpawnError),
    /// The requested size is zero, the autoscaling configuration is invalid, or the pool routes by
    /// key and cannot be resized.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The pool's supervisor did not reply. The resize may still take effect.
    #[error("the pool did not respond to the resize request: {0}")]
    NoResponse(#[source] AskError),
}

impl PoolError {
    pub(super) fn zero_workers() -> Self {
        let reason = "must be at least 1; use `Pool::stop` to stop all workers";
        ConfigError::new("workers", reason).into()
    }
}

type MailboxConfigFn<M> = Box<dyn Fn(MailboxConfig<M>) -> MailboxConfig<M> + Send + Sync>;

/// The settings for spawning and supervising a pool's workers.
pub(super) struct PoolSpec<A: Actor> {
    /// The most recently requested size, stored here so that it survives a supervisor restart.
    pub(super) workers: AtomicUsize,
    /// The ID of the next worker. The workers survive a supervisor restart too.
    pub(super) next_worker_id: AtomicU64,
    pub(super) factory: Box<dyn Fn() -> Instance<A> + Send + Sync>,
    pub(super) mailbox: Option<MailboxConfigFn<A::Msg>>,
    pub(super) strategy: Strategy,
    pub(super) restart: RestartType,
    pub(super) autoscale: Option<Autoscale>,
    pub(super) has_dedicated_threads: bool,
    pub(super) handler_timeout: Option<Duration>,
}

impl<A: Actor> PoolSpec<A> {
    /// Applies the user's mailbox settings.
    pub(super) fn configure(&self, mailbox: MailboxConfig<A::Msg>) -> MailboxConfig<A::Msg> {
        match &self.mailbox {
            Some(configure) => configure(mailbox),
            None => mailbox,
        }
    }

    fn new_queue(&self) -> Result<Arc<SharedQueue<A::Msg>>, SpawnError> {
        let config = catch_panic(|| self.configure(MailboxConfig::new()));
        let policy = config.map_err(SpawnError::Failed)?.build()?;
        Ok(Arc::new(SharedQueue::new(policy)))
    }
}

/// A builder for a pool. Await it to spawn the pool.
///
/// # Errors
///
/// The future fails with a [`PoolError`]. In that case no worker is left running.
///
/// # Cancel safety
///
/// Dropping the future while the workers are starting stops the pool.
#[must_use = "nothing is spawned unless awaited"]
pub struct SpawnPool<'a, A: Actor> {
    parent: Arc<dyn AnyCell>,
    parent_strategy: fn() -> Strategy,
    name: String,
    spec: PoolSpec<A>,
    routing: Routing<A::Msg>,
    _scope: std::marker::PhantomData<&'a ()>,
}

pub(crate) fn spawn_child_pool<'a, A: Actor>(
    parent: Arc<dyn AnyCell>,
    parent_strategy: fn() -> Strategy,
    name: String,
    workers: usize,
    factory: impl Fn() -> Instance<A> + Send + Sync + 'static,
) -> SpawnPool<'a, A> {
    let spec = PoolSpec {
        workers: AtomicUsize::new(workers),
        next_worker_id: AtomicU64::new(0),
        factory: Box::new(factory),
        mailbox: None,
        strategy: Strategy::unlimited(),
        restart: RestartType::Permanent,
        autoscale: None,
        has_dedicated_threads: false,
        handler_timeout: None,
    };

    SpawnPool {
        parent,
        parent_strategy,
        name,
        spec,
        routing: Routing::default(),
        _scope: std::marker::PhantomData,
    }
}

impl<'a, A: Actor> SpawnPool<'a, A> {
    /// Sets the routing strategy. Default: [`Routing::shared_queue`], so that a slow worker delays
    /// only its own message.
    pub fn routing(mut self, routing: Routing<A::Msg>) -> Self {
        self.routing = routing;
        self
    }

    /// Configures each worker's mailbox. Default: a capacity of 1,024 messages, and senders wait
    /// when it is full.
    ///
    /// The settings also apply to a [shared queue](Routing::shared_queue), whose limits are those
    /// of one mailbox times the number of workers.
    pub fn mailbox<F>(mut self, configure: F) -> Self
    where
        F: Fn(MailboxConfig<A::Msg>) -> MailboxConfig<A::Msg> + Send + Sync + 'static,
    {
        self.spec.mailbox = Some(Box::new(configure));
        self
    }

    /// Sets the supervision strategy for the workers. A failure that escalates fails the pool. If
    /// the pool's parent then restarts it, all workers restart and keep their queued messages.
    ///
    /// When a pool stops, restarts or shrinks, its workers stop concurrently, whatever the
    /// strategy. So they do in a `one_for_all` or `rest_for_one` restart within the pool.
    ///
    /// Under `OnFailure::Stop`, a failed worker leaves the pool. With `Routing::by_key`, its keys
    /// move to the other workers once it has terminated.
    ///
    /// Default: a failed worker is restarted alone and for as long as it takes, and keeps its
    /// queued messages.
    pub fn supervision(mut self, strategy: Strategy) -> Self {
        self.spec.strategy = strategy;
        self
    }

    /// Sets the restart type of the workers. Default: permanent, so that the pool keeps its size.
    pub fn restart(mut self, restart: RestartType) -> Self {
        self.spec.restart = restart;
        self
    }

    /// Resizes the pool automatically, based on its [utilization](Pool::mailbox_utilization).
    /// Default: a fixed size.
    ///
    /// A removed worker still handles its queued messages. If a new worker fails to start, the pool
    /// keeps its size until the next sample. A pool that routes [by key](Routing::by_key) cannot be
    /// resized, and fails to start with this setting.
    pub fn autoscale(mut self, autoscale: Autoscale) -> Self {
        self.spec.autoscale = Some(autoscale);
        self
    }

    /// Limits the time of each worker's handlers, like
    /// [`Spawn::handler_timeout`](crate::Spawn::handler_timeout). Default: no limit.
    pub fn handler_timeout(mut self, limit: Duration) -> Self {
        self.spec.handler_timeout = Some(limit);
        self
    }

    /// Runs each worker on a dedicated thread, so that its factory and hooks may block. See
    /// [`System::spawn_blocking_actor`](crate::System::spawn_blocking_actor).
    pub fn on_dedicated_threads(mut self) -> Self {
        self.spec.has_dedicated_threads = true;
        self
    }

    async fn start(mut self) -> Result<Pool<A::Msg>, PoolError> {
        let workers = *self.spec.workers.get_mut();
        if workers == 0 {
            return Err(PoolError::zero_workers());
        }

        if let Some(autoscale) = &self.spec.autoscale {
            autoscale.validate_initial_size(workers)?;
            self.routing.check_resizable("autoscale")?;
        }

        let queue = match self.routing.0 {
            RoutingKind::SharedQueue => Some(self.spec.new_queue()?),
            _ => None,
        };

        let environment = Arc::clone(&self.parent.header().environment);
        let path = self.parent.header().path().child(&self.name);
        let dead_ref = DeadRef::new(path, Arc::clone(&environment));
        let watcher_id = WatcherId::new(&environment, dead_ref.id());

        let shared = Arc::new_cyclic(|shared| {
            let availability = Arc::new(WorkerAvailability::new(dead_ref, Weak::clone(shared)));
            Shared {
                routing: self.routing,
                queue: queue.clone(),
                workers: Mutex::new(Arc::from(Vec::new())),
                fallback: Arc::clone(&availability) as _,
                availability,
                next_index: AtomicUsize::new(0),
            }
        });

        let spec = Arc::new(self.spec);
        let factory_shared = Arc::clone(&shared);
        let factory = move || PoolSupervisor::new(Arc::clone(&spec), Arc::clone(&factory_shared));
        let mut spawn = spawn_child(self.parent, self.parent_strategy, self.name, factory);
        if let Some(queue) = queue {
            spawn = spawn.mailbox(|mailbox| mailbox.pool_role(PoolRole::Supervisor(queue)));
        }
        let supervisor = spawn.start_and_wait().await?;

        let availability = Arc::clone(&shared.availability);
        supervisor.watch(Watcher {
            id: watcher_id,
            callback: Box::new(move |_| availability.close()),
        });

        let reference = PoolRef::new(Arc::clone(&shared), supervisor.to_any_cell(), A::describe);
        Ok(Pool {
            shared,
            supervisor: supervisor.into_ref(),
            reference: ActorRef::new(Arc::new(reference)),
        })
    }
}

impl<'a, A: Actor> IntoFuture for SpawnPool<'a, A> {
    type Output = Result<Pool<A::Msg>, PoolError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start())
    }
}

impl<A: Actor> fmt::Debug for SpawnPool<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpawnPool")
            .field("name", &self.name)
            .field("workers", &self.spec.workers)
            .finish_non_exhaustive()
    }
}

impl<A: Actor> Context<A> {
    /// Spawns a pool as a child of this actor. See [`System::pool`](crate::System::pool).
    ///
    /// # Errors
    ///
    /// The future fails with a [`PoolError`] if the configuration is invalid or a spawn fails.
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnPool`].
    pub fn pool<B: Actor>(
        &mut self,
        name: impl Into<String>,
        workers: usize,
        factory: impl Fn() -> B + Send + Sync + 'static,
    ) -> SpawnPool<'_, B> {
        let parent = Arc::clone(&self.cell) as _;
        let factory = move || Instance::Ready(factory());
        spawn_child_pool(parent, A::supervision, name.into(), workers, factory)
    }

    /// Spawns a pool of blocking actors as a child of this actor. See
    /// [`System::blocking_pool`](crate::System::blocking_pool).
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`pool`](Self::pool).
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnPool`].
    pub fn blocking_pool<B: BlockingActor>(
        &mut self,
        name: impl Into<String>,
        workers: usize,
        factory: impl Fn() -> B + Send + Sync + 'static,
    ) -> SpawnPool<'_, B::Actor> {
        let factory = move || factory().into_actor();
        self.pool(name, workers, factory).on_dedicated_threads()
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
    pub fn pool_async<B, E, Fut>(
        &mut self,
        name: impl Into<String>,
        workers: usize,
        factory: impl FnOnce() -> Fut + Clone + Send + Sync + 'static,
    ) -> SpawnPool<'_, B>
    where
        B: Actor,
        E: Into<Failure>,
        Fut: Future<Output = Result<B, E>> + Send + 'static,
    {
        let parent = Arc::clone(&self.cell) as _;
        let factory = move || Instance::pending(factory.clone()());
        spawn_child_pool(parent, A::supervision, name.into(), workers, factory)
    }
}
