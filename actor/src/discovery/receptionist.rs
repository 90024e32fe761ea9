//! The receptionist: a registry of actors by typed service key.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use tokio::task::AbortHandle;

use crate::environment::Environment;
use crate::mailbox::Envelope;
use crate::refs::{ActorRef, Permit, Watcher, WatcherId};
use crate::sync::Mutex;
use crate::system::System;
use crate::watch_channel;

/// A key that identifies a service by name and message type. Usually declared as a `static`.
///
/// ```
/// use greenroom::{Reply, ServiceKey};
///
/// enum StockMsg {
///     Count(String, Reply<u64>),
/// }
///
/// static STOCK: ServiceKey<StockMsg> = ServiceKey::new("stock");
/// # let _ = STOCK.name();
/// ```
pub struct ServiceKey<M> {
    name: &'static str,
    _marker: PhantomData<fn(M)>,
}

impl<M> ServiceKey<M> {
    /// Creates a key. Keys with the same `name` but different message types are distinct.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            _marker: PhantomData,
        }
    }

    /// Returns the key's name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }
}

impl<M> fmt::Debug for ServiceKey<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServiceKey({})", self.name)
    }
}

/// A snapshot of the actors registered under a [`ServiceKey`].
#[non_exhaustive]
pub struct Listing<M> {
    /// The actors, in registration order.
    pub actors: Vec<ActorRef<M>>,
}

impl<M> Clone for Listing<M> {
    fn clone(&self) -> Self {
        Self {
            actors: self.actors.clone(),
        }
    }
}

impl<M> fmt::Debug for Listing<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listing")
            .field("actors", &self.actors)
            .finish()
    }
}

/// The registrations and subscriptions of one key.
struct Service<M> {
    listing: watch_channel::Sender<Listing<M>>,
    state: Mutex<ServiceState>,
}

/// The death watches and subscribers of one service key. The lock around this state also serializes
/// updates of the key's listing (its registered actors).
#[derive(Default)]
struct ServiceState {
    /// The death watch on each registered actor, in the same order as the listing.
    watches: Vec<WatcherId>,
    /// The subscribers, each with the task that forwards listings to it.
    subscriptions: Vec<(WatcherId, AbortHandle)>,
}

/// A registry in which actors are registered and found by [`ServiceKey`]. See
/// [`System::receptionist`].
///
/// ```
/// use greenroom::{ServiceKey, prelude::*};
/// # struct Echo;
/// # #[actor] impl Echo { #[message] fn say(&mut self, n: u32) -> u32 { n } }
///
/// static ECHOES: ServiceKey<EchoMsg> = ServiceKey::new("echoes");
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let system = System::new("demo");
///
/// let echo = system.spawn("echo", || Echo).await?;
/// assert!(system.receptionist().register(&ECHOES, &echo));
/// assert_eq!(system.receptionist().find(&ECHOES), [echo]);
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[doc(alias = "Registry", alias = "pg")]
pub struct Receptionist {
    environment: Arc<Environment>,
}

impl Receptionist {
    /// Registers `actor` under `key` until it terminates or is deregistered.
    ///
    /// The registration survives restarts. Registering the same actor again has no effect.
    ///
    /// Returns `false` if `key` is new and the system has reached its limit of 65,536 service keys
    /// and topics.
    #[must_use = "`false` means that the actor was not registered"]
    pub fn register<M: Send + 'static>(&self, key: &ServiceKey<M>, actor: &ActorRef<M>) -> bool {
        let Some(service) = self.get_or_create_service(key) else {
            return false;
        };

        let watch = WatcherId::new(&self.environment, self.environment.next_id());
        if !service.insert(actor, watch) {
            return true;
        }

        let weak_service: Weak<Service<M>> = Arc::downgrade(&service);
        let on_terminated = move |_| {
            if let Some(service) = weak_service.upgrade() {
                service.remove(|_, id| id == watch);
            }
        };
        actor.inner().watch(Watcher {
            id: watch,
            callback: Box::new(on_terminated),
        });

        // A concurrent `deregister` may have run before the watch was installed.
        if !service.has_watch(watch) {
            actor.inner().unwatch(watch);
        }

