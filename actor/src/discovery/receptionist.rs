//! The receptionist: a registry of actors by typed service key.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use super::journal::Journal;
use super::roster::{Identity, Source};
use super::service::Service;
use crate::environment::Environment;
use crate::mailbox::Envelope;
use crate::refs::{ActorRef, Permit};
use crate::system::System;
use crate::watch_channel;

/// A subscriber gets its next listing after one millisecond for this many actors in the last one.
/// A listing copies them all, so one for each of many registrations would take quadratic time.
const LISTED_ACTORS_PER_MILLISECOND: u64 = 1_000;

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

/// Follows a key for a caller that needs its actors less often than they change. Unlike a
/// subscription, it costs nothing in between.
#[doc(hidden)]
pub struct ListingReader<M> {
    service: Arc<Service<M>>,
    /// `None` until the first listing has been read.
    changes: Option<watch_channel::Receiver<()>>,
}

impl<M: Send + 'static> ListingReader<M> {
    /// Returns the registered actors, unless they are the same as in the last call.
    pub fn read_if_changed(&mut self) -> Option<Vec<ActorRef<M>>> {
        // In this order, so that a change in between leads to another listing.
        match &mut self.changes {
            None => self.changes = Some(self.service.registrations.changes()),
            Some(changes) if changes.has_changed() => changes.get_and_mark_seen(),
            Some(_) => return None,
        }
        Some(self.service.actors())
    }
}

impl<M> fmt::Debug for ListingReader<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ListingReader({})", self.service.name())
    }
}

/// A registry in which actors are registered and found by [`ServiceKey`]. See
/// [`System::receptionist`].
///
/// Registrations and subscriptions survive restarts. The [adapters](crate::Context::adapt) that a
/// `started` hook registers replace those that the previous instance's hook has registered under
/// keys of the same message type, without a gap. So do the adapters that it subscribes.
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
#[doc(alias = "Registry")]
pub struct Receptionist {
    environment: Arc<Environment>,
}

impl Receptionist {
    /// Registers `actor` under `key` until it terminates or is deregistered.
    ///
    /// Registering the same actor again has no effect.
    ///
    /// Returns `false` if `key` is new and the system has reached its limit of 65,536 service keys
    /// and topics in use. A key is freed when it has neither an actor nor a subscriber.
    #[must_use = "`false` means that the actor was not registered"]
    pub fn register<M: Send + 'static>(&self, key: &ServiceKey<M>, actor: &ActorRef<M>) -> bool {
        let Some(service) = self.get_or_create_service(key) else {
            return false;
        };

        service.register(actor, Source::ThisNode);
        true
    }

    /// Removes `actor` from `key`. Does nothing if it is not registered.
    pub fn deregister<M: Send + 'static>(&self, key: &ServiceKey<M>, actor: &ActorRef<M>) {
        if let Some(service) = self.find_service(key) {
            service.registrations.leave(Identity::of(&**actor.inner()));
        }
    }

    /// Returns the actors currently registered under `key`, in registration order.
    #[must_use]
    pub fn find<M: Send + 'static>(&self, key: &ServiceKey<M>) -> Vec<ActorRef<M>> {
        self.find_service(key)
            .map(|service| service.actors())
            .unwrap_or_default()
    }

    /// Sends `subscriber` the listing of `key`, now and after every change, until it terminates or
    /// unsubscribes.
    ///
    /// Listings wait for mailbox capacity regardless of the overflow policy. A subscriber may skip
    /// intermediate listings if it is slow or they have thousands of actors, but always receives
    /// the latest one. Subscribing again, for example in `started` after a restart, replaces the
    /// subscription and sends the current listing again.
    ///
    /// Returns `false` if the system has no runtime, or if `key` is new and the system has reached
    /// its limit of 65,536 service keys and topics.
    #[must_use = "`false` means that the subscription was not created"]
    pub fn subscribe<M: Send + 'static>(
        &self,
        key: &ServiceKey<M>,
        subscriber: &ActorRef<Listing<M>>,
    ) -> bool {
        let Some(service) = self.get_or_create_service(key) else {
            return false;
        };

        let listings = Box::pin(Arc::clone(&service).forward_listings(subscriber.clone()));
        service.subscribe(&self.environment, &subscriber.to_any_actor(), listings)
    }

    /// Stops sending listings of `key` to `subscriber`.
    pub fn unsubscribe<M: Send + 'static>(
        &self,
        key: &ServiceKey<M>,
        subscriber: &ActorRef<Listing<M>>,
    ) {
        if let Some(service) = self.find_service(key) {
            let identity = Identity::of(&**subscriber.inner());
            service.subscriptions.leave(identity);
        }
    }

    /// Returns a reader of `key`, unless that is new and the system has reached its limit.
    #[doc(hidden)]
    #[must_use]
    pub fn reader<M: Send + 'static>(&self, key: &ServiceKey<M>) -> Option<ListingReader<M>> {
        Some(ListingReader {
            service: self.get_or_create_service(key)?,
            changes: None,
        })
    }

    fn find_service<M: Send + 'static>(&self, key: &ServiceKey<M>) -> Option<Arc<Service<M>>> {
        self.environment.services.get(key.name)
    }

    pub(crate) fn get_or_create_service<M: Send + 'static>(
        &self,
        key: &ServiceKey<M>,
    ) -> Option<Arc<Service<M>>> {
        let create = |name| Service::new(name, Journal::new());
        self.environment.services.open(key.name, create)
    }
}

impl<M: Send + 'static> Service<M> {
    /// Sends `subscriber` the latest listing whenever it has changed and the mailbox has capacity,
    /// until the subscriber stops.
    async fn forward_listings(self: Arc<Self>, subscriber: ActorRef<Listing<M>>) {
        let mut changes = self.registrations.changes();
        loop {
            let mut permit = Permit::new(&**subscriber.inner());
            if permit.reserve().await.is_err() {
                return;
            }

            // In this order, so that a change in between leads to another listing.
            changes.get_and_mark_seen();
            let actors = self.actors();
            let pause = Duration::from_millis(actors.len() as u64 / LISTED_ACTORS_PER_MILLISECOND);

            // No retry: an adapter that failed to convert this listing would fail again.
            drop(permit.push(Envelope::new(Listing { actors })));

            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }

            if changes.changed().await.is_err() {
                return;
            }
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
