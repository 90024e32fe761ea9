//! The receptionist: actors that publish themselves under a typed key, and those who look for them.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use tokio::task::AbortHandle;

use crate::environment::Environment;
use crate::mailbox::Envelope;
use crate::refs::{ActorRef, Permit, Watcher, WatcherId};
use crate::sync::Mutex;
use crate::system::System;
use crate::watch;

/// A name for a kind of service, with the type of its messages; made as a constant.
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
    /// The key of this name. Keys of one name and different message types are different keys.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            _marker: PhantomData,
        }
    }

    /// The name.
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

/// Who is published under a key at one time.
pub struct Listing<M> {
    /// In the order in which they were published.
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

/// All that is published under one key.
struct Service<M> {
    listing: watch::Sender<Listing<M>>,
    state: Mutex<ServiceState>,
}

/// What stands behind a listing. Changes are made one after the other, under its lock.
#[derive(Default)]
struct ServiceState {
    /// The watches of those who are listed, in the order of the listing.
    watches: Vec<WatcherId>,
    /// Who follows the listing, and the tasks that tell them.
    subscriptions: Vec<(WatcherId, AbortHandle)>,
}

/// Publishes and finds actors by key; see [`System::receptionist`].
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
    /// Publishes an actor under a key, until it ends or is withdrawn; a restart does not end it.
    /// One that is published already stays where it is.
    ///
    /// False when the system has 65,536 names already.
    #[must_use = "false means that it is not published"]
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
        // Whoever withdrew it meanwhile found no watch to take back.
        if !service.has_watch(watch) {
            actor.inner().unwatch(watch);
        }
        true
    }

    /// Withdraws an actor from a key; nothing happens when it was not published.
    pub fn deregister<M: Send + 'static>(&self, key: &ServiceKey<M>, actor: &ActorRef<M>) {
        if let Some(service) = self.find_service(key)
            && let Some(watch) = service.remove(|registered, _| registered == actor)
        {
            actor.inner().unwatch(watch);
        }
    }

    /// Who is published under a key now, in the order in which they were published.
    #[must_use]
    pub fn find<M: Send + 'static>(&self, key: &ServiceKey<M>) -> Vec<ActorRef<M>> {
        self.find_service(key)
            .map(|service| service.listing.get().actors)
            .unwrap_or_default()
    }

    /// Tells `subscriber` who is published under a key, now and whenever that changes, until it
    /// ends or unsubscribes. Listings wait for room in its mailbox, whatever its policy: one that
    /// is slow misses those in between, never the last one. Subscribing again, as an actor does
    /// that subscribes in `started`, replaces the subscription: it is told anew.
    ///
    /// False when the system has 65,536 names already, or no runtime.
    #[must_use = "false means that it is not subscribed"]
    pub fn subscribe<M: Send + 'static>(
        &self,
        key: &ServiceKey<M>,
        subscriber: &ActorRef<Listing<M>>,
    ) -> bool {
        let (Some(service), Some(runtime)) =
            (self.get_or_create_service(key), self.environment.runtime())
        else {
            return false;
        };
        let listing = service.listing.subscribe();
        let forward = forward_listings(listing, subscriber.clone());
        let task = self.environment.spawner.spawn(runtime, Box::pin(forward));
        service.replace_subscription(subscriber_id(subscriber), Some(task.abort_handle()));
        true
    }

    /// Tells `subscriber` no more of a key.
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
            let (listing, _) = watch::channel(Listing { actors: Vec::new() });
            let state = Mutex::new(ServiceState::default());
            Arc::new(Service { listing, state })
        })
    }
}

/// Who follows: the way by which it is told.
fn subscriber_id<M: Send + 'static>(subscriber: &ActorRef<M>) -> WatcherId {
    let inner = subscriber.inner();
    WatcherId::new(inner.environment(), inner.id())
}

/// Tells a subscriber each listing for which it has room, until it ends.
async fn forward_listings<M: Send + 'static>(
    mut listing: watch::Receiver<Listing<M>>,
    subscriber: ActorRef<Listing<M>>,
) {
    let forward = async {
        loop {
            let mut permit = Permit::new(&**subscriber.inner());
            if permit.reserve().await.is_err() {
                // It has stopped.
                return;
            }
            let latest = listing.get_and_mark_seen();
            // One that an adapter failed over it would fail over again: the next change is told.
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
    /// Lists an actor, unless it is listed already.
    fn insert(&self, actor: &ActorRef<M>, watch: WatcherId) -> bool {
        let mut state = self.state.lock();
        let mut actors = self.listing.get().actors;
        if actors.contains(actor) {
            return false;
        }
        actors.push(actor.clone());
        state.watches.push(watch);
        let previous = self.listing.replace(Listing { actors });
        drop(state);
        drop(previous);
        true
    }

    /// Takes an actor off the list; its watch is to be taken back.
    fn remove(&self, predicate: impl Fn(&ActorRef<M>, WatcherId) -> bool) -> Option<WatcherId> {
        let mut state = self.state.lock();
        let mut actors = self.listing.get().actors;
        let index =
            (actors.iter().zip(&state.watches)).position(|(actor, id)| predicate(actor, *id))?;
        let removed = actors.remove(index);
        let watch = state.watches.remove(index);
        let previous = self.listing.replace(Listing { actors });
        drop(state);
        // After the lock: they may be the last references to an adapter, with its closure.
        drop((removed, previous));
        Some(watch)
    }

    fn has_watch(&self, watch: WatcherId) -> bool {
        self.state.lock().watches.contains(&watch)
    }

    /// Ends a follower's task, and keeps the one that comes in its place.
    fn replace_subscription(&self, subscriber: WatcherId, task: Option<AbortHandle>) {
        let removed: Vec<_> = {
            let mut state = self.state.lock();
            let is_stale = |entry: &mut (WatcherId, AbortHandle)| {
                entry.0 == subscriber || entry.1.is_finished()
            };
            let removed = state.subscriptions.extract_if(.., is_stale).collect();
            state
                .subscriptions
                .extend(task.map(|task| (subscriber, task)));
            removed
        };
        removed.iter().for_each(|(_, task)| task.abort());
    }
}

impl fmt::Debug for Receptionist {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Receptionist({})", self.environment.name)
    }
}

impl System {
    /// Where actors publish themselves under a [`ServiceKey`] and are found.
    #[must_use]
    pub fn receptionist(&self) -> Receptionist {
        Receptionist {
            environment: Arc::clone(self.environment()),
        }
    }
}
