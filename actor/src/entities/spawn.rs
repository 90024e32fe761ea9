//! [`SpawnEntities`]: the builder that configures and spawns a set of entities.

use std::fmt::{self, Display};
use std::future::{Future, IntoFuture};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use super::eviction::Eviction;
use super::handle::{Entities, SpawnEntityFn, ValidateKeyFn, escape};
use super::supervisor::{EntitySupervisor, EntitySupervisorMsg};
use crate::behavior::{Actor, Context};
use crate::failure::Failure;
use crate::mailbox::MailboxConfig;
use crate::runtime::{Instance, InstanceFn, SpawnError, spawn_child};
use crate::supervision::Strategy;
use crate::system::System;
use crate::tree::{ActorCell, AnyCell};

type FactoryFn<K, A> = Box<dyn Fn(&K) -> Instance<A> + Send + Sync>;
type MailboxConfigFn<M> = Box<dyn Fn(MailboxConfig<M>) -> MailboxConfig<M> + Send + Sync>;

/// A builder for [`Entities`]. Await it to spawn them.
///
/// # Errors
///
/// The future fails with a [`SpawnError`] if the entities' supervisor cannot be spawned. Nothing is
/// left running in that case.
///
/// # Cancel safety
///
/// If the future is dropped before it completes, nothing is left running.
#[must_use = "nothing is spawned unless awaited"]
pub struct SpawnEntities<'a, K, A: Actor> {
    parent: Arc<dyn AnyCell>,
    parent_strategy: fn() -> Strategy,
    name: String,
    spec: EntitySpec<K, A>,
    passivate_after: Duration,
    max_active: usize,
    strategy: Strategy,
    validate_key: Option<Arc<ValidateKeyFn<K>>>,
    _scope: PhantomData<&'a ()>,
}

/// The factory and mailbox configuration that all entities of a set share.
struct EntitySpec<K, A: Actor> {
    factory: FactoryFn<K, A>,
    mailbox: Option<MailboxConfigFn<A::Msg>>,
    is_traced: bool,
    /// Whether queued messages must stay in the mailbox, from where a handoff can take them.
    is_sharded: bool,
}

fn spawn_child_entities<'a, K, A: Actor>(
    parent: Arc<dyn AnyCell>,
    parent_strategy: fn() -> Strategy,
    name: String,
    factory: impl Fn(&K) -> Instance<A> + Send + Sync + 'static,
) -> SpawnEntities<'a, K, A> {
    let spec = EntitySpec {
        factory: Box::new(factory),
        mailbox: None,
        is_traced: false,
        is_sharded: false,
    };
    SpawnEntities {
        parent,
        parent_strategy,
        name,
        spec,
        passivate_after: Duration::from_secs(120),
        max_active: 100_000,
        strategy: Strategy::independent(),
        validate_key: None,
        _scope: PhantomData,
    }
}

