//! [`EntityRuntime`]: starts durable entity types on a node, and finds the entities of any type.
//!
//! This folder wires the others together. It owns the registry of entity types, and the one lock of
//! each type, under which the other folders keep their state.

pub(super) mod hosted_type;
mod statistics;
mod transitions;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;
use greenroom::remote::RemoteMessage;
use greenroom::{
    Actor, ActorRef, AskError, Failure, KeyedActorError, KeyedActors, SpawnError, System,
};
use parking_lot::RwLock;
use smol_str::SmolStr;

use self::hosted_type::HostedType;
use super::attempt::TaskKind;
use super::capability::Capability;
use super::client::calls::DurableEntities;
use super::client::interception::{Interceptor, offer};
use super::client::polls::Polls;
use super::client::session::Session;
use super::config::DurableConfig;
use super::entity::actor::EntityActor;
use super::entity::definition::DurableEntity;
use super::entity::followers::WaitingPolls;
use super::entity::instance::{EntityType, erase};
use super::partitions::Partitions;
use super::sagas::SagaRecipient;
use super::shard::writer::{Writer, WriterQueue};
use super::store::EntityStore;
use super::store::records::StepReply;
use super::wire::{Refusal, Request, Response};
use crate::sharding::{ShardLease, Sharding};

type HostingHook = dyn Fn(Arc<HostedType>) -> BoxFuture<'static, ()> + Send + Sync;
type Observer = dyn Fn(&str, &str, ShardLease) + Send + Sync;

/// The durable entities of one node. Cheap to clone.
///
/// A `Cluster` has one. Create it yourself only if you assemble [`Sharding`] and a
/// [store](super::store) by hand.
#[derive(Clone)]
pub struct EntityRuntime {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    system: System,
    sharding: Sharding,
    store: Arc<dyn EntityStore>,
    partitions: Partitions,
    registry: RwLock<Registry>,
    /// Held while an entity type is added or replaced.
    starting: tokio::sync::Mutex<()>,
    observer: OnceLock<Box<Observer>>,
    before_hosting: OnceLock<Box<HostingHook>>,
    pub(super) interceptor: OnceLock<Box<Interceptor>>,
    pub(super) session: Arc<Session>,
    /// One for each partition.
    pub(super) writers: Vec<WriterQueue>,
    pub(super) polls: Polls,
    pub(super) waiting_polls: WaitingPolls,
}

#[derive(Default)]
struct Registry {
    /// The types that this node hosts or has sent to.
    entities: BTreeMap<String, Box<dyn AnyKeyedActors>>,
    hosts: BTreeMap<String, Arc<HostedType>>,
    sagas: BTreeMap<String, Arc<dyn SagaRecipient>>,
}

impl Registry {
    /// Returns the entities `name`, if they take requests of type `M`.
    fn entities<M: RemoteMessage>(&self, name: &str) -> Option<&KeyedActors<SmolStr, M>> {
        let entities: &dyn Any = &**self.entities.get(name)?;
        entities.downcast_ref()
    }
}

/// [`KeyedActors`] without the type of their requests, which is another one for sagas.
trait AnyKeyedActors: Any + Send + Sync {
    fn stop_and_wait(&self) -> BoxFuture<'_, ()>;
}

impl<M: RemoteMessage> AnyKeyedActors for KeyedActors<SmolStr, M> {
    fn stop_and_wait(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.stop();
            self.terminated().await;
        })
    }
}

/// Empties the registry, whose entries refer to the runtime, even if the node is killed.
struct ClearOnDrop {
    runtime: EntityRuntime,
}

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        let registry = std::mem::take(&mut *self.runtime.shared.registry.write());
        drop(registry);
    }
}

/// The reason why an attempt has no reply.
pub(crate) struct Unanswered {
    pub(crate) refusal: Refusal,
    /// Whether the attempt may have taken effect.
    pub(super) is_unknown: bool,
}

