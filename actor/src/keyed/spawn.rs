//! [`SpawnKeyedActors`]: the builder that configures and spawns a set of keyed actors.

use std::fmt::{self, Display};
use std::future::{Future, IntoFuture};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use super::eviction::Eviction;
use super::handle::{KeyedActors, SpawnKeyedFn, ValidateKeyFn, escape};
use super::supervisor::{KeyedSupervisor, KeyedSupervisorMsg};
use crate::behavior::{Actor, Context};
use crate::failure::Failure;
use crate::mailbox::MailboxConfig;
use crate::runtime::{Instance, InstanceFn, SpawnError, spawn_child};
use crate::supervision::Strategy;
use crate::system::System;
use crate::tree::{ActorCell, AnyCell};

type FactoryFn<K, A> = Box<dyn Fn(&K) -> Instance<A> + Send + Sync>;
type MailboxConfigFn<M> = Box<dyn Fn(MailboxConfig<M>) -> MailboxConfig<M> + Send + Sync>;

/// A builder for [`KeyedActors`]. Await it to spawn them.
///
/// # Errors
///
/// The future fails with a [`SpawnError`] if the actors' supervisor cannot be spawned. Nothing is
/// left running in that case.
///
/// # Cancel safety
///
/// If the future is dropped before it completes, nothing is left running.
#[must_use = "nothing is spawned unless awaited"]
pub struct SpawnKeyedActors<'a, K, A: Actor> {
    parent: Arc<dyn AnyCell>,
    parent_strategy: fn() -> Strategy,
    name: String,
    spec: KeyedSpec<K, A>,
    passivate_after: Duration,
    max_active: usize,
    strategy: Strategy,
    validate_key: Option<Arc<ValidateKeyFn<K>>>,
    _scope: PhantomData<&'a ()>,
}

/// The factory and mailbox configuration that all actors of a set share.
struct KeyedSpec<K, A: Actor> {
    factory: FactoryFn<K, A>,
    mailbox: Option<MailboxConfigFn<A::Msg>>,
    is_traced: bool,
    handler_timeout: Option<Duration>,
    /// Whether queued messages must stay in the mailbox, from where a handoff can take them.
    is_sharded: bool,
}