impl<K, A> SpawnEntities<'_, K, A>
where
    K: Display + Clone + Send + Sync + 'static,
    A: Actor,
{
    /// Sets how long an entity may be idle before it is passivated. Passivation can happen up to
    /// half of `idle_timeout` later. Pending timers and running children do not keep an entity
    /// active.
    ///
    /// Default: 2 minutes, which keeps frequently used entities active and soon frees those that
    /// served a single request.
    pub fn passivate_after(mut self, idle_timeout: Duration) -> Self {
        self.passivate_after = idle_timeout;
        self
    }

    /// Sets the maximum number of active entities. A `limit` of 0 is treated as 1.
    ///
    /// Above the limit, each activation passivates an entity that was not used recently, as soon as
    /// that is idle. The limit is soft: no activation is refused, so it is exceeded while entities
    /// are busy.
    ///
    /// Default: 100,000, which takes a few hundred megabytes in addition to the entities' own
    /// state.
    pub fn max_active(mut self, limit: usize) -> Self {
        self.max_active = limit.max(1);
        self
    }

    /// Configures the mailbox of each entity. Default: a capacity of 1,024 messages, with senders
    /// waiting while it is full.
    pub fn mailbox<F>(mut self, configure: F) -> Self
    where
        F: Fn(MailboxConfig<A::Msg>) -> MailboxConfig<A::Msg> + Send + Sync + 'static,
    {
        self.spec.mailbox = Some(Box::new(configure));
        self
    }

    /// Sets the supervision strategy. Default: [`Strategy::independent`]. With any other strategy,
    /// one entity that exceeds the restart limit terminates all of them.
    pub fn supervision(mut self, strategy: Strategy) -> Self {
        self.strategy = strategy;
        self
    }

    /// Creates a tracing span for each message, like
    /// [`Spawn::trace_messages`](crate::Spawn::trace_messages). Default: as the system does.
    pub fn trace_messages(mut self) -> Self {
        self.spec.is_traced = true;
        self
    }

    /// Prepares the entities for being moved between nodes.
    #[cfg(feature = "remote")]
    pub(crate) fn sharded(mut self) -> Self {
        self.spec.is_sharded = true;
        self
    }

    /// Sets a check that [`Entities::get`] runs on each key before it looks up the entity. An error
    /// becomes [`EntityError::KeyRejected`](crate::EntityError::KeyRejected). Default: no check.
    pub fn validate_keys<E: Display>(
        mut self,
        validate: impl Fn(&K) -> Result<(), E> + Send + Sync + 'static,
    ) -> Self {
        self.validate_key = Some(Arc::new(move |key: &K| {
            validate(key).map_err(|error| error.to_string())
        }));
        self
    }

    async fn start(self) -> Result<Entities<K, A::Msg>, SpawnError> {
        let eviction = Arc::new(Eviction::new(self.passivate_after, self.max_active));
        let (shared, strategy) = (Arc::clone(&eviction), self.strategy);
        let factory = move || EntitySupervisor::new(Arc::clone(&shared), strategy.clone());
        let supervisor = spawn_child(self.parent, self.parent_strategy, self.name, factory);
        let supervisor = supervisor.start_and_wait().await?;
        let spawn_entity = entity_spawner(Arc::new(self.spec), eviction);
        Ok(Entities {
            supervisor,
            spawn_entity,
            validate_key: self.validate_key,
            routing: None,
        })
    }
}

/// Returns the function that spawns the entity for a key. The entity starts passivated: it has a
/// mailbox, but its actor instance is not created until the first message arrives.
fn entity_spawner<K, A>(
    spec: Arc<EntitySpec<K, A>>,
    eviction: Arc<Eviction>,
) -> Arc<SpawnEntityFn<K, A::Msg>>
where
    K: Display + Clone + Send + Sync + 'static,
    A: Actor,
{
    Arc::new(
        move |supervisor: &Arc<ActorCell<EntitySupervisorMsg>>, name: String, key: &K| {
            let (key, eviction) = (key.clone(), Arc::clone(&eviction));
            let (parent, factory_spec) = (Arc::clone(supervisor), Arc::clone(&spec));
            let factory = move || {
                let text = key.to_string();
                let entity = (parent.header).with_children(|it| it.find(&escape(&text)));
                let entity = entity.flatten();
                entity.inspect(|entity| eviction.record_activation(entity));
                (factory_spec.factory)(&key)
            };
            let (parent, mailbox_spec) = (Arc::clone(supervisor) as _, Arc::clone(&spec));
            let spawn = spawn_child::<A, _>(parent, Strategy::default, name, InstanceFn(factory));
            let spawn = spawn.mailbox(move |mailbox| mailbox_spec.configure(mailbox));
            match spec.is_traced {
                true => spawn.trace_messages().spawn_entity(),
                false => spawn.spawn_entity(),
            }
        },
    )
}

impl<K, A: Actor> EntitySpec<K, A> {
    fn configure(&self, mailbox: MailboxConfig<A::Msg>) -> MailboxConfig<A::Msg> {
        let mailbox = match &self.mailbox {
            Some(configure) => configure(mailbox),
            None => mailbox,
        };
        match self.is_sharded {
            true => mailbox.disable_batching(),
            false => mailbox,
        }
    }
}

impl<'a, K, A> IntoFuture for SpawnEntities<'a, K, A>
where
    K: Display + Clone + Send + Sync + 'static,
    A: Actor,
{
    type Output = Result<Entities<K, A::Msg>, SpawnError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start())
    }
}