impl EntityRuntime {
    /// Creates the runtime of a node. All nodes of the sharding group must use the same `store`.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    pub fn new(system: &System, sharding: &Sharding, store: Arc<dyn EntityStore>) -> Self {
        let partitions = Partitions::new(&*store, sharding.shard_count());
        let shared = Arc::new(Shared {
            system: system.clone(),
            sharding: sharding.clone(),
            writers: partitions.defaults(),
            partitions,
            store,
            registry: RwLock::default(),
            starting: tokio::sync::Mutex::default(),
            observer: OnceLock::new(),
            before_hosting: OnceLock::new(),
            interceptor: OnceLock::new(),
            session: Session::new(sharding.unique_number(system)),
            polls: Polls::new(sharding.shard_count()),
            waiting_polls: WaitingPolls::default(),
        });
        let runtime = Self { shared };
        let guard = ClearOnDrop {
            runtime: runtime.clone(),
        };
        system.spawn_task(async move {
            let guard = guard;
            guard.runtime.system().terminated().await;
        });
        for partition in 0..runtime.partitions().count() {
            let (writer, system) = (Writer::run(runtime.clone(), partition), system.clone());
            let terminated = async move { drop(system.terminated().await) };
            runtime.supervise(
                "the writer of the entities".to_owned(),
                writer.boxed(),
                terminated.boxed(),
            );
        }
        runtime
    }

    pub(crate) fn system(&self) -> &System {
        &self.shared.system
    }

    pub(crate) fn sharding(&self) -> &Sharding {
        &self.shared.sharding
    }

    pub(crate) fn store(&self) -> &dyn EntityStore {
        &*self.shared.store
    }

    pub(crate) fn partitions(&self) -> &Partitions {
        &self.shared.partitions
    }

    /// Hosts entities of type `E` on this node. `factory` creates the part that is not stored.
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if the type's name is taken, a limit in `config` is zero, or the
    /// system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the type is not hosted.
    pub async fn start<E: DurableEntity>(
        &self,
        config: DurableConfig,
        factory: impl Fn(&E::Key) -> E + Send + Sync + 'static,
    ) -> Result<DurableEntities<E>, SpawnError> {
        self.start_erased(E::NAME, config, erase(factory)).await?;
        Ok(self.entities())
    }

    /// Hosts `E` with a name, kinds of tasks and capabilities that are only known at run time.
    pub(crate) async fn start_as<E: DurableEntity>(
        &self,
        name: &str,
        task_kinds: Vec<TaskKind>,
        capabilities: BTreeSet<Capability>,
        factory: impl Fn(&E::Key) -> E + Send + Sync + 'static,
    ) -> Result<(), SpawnError> {
        let entity_type = EntityType {
            task_kinds,
            capabilities,
            ..erase(factory)
        };
        self.start_erased(name, DurableConfig::default(), entity_type)
            .await
    }

    fn start_erased<'a>(
        &'a self,
        name: &'a str,
        config: DurableConfig,
        entity_type: EntityType,
    ) -> BoxFuture<'a, Result<(), SpawnError>> {
        Box::pin(async move {
            let settings = config.validate().map_err(|it| it.to_string());
            let kinds = entity_type
                .task_kinds
                .iter()
                .try_for_each(TaskKind::validate);
            if let Err(error) = settings.and(kinds) {
                let text = format!("cannot start the entities {name:?}: {error}");
                return Err(SpawnError::Failed(Failure::message(text)));
            }
            let host = HostedType::new(self, name, config, entity_type);
            let hosted = Arc::clone(&host);
            let actor = move |key: &str| EntityActor::new(&hosted, key);
            self.start_host(host, actor).await.map(drop)
        })
    }

    /// Starts the tasks of `host`, and routes the requests for each key to an `actor`.
    pub(crate) async fn start_host<A: Actor<Msg: RemoteMessage>>(
        &self,
        host: Arc<HostedType>,
        actor: impl Fn(&str) -> A + Send + Sync + 'static,
    ) -> Result<KeyedActors<SmolStr, A::Msg>, SpawnError> {
        let name = &*host.name;
        let config = &host.config;
        if let Some(hook) = self.shared.before_hosting.get() {
            hook(Arc::clone(&host)).await;
        }
        let _starting = self.shared.starting.lock().await;
        // Calls through the client are resent, so they continue with the hosted type.
        self.stop_client(name).await;
        let hosted = Arc::clone(&host);
        let capacity = config.mailbox_capacity;
        let actor = move |key: &SmolStr, lease| {
            if let Some(observer) = hosted.runtime.shared.observer.get() {
                observer(&hosted.name, key, lease);
            }
            actor(key)
        };
        let entities = self.sharding().sharded_actors_with(name, actor, |options| {
            let options = options.passivate_after(config.passivate_after);
            let options = options.max_active(config.max_active);
            options.mailbox(move |mailbox| mailbox.capacity(capacity))
        });
        let entities = entities.await?;
        self.spawn_tasks(&host, &entities);
        let mut registry = self.shared.registry.write();
        registry
            .entities
            .insert(name.to_owned(), Box::new(entities.clone()));
        registry.hosts.insert(name.to_owned(), host);
        Ok(entities)
    }

    /// Stops the client through which this node sends to the type `name`, unless it hosts that
    /// type.
    async fn stop_client(&self, name: &str) {
        if self.host(name).is_some() {
            return;
        }
        let client = self.shared.registry.write().entities.remove(name);
        if let Some(client) = client {
            client.stop_and_wait().await;
        }
    }

    fn spawn_tasks<M: RemoteMessage>(
        &self,
        host: &Arc<HostedType>,
        entities: &KeyedActors<SmolStr, M>,
    ) {
        let host = || Arc::clone(host);
        let mut tasks = Vec::new();
        for partition in 0..self.partitions().count() {
            tasks.extend([
                host().run_opener(partition).boxed(),
                host().run_reader(partition).boxed(),
                host().run_timers(partition).boxed(),
            ]);
        }
        tasks.extend([host().run_expiry().boxed(), host().run_delivery().boxed()]);
        if !host().entity_type.task_kinds.is_empty() {
            tasks.extend([host().run_tasks().boxed(), host().run_permits().boxed()]);
        }
        for task in tasks {
            self.spawn_task(entities, task);
        }
    }

    /// Runs `task` as long as `entities`.
    pub(crate) fn spawn_task<M: RemoteMessage>(
        &self,
        entities: &KeyedActors<SmolStr, M>,
        task: BoxFuture<'static, Infallible>,
    ) {
        let name = format!("a task of the entities {:?}", entities.name());
        let entities = entities.clone();
        self.supervise(
            name,
            task,
            Box::pin(async move { _ = entities.terminated().await }),
        );
    }

    /// Runs `task` until `end`. Without it, the node would look healthy but store or deliver
    /// nothing, so a panic fails the node.
    fn supervise(
        &self,
        name: String,
        mut task: BoxFuture<'static, Infallible>,
        end: BoxFuture<'static, ()>,
    ) {
        let system = self.system().clone();
        self.system().spawn_task(async move {
            let panic = poll_fn(|cx| match catch_panic(|| task.as_mut().poll(cx)) {
                Ok(_) => Poll::Pending,
                Err(panic) => Poll::Ready(panic),
            });
            if let Either::Left((panic, _)) = select(panic, end).await {
                system.fail(Failure::message(format!("{name} panicked: {panic}")));
            }
        });
    }

    /// Returns a handle to the entities of type `E`, whether or not this node hosts them.
    #[must_use]
    pub fn entities<E: DurableEntity>(&self) -> DurableEntities<E> {
        DurableEntities::new(self)
    }

    pub(crate) fn add_sagas(&self, name: &str, sagas: Arc<dyn SagaRecipient>) {
        self.shared
            .registry
            .write()
            .sagas
            .insert(name.to_owned(), sagas);
    }

    pub(crate) fn sagas(&self, name: &str) -> Option<Arc<dyn SagaRecipient>> {
        self.shared.registry.read().sagas.get(name).cloned()
    }

    /// Calls `observer` with the type, key and lease of each entity that this node activates.
    #[doc(hidden)]
    pub fn observe_activations(
        &self,
        observer: impl Fn(&str, &str, ShardLease) + Send + Sync + 'static,
    ) {
        self.shared.observer.get_or_init(|| Box::new(observer));
    }

    /// Makes each type wait for `hook` before it asks for shards.
    pub(crate) fn before_hosting(&self, hook: Box<HostingHook>) {
        self.shared.before_hosting.get_or_init(|| hook);
    }

    pub(crate) fn host(&self, name: &str) -> Option<Arc<HostedType>> {
        self.shared.registry.read().hosts.get(name).cloned()
    }

    /// Returns the record of the value in `result`. The reply of an entity is migrated if this node
    /// has started its type.
    pub(crate) fn value_of(&self, result: Bytes) -> Result<Bytes, CodecError> {
        let Some(step) = StepReply::decode(&result)? else {
            return Ok(result);
        };
        match self.host(&step.entity_type) {
            Some(host) => (host.entity_type.migrate_reply)(&step.command, step.reply),
            None => Ok(step.reply),
        }
    }

    pub(super) fn hosted_entities(&self, name: &str) -> Option<KeyedActors<SmolStr, Request>> {
        self.shared.registry.read().entities(name).cloned()
    }

    pub(super) fn hosts(&self) -> Vec<Arc<HostedType>> {
        self.shared
            .registry
            .read()
            .hosts
            .values()
            .cloned()
            .collect()
    }

    async fn find<M: RemoteMessage>(
        &self,
        name: &str,
        key: &str,
    ) -> Result<ActorRef<M>, KeyedActorError> {
        let get = || {
            let registry = self.shared.registry.read();
            let entities = registry.entities::<M>(name)?;
            Some(entities.get(&key.into()))
        };
        if let Some(entity) = get() {
            return entity;
        }
        let _starting = self.shared.starting.lock().await;
        if let Some(entity) = get() {
            return entity;
        }
        let client = Box::pin(self.sharding().sharded_client::<SmolStr, M>(name)).await?;
        let entity = client.get(&key.into());
        self.shared
            .registry
            .write()
            .entities
            .insert(name.to_owned(), Box::new(client));
        entity
    }

    /// Sends one request to an entity. Gives up as soon as its shard has another owner.
    pub(crate) fn ask<M: RemoteMessage, T: Send + 'static>(
        &self,
        name: &str,
        key: &str,
        timeout: Duration,
        request: impl FnOnce(Response<T>) -> M,
    ) -> impl Future<Output = Result<T, Unanswered>> {
        let interceptor = self.shared.interceptor.get().map(|it| &**it);
        self.ask_with(interceptor, name, key, timeout, request)
    }

    pub(super) async fn ask_with<M: RemoteMessage, T: Send + 'static>(
        &self,
        interceptor: Option<&Interceptor>,
        name: &str,
        key: &str,
        timeout: Duration,
        request: impl FnOnce(Response<T>) -> M,
    ) -> Result<T, Unanswered> {
        let unanswered = |refusal, is_unknown| Unanswered {
            refusal,
            is_unknown,
        };
        let entity = self
            .find::<M>(name, key)
            .await
            .map_err(|error| match error {
                KeyedActorError::Spawn(SpawnError::ShuttingDown | SpawnError::Stopped) => {
                    unanswered(Refusal::Unavailable(error.to_string()), false)
                }
                error => unanswered(Refusal::failed(error), false),
            })?;
        let mut is_intercepted = false;
        let ask = entity.ask(|reply| {
            let request = request(reply);
            is_intercepted = interceptor.is_some_and(|it| offer(it, name, key, &request));
            request
        });
        if is_intercepted {
            let refusal = Refusal::Unavailable("the attempt is delayed".to_owned());
            return Err(unanswered(refusal, true));
        }
        let moved = pin!(self.sharding().reassigned(name, key));
        let error = match select(ask.timeout(timeout), moved).await {
            Either::Left((Ok(Ok(reply)), _)) => return Ok(reply),
            Either::Left((Ok(Err(refusal)), _)) => {
                let is_unknown = matches!(refusal, Refusal::Unavailable(_));
                return Err(unanswered(refusal, is_unknown));
            }
            Either::Left((Err(error), _)) => error,
            Either::Right(_) => {
                return Err(unanswered(
                    Refusal::Unavailable("the entity has moved".to_owned()),
                    true,
                ));
            }
        };
        let refusal = match error {
            AskError::Full | AskError::Shed | AskError::Displaced => {
                Refusal::Overloaded(error.to_string())
            }
            AskError::Unprocessable | AskError::Failed(_) => Refusal::failed(&error),
            _ if !self.sharding().has_owner(name, key) => {
                Refusal::Unavailable(format!("no node hosts the entity type {name:?}"))
            }
            _ => Refusal::Unavailable(error.to_string()),
        };
        Err(unanswered(
            refusal,
            error.outcome() == greenroom::Outcome::Unknown,
        ))
    }
}

impl fmt::Debug for EntityRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EntityRuntime")
            .field(&self.shared.store)
            .finish()
    }
}