        true
    }

    /// Removes `actor` from `key`. Does nothing if it is not registered.
    pub fn deregister<M: Send + 'static>(&self, key: &ServiceKey<M>, actor: &ActorRef<M>) {
        if let Some(service) = self.find_service(key)
            && let Some(watch) = service.remove(|registered, _| registered == actor)
        {
            actor.inner().unwatch(watch);
        }
    }

    /// Returns the actors currently registered under `key`, in registration order.
    #[must_use]
    pub fn find<M: Send + 'static>(&self, key: &ServiceKey<M>) -> Vec<ActorRef<M>> {
        self.find_service(key)
            .map(|service| service.listing.get().actors)
            .unwrap_or_default()
    }

    /// Sends `subscriber` the listing of `key`, now and after every change, until it terminates or
    /// unsubscribes.
    ///
    /// Listings wait for mailbox capacity regardless of the overflow policy. A slow subscriber may
    /// skip intermediate listings, but always receives the latest one. Subscribing again, for
    /// example in `started` after a restart, replaces the subscription and sends the current
    /// listing again.
    ///
    /// Returns `false` if the system has no runtime, or if `key` is new and the system has reached
    /// its limit of 65,536 service keys and topics.
    #[must_use = "`false` means that the subscription was not created"]
    pub fn subscribe<M: Send + 'static>(
        &self,
        key: &ServiceKey<M>,
        subscriber: &ActorRef<Listing<M>>,
    ) -> bool {
        let service = self.get_or_create_service(key);
        let runtime = self.environment.runtime();
        let Some((service, runtime)) = service.zip(runtime) else {
            return false;
        };

        let listing = service.listing.subscribe();
        let forward = forward_listings(listing, subscriber.clone());
        let task = self.environment.spawner.spawn(runtime, Box::pin(forward));
        service.replace_subscription(subscriber_id(subscriber), Some(task.abort_handle()));

        true
    }

    /// Stops sending listings of `key` to `subscriber`.
    pub fn unsubscribe<M: Send + 'static>(
        &self,
        key: &ServiceKey<M>,
        subscriber: &ActorRef<Listing<M>>,
    ) {
        if let Some(service) = self.find_service(key) {
            service.replace_subscription(subscriber_id(subscriber), None);
        }
    }

    fn find_service<M: Send + 'static>(&self, key: &ServiceKey<M>) -> Option<Arc<Service<M>>> {
        self.environment.services.get(key.name)
    }

    fn get_or_create_service<M: Send + 'static>(
        &self,
        key: &ServiceKey<M>,
    ) -> Option<Arc<Service<M>>> {
        self.environment.services.get_or_insert_with(key.name, || {
            let (listing, _) = watch_channel::channel(Listing { actors: Vec::new() });
            let state = Mutex::new(ServiceState::default());
            Arc::new(Service { listing, state })
        })
    }
}

/// Identifies a subscriber by its reference, so each adapter of an actor counts separately.
fn subscriber_id<M: Send + 'static>(subscriber: &ActorRef<M>) -> WatcherId {
    let inner = subscriber.inner();
    WatcherId::new(inner.environment(), inner.id())
}

/// Sends `subscriber` the latest listing whenever it has changed and the mailbox has capacity,
/// until the subscriber terminates.
async fn forward_listings<M: Send + 'static>(
    mut listing: watch_channel::Receiver<Listing<M>>,
    subscriber: ActorRef<Listing<M>>,
) {
    let forward = async {
        loop {
            let mut permit = Permit::new(&**subscriber.inner());
            if permit.reserve().await.is_err() {
                // The subscriber has stopped.
                return;
            }

            let latest = listing.get_and_mark_seen();
            // No retry: an adapter that failed to convert this listing would fail again.
            drop(permit.push(Envelope::new(latest)));

            if listing.changed().await.is_err() {
                return;
            }
        }
    };

    let terminated = subscriber.terminated();
    futures::future::select(std::pin::pin!(terminated), std::pin::pin!(forward)).await;
}

impl<M: Send + 'static> Service<M> {
    /// Adds `actor` to the listing. Returns `false` if it is already listed.
    fn insert(&self, actor: &ActorRef<M>, watch: WatcherId) -> bool {
        let mut state = self.state.lock();
        let mut actors = self.listing.get().actors;
        if actors.contains(actor) {
            return false;
        }

        actors.push(actor.clone());
        state.watches.push(watch);
        let previous = self.listing.replace(Listing { actors });

        // Drop outside the lock, as in `remove`.
        drop(state);
        drop(previous);

        true
    }

    /// Removes the first matching actor and returns its watch, for the caller to cancel.
    fn remove(&self, predicate: impl Fn(&ActorRef<M>, WatcherId) -> bool) -> Option<WatcherId> {
        let mut state = self.state.lock();
        let mut actors = self.listing.get().actors;
        let index = actors
            .iter()
            .zip(&state.watches)
            .position(|(actor, id)| predicate(actor, *id))?;

        let removed = actors.remove(index);
        let watch = state.watches.remove(index);
        let previous = self.listing.replace(Listing { actors });
        drop(state);

        // Drop outside the lock: the last reference to an adapter also drops a user closure.
        drop((removed, previous));
        Some(watch)
    }

    fn has_watch(&self, watch: WatcherId) -> bool {
        self.state.lock().watches.contains(&watch)
    }

    /// Replaces the forwarding task of `subscriber` with `task` and aborts the old one. Also
    /// removes finished tasks.
    fn replace_subscription(&self, subscriber: WatcherId, task: Option<AbortHandle>) {
        let removed: Vec<_> = {
            let mut state = self.state.lock();
            let removed = state
                .subscriptions
                .extract_if(.., |(id, task)| *id == subscriber || task.is_finished())
                .collect();
            if let Some(task) = task {
                state.subscriptions.push((subscriber, task));
            }
            removed
        };

        for (_, task) in &removed {
            task.abort();
        }
    }
}

impl fmt::Debug for Receptionist {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Receptionist({})", self.environment.name)
    }
}

impl System {
    /// Returns the receptionist, which registers and finds actors by [`ServiceKey`].
    #[must_use]
    pub fn receptionist(&self) -> Receptionist {
        Receptionist {
            environment: Arc::clone(self.environment()),
        }
    }
}