fn spawn_keyed_children<'a, K, A: Actor>(
    parent: Arc<dyn AnyCell>,
    parent_strategy: fn() -> Strategy,
    name: String,
    factory: impl Fn(&K) -> Instance<A> + Send + Sync + 'static,
) -> SpawnKeyedActors<'a, K, A> {
    let spec = KeyedSpec {
        factory: Box::new(factory),
        mailbox: None,
        is_traced: false,
        handler_timeout: None,
        is_sharded: false,
    };

    SpawnKeyedActors {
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

impl<K, A> SpawnKeyedActors<'_, K, A>
where
    K: Display + Clone + Send + Sync + 'static,
    A: Actor,
{
    /// Sets how long an actor may be idle before it is passivated. Passivation can happen up to
    /// half of `idle_timeout` later. Messages, tasks, streams, timers that fire once and a pending
    /// [idle timeout](Context::set_idle_timeout) keep an actor active, and so do those of its
    /// descendants. The tick of an interval does so only while its handler waits.
    ///
    /// Default: 2 minutes, which keeps frequently used actors active and soon frees those that
    /// served a single request.
    pub fn passivate_after(mut self, idle_timeout: Duration) -> Self {
        self.passivate_after = idle_timeout;
        self
    }

    /// Sets the maximum number of active actors. A `limit` of 0 is treated as 1.
    ///
    /// Above the limit, each activation passivates an actor that was not used recently, as soon as
    /// that is idle. The limit is soft: no activation is refused, so it is exceeded while actors
    /// or their descendants have a message, a task or a stream. The messages of their pending
    /// timers become dead letters.
    ///
    /// Default: 100,000, which takes a few hundred megabytes in addition to the actors' own
    /// state.
    pub fn max_active(mut self, limit: usize) -> Self {
        self.max_active = limit.max(1);
        self
    }

    /// Configures the mailbox of each actor. Default: a capacity of 1,024 messages, with senders
    /// waiting while it is full.
    pub fn mailbox<F>(mut self, configure: F) -> Self
    where
        F: Fn(MailboxConfig<A::Msg>) -> MailboxConfig<A::Msg> + Send + Sync + 'static,
    {
        self.spec.mailbox = Some(Box::new(configure));
        self
    }

    /// Sets the supervision strategy. Default: [`Strategy::independent`]. With any strategy, an
    /// actor that exceeds the restart limit terminates alone.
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

    /// Limits the time of each actor's handlers, like
    /// [`Spawn::handler_timeout`](crate::Spawn::handler_timeout). Default: no limit.
    pub fn handler_timeout(mut self, limit: Duration) -> Self {
        self.spec.handler_timeout = Some(limit);
        self
    }

    /// Prepares the actors for being moved between nodes.
    #[cfg(feature = "remote")]
    pub(crate) fn sharded(mut self) -> Self {
        self.spec.is_sharded = true;
        self
    }

    /// Sets a check that [`KeyedActors::get`] runs on each key before it looks up the actor. An
    /// error becomes [`KeyedActorError::KeyRejected`](crate::KeyedActorError::KeyRejected).
    /// Default: no check.
    pub fn validate_keys<E: Display>(
        mut self,
        validate: impl Fn(&K) -> Result<(), E> + Send + Sync + 'static,
    ) -> Self {
        self.validate_key = Some(Arc::new(move |key: &K| {
            validate(key).map_err(|error| error.to_string())
        }));
        self
    }

    async fn start(self) -> Result<KeyedActors<K, A::Msg>, SpawnError> {
        let eviction = Arc::new(Eviction::new(self.passivate_after, self.max_active));
        let shared = Arc::clone(&eviction);
        let strategy = self.strategy;
        let factory = move || KeyedSupervisor::new(Arc::clone(&shared), strategy.clone());

        let supervisor = spawn_child(self.parent, self.parent_strategy, self.name, factory)
            .on_behalf_of::<A>()
            .start_and_wait()
            .await?;
        let spawn_keyed = keyed_spawner(Arc::new(self.spec), eviction);

        Ok(KeyedActors {
            supervisor,
            spawn_keyed,
            validate_key: self.validate_key,
            routing: None,
        })
    }
}

/// Returns the function that spawns the actor for a key. The actor starts passivated: it has a
/// mailbox, but its actor instance is not created until the first message arrives.
fn keyed_spawner<K, A>(
    spec: Arc<KeyedSpec<K, A>>,
    eviction: Arc<Eviction>,
) -> Arc<SpawnKeyedFn<K, A::Msg>>
where
    K: Display + Clone + Send + Sync + 'static,
    A: Actor,
{
    Arc::new(
        move |supervisor: &Arc<ActorCell<KeyedSupervisorMsg>>, name: String, key: &K| {
            let key = key.clone();
            let eviction = Arc::clone(&eviction);
            let parent = Arc::clone(supervisor);
            let factory_spec = Arc::clone(&spec);
            let factory = move || {
                let text = key.to_string();
                let actor = parent
                    .header
                    .with_children(|children| children.find(&escape(&text)))
                    .flatten();
                if let Some(actor) = actor {
                    eviction.record_activation(&actor);
                }

                (factory_spec.factory)(&key)
            };

            let parent = Arc::clone(supervisor) as _;
            let mailbox_spec = Arc::clone(&spec);
            let mut spawn =
                spawn_child::<A, _>(parent, Strategy::default, name, InstanceFn(factory))
                    .mailbox(move |mailbox| mailbox_spec.configure(mailbox));
            if spec.is_traced {
                spawn = spawn.trace_messages();
            }
            if let Some(limit) = spec.handler_timeout {
                spawn = spawn.handler_timeout(limit);
            }

            spawn.spawn_keyed()
        },
    )
}

impl<K, A: Actor> KeyedSpec<K, A> {
    fn configure(&self, mailbox: MailboxConfig<A::Msg>) -> MailboxConfig<A::Msg> {
        let mailbox = match &self.mailbox {
            Some(configure) => configure(mailbox),
            None => mailbox,
        };

        if self.is_sharded {
            mailbox.disable_batching()
        } else {
            mailbox
        }
    }
}

impl<'a, K, A> IntoFuture for SpawnKeyedActors<'a, K, A>
where
    K: Display + Clone + Send + Sync + 'static,
    A: Actor,
{
    type Output = Result<KeyedActors<K, A::Msg>, SpawnError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start())
    }
}

impl<K, A: Actor> fmt::Debug for SpawnKeyedActors<'_, K, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpawnKeyedActors")
            .field("name", &self.name)
            .field("passivate_after", &self.passivate_after)
            .field("max_active", &self.max_active)
            .finish_non_exhaustive()
    }
}