impl<K, A: Actor> fmt::Debug for SpawnEntities<'_, K, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpawnEntities")
            .field("name", &self.name)
            .field("passivate_after", &self.passivate_after)
            .field("max_active", &self.max_active)
            .finish_non_exhaustive()
    }
}

impl System {
    /// Creates a set of [`Entities`] named `name`: one actor per key, spawned on demand. `factory`
    /// builds each actor instance from its key.
    ///
    /// # Errors
    ///
    /// The returned future fails with a [`SpawnError`] if `name` is taken or the system is shutting
    /// down.
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnEntities`].
    ///
    /// # Examples
    ///
    /// See [`Entities`].
    pub fn entities<K, A: Actor>(
        &self,
        name: impl Into<String>,
        factory: impl Fn(&K) -> A + Send + Sync + 'static,
    ) -> SpawnEntities<'_, K, A> {
        let parent = Arc::clone(self.root());
        let factory = move |key: &K| Instance::Ready(factory(key));
        spawn_child_entities(parent, Strategy::default, name.into(), factory)
    }

    /// Like [`entities`](Self::entities), but `factory` is async and can fail, as for
    /// [`spawn_async`](Self::spawn_async). It receives a clone of the key.
    ///
    /// An entity is created by its first message, so every error of `factory` is reported to the
    /// entities' supervisor and logged. The message stays queued while the entity is restarted.
    /// If the entity exceeds the restart limit, an ask fails with
    /// [`AskError::Stopped`](crate::AskError::Stopped).
    ///
    /// # Errors
    ///
    /// Returns the same errors as `entities`.
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnEntities`].
    pub fn entities_async<K, A, E, Fut>(
        &self,
        name: impl Into<String>,
        factory: impl Fn(K) -> Fut + Send + Sync + 'static,
    ) -> SpawnEntities<'_, K, A>
    where
        K: Clone,
        A: Actor,
        E: Into<Failure>,
        Fut: Future<Output = Result<A, E>> + Send + 'static,
    {
        let parent = Arc::clone(self.root());
        let factory = move |key: &K| Instance::pending(factory(key.clone()));
        spawn_child_entities(parent, Strategy::default, name.into(), factory)
    }
}

impl<A: Actor> Context<A> {
    /// Like [`System::entities`], but the set of entities is a child of this actor.
    ///
    /// # Errors
    ///
    /// The returned future fails with a [`SpawnError`], as for [`System::entities`].
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnEntities`].
    pub fn entities<K, B: Actor>(
        &mut self,
        name: impl Into<String>,
        factory: impl Fn(&K) -> B + Send + Sync + 'static,
    ) -> SpawnEntities<'_, K, B> {
        let parent = Arc::clone(&self.cell) as _;
        let factory = move |key: &K| Instance::Ready(factory(key));
        spawn_child_entities(parent, A::supervision, name.into(), factory)
    }

    /// Like [`entities`](Self::entities), but `factory` is async and can fail, as for
    /// [`spawn_async`](Self::spawn_async). It receives a clone of the key.
    ///
    /// An entity is created by its first message, so every error of `factory` is reported to the
    /// entities' supervisor and logged. The message stays queued while the entity is restarted.
    /// If the entity exceeds the restart limit, an ask fails with
    /// [`AskError::Stopped`](crate::AskError::Stopped).
    ///
    /// # Errors
    ///
    /// Returns the same errors as `entities`.
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnEntities`].
    pub fn entities_async<K, B, E, Fut>(
        &mut self,
        name: impl Into<String>,
        factory: impl Fn(K) -> Fut + Send + Sync + 'static,
    ) -> SpawnEntities<'_, K, B>
    where
        K: Clone,
        B: Actor,
        E: Into<Failure>,
        Fut: Future<Output = Result<B, E>> + Send + 'static,
    {
        let parent = Arc::clone(&self.cell) as _;
        let factory = move |key: &K| Instance::pending(factory(key.clone()));
        spawn_child_entities(parent, A::supervision, name.into(), factory)
    }
}
