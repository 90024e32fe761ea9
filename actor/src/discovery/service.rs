//! [`Service`]: the actors that are listed under one name.

use std::marker::PhantomData;
use std::sync::Arc;

use futures::channel::oneshot;
use futures::future::{BoxFuture, select};

use super::fan_out::Destination;
use super::journal::Journal;
#[cfg(feature = "remote")]
use super::roster::Retracted;
use super::roster::{Identity, MemberKey, Roster, Source};
use crate::environment::Environment;
use crate::refs::{ActorRef, AnyActor};
use crate::service_registry::Name;

/// The registrations and subscriptions of one key or group. It lives for as long as it has any.
pub(crate) struct Service<M> {
    name: Name,
    pub(super) registrations: Arc<Roster>,
    pub(super) subscriptions: Arc<Roster>,
    _message: PhantomData<fn(M)>,
}

/// What a service stores for a registered actor.
pub(crate) struct Registration<M> {
    pub(crate) actor: ActorRef<M>,
    pub(crate) service: Arc<Service<M>>,
    /// Where the broadcasts of a group go.
    pub(super) destination: Destination<M>,
}

/// What a service stores for a subscriber: the ties to the task that tells it of changes.
struct Subscription<M> {
    /// Dropping this ends the task.
    cancel: oneshot::Sender<()>,
    /// Completes when the task has ended.
    ended: oneshot::Receiver<()>,
    _service: Arc<Service<M>>,
}

impl<M> Subscription<M> {
    /// Ends the task, and returns a future that completes when it has ended.
    fn cancel(self) -> oneshot::Receiver<()> {
        drop(self.cancel);
        self.ended
    }
}

impl<M> Service<M> {
    pub(crate) fn name(&self) -> &str {
        self.name.as_str()
    }
}

impl<M: Send + 'static> Service<M> {
    /// Creates a service that records in `journal` what is registered on this node.
    pub(super) fn new(name: Name, journal: Arc<Journal<MemberKey>>) -> Self {
        Self {
            name,
            registrations: Roster::with_journal(journal),
            subscriptions: Roster::new(),
            _message: PhantomData,
        }
    }

    #[cfg(feature = "remote")]
    pub(crate) fn journal(&self) -> &Arc<Journal<MemberKey>> {
        let journal = self.registrations.journal();
        journal.expect("the registrations have a journal")
    }

    /// Lists `actor` on behalf of `source`.
    pub(crate) fn register(self: &Arc<Self>, actor: &ActorRef<M>, source: Source) {
        let identity = Identity::of(&**actor.inner());
        let registration = Box::new(Registration {
            actor: actor.clone(),
            service: Arc::clone(self),
            destination: Destination::of(actor),
        });
        self.registrations
            .join_for(source, identity, &actor.to_any_actor(), registration);
    }

    #[cfg(feature = "remote")]
    pub(crate) fn lists(&self, actor: &ActorRef<M>) -> bool {
        let identity = Identity::of(&**actor.inner());
        let found = self
            .registrations
            .select(identity, |_: &Registration<M>| ());
        found.is_some()
    }

    /// Undoes the registration of `actor` by `source`. It stays listed if it has another source.
    #[cfg(feature = "remote")]
    pub(crate) fn retract(&self, actor: &ActorRef<M>, source: &Source) -> Retracted {
        let identity = Identity::of(&**actor.inner());
        self.registrations.retract(identity, source)
    }

    /// Removes `actor`, and asks the peers that have registered it to do the same.
    pub(crate) fn evict(&self, actor: &ActorRef<M>) {
        self.registrations.evict(Identity::of(&**actor.inner()));
    }

    /// Runs `notify` until `subscriber` terminates, unsubscribes or subscribes again. Returns
    /// `false` if the system has no runtime.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        environment: &Environment,
        subscriber: &Arc<dyn AnyActor>,
        notify: BoxFuture<'static, ()>,
    ) -> bool {
        let Some(runtime) = environment.runtime() else {
            return false;
        };

        let (cancel, canceled) = oneshot::channel();
        let (running, ended) = oneshot::channel::<()>();
        let subscription = Box::new(Subscription {
            cancel,
            ended,
            _service: Arc::clone(self),
        });

        let identity = Identity::of(&**subscriber);
        let replaced = self.subscriptions.join(identity, subscriber, subscription);
        let replaced = replaced.and_then(|details| details.downcast::<Subscription<M>>().ok());
        let previous_task = replaced.map(|subscription| subscription.cancel());

        let task = async move {
            // On another thread, it could otherwise send an older message after a newer one.
            if let Some(previous_task) = previous_task {
                previous_task.await.ok();
            }

            select(canceled, notify).await;
            drop(running);
        };
        drop(environment.spawner.spawn(runtime, Box::pin(task)));

        true
    }

    pub(super) fn actors(&self) -> Vec<ActorRef<M>> {
        self.registrations
            .collect(|_, registration: &Registration<M>| registration.actor.clone())
    }
}

impl<M: Send + 'static> Registration<M> {
    /// Returns the registration that an entry of a journal stands for, unless it has ended.
    pub(crate) fn find(key: &MemberKey) -> Option<Self> {
        key.select(|registration: &Self| Self {
            actor: registration.actor.clone(),
            service: Arc::clone(&registration.service),
            destination: registration.destination.clone(),
        })
    }
}