impl System {
    /// Creates a set of [`KeyedActors`] named `name`: one actor per key, spawned on demand.
    /// `factory` builds each actor instance from its key.
    ///
    /// # Errors
    ///
    /// The returned future fails with a [`SpawnError`] if `name` is taken or the system is shutting
    /// down.
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnKeyedActors`].
    ///
    /// # Examples
    ///
    /// See [`KeyedActors`].
    pub fn keyed_actors<K, A: Actor>(
        &self,
        name: impl Into<String>,
        factory: impl Fn(&K) -> A + Send + Sync + 'static,
    ) -> SpawnKeyedActors<'_, K, A> {
        let parent = Arc::clone(self.root());
        let factory = move |key: &K| Instance::Ready(factory(key));
        spawn_keyed_children(parent, Strategy::default, name.into(), factory)
    }

    /// Like [`keyed_actors`](Self::keyed_actors), but `factory` is async and can fail, as for
    /// [`spawn_async`](Self::spawn_async). It receives a clone of the key.
    ///
    /// Each instance is created by a clone of `factory`, so keep shared state in an `Arc`.
    ///
    /// An actor is created by its first message, so every error of `factory` is reported to the
    /// actors' supervisor and logged. The message stays queued while the actor is restarted.
    /// If the actor exceeds the restart limit, an ask fails with
    /// [`AskError::Stopped`](crate::AskError::Stopped).
    ///
    /// # Errors
    ///
    /// Returns the same errors as `keyed_actors`.
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnKeyedActors`].
    pub fn keyed_actors_async<K, A, E, Fut>(
        &self,
        name: impl Into<String>,
        factory: impl FnOnce(K) -> Fut + Clone + Send + Sync + 'static,
    ) -> SpawnKeyedActors<'_, K, A>
    where
        K: Clone,
        A: Actor,
        E: Into<Failure>,
        Fut: Future<Output = Result<A, E>> + Send + 'static,
    {
        let parent = Arc::clone(self.root());
        let factory = move |key: &K| Instance::pending(factory.clone()(key.clone()));
        spawn_keyed_children(parent, Strategy::default, name.into(), factory)
    }
}

impl<A: Actor> Context<A> {
    /// Like [`System::keyed_actors`], but the set of keyed actors is a child of this actor.
    ///
    /// # Errors
    ///
    /// The returned future fails with a [`SpawnError`], as for [`System::keyed_actors`].
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnKeyedActors`].
    pub fn keyed_actors<K, B: Actor>(
        &mut self,
        name: impl Into<String>,
        factory: impl Fn(&K) -> B + Send + Sync + 'static,
    ) -> SpawnKeyedActors<'_, K, B> {
        let parent = Arc::clone(&self.cell) as _;
        let factory = move |key: &K| Instance::Ready(factory(key));
        spawn_keyed_children(parent, A::supervision, name.into(), factory)
    }

    /// Like [`keyed_actors`](Self::keyed_actors), but `factory` is async and can fail, as for
    /// [`spawn_async`](Self::spawn_async). It receives a clone of the key.
    ///
    /// Each instance is created by a clone of `factory`, so keep shared state in an `Arc`.
    ///
    /// An actor is created by its first message, so every error of `factory` is reported to the
    /// actors' supervisor and logged. The message stays queued while the actor is restarted.
    /// If the actor exceeds the restart limit, an ask fails with
    /// [`AskError::Stopped`](crate::AskError::Stopped).
    ///
    /// # Errors
    ///
    /// Returns the same errors as `keyed_actors`.
    ///
    /// # Cancel safety
    ///
    /// See [`SpawnKeyedActors`].
    pub fn keyed_actors_async<K, B, E, Fut>(
        &mut self,
        name: impl Into<String>,
        factory: impl FnOnce(K) -> Fut + Clone + Send + Sync + 'static,
    ) -> SpawnKeyedActors<'_, K, B>
    where
        K: Clone,
        B: Actor,
        E: Into<Failure>,
        Fut: Future<Output = Result<B, E>> + Send + 'static,
    {
        let parent = Arc::clone(&self.cell) as _;
        let factory = move |key: &K| Instance::pending(factory.clone()(key.clone()));
        spawn_keyed_children(parent, A::supervision, name.into(), factory)
    }
}
