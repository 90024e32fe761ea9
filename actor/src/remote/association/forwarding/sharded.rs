//! [`ShardedRoute`]: the way to a sharded actor from a member that has not started its type.
//!
//! # Design
//!
//! Such a reference is a key, which any node that routes the type can deliver to. The holder uses
//! the member that has sent it as a relay, and asks the others for a new one when that ends.
//! Routing by itself would compile a router for every message type that can be in a reference.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::mem;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use futures::future::BoxFuture;

use super::Forwarding;
use crate::environment::Environment;
use crate::id::ActorId;
use crate::mailbox::{RefusalReason, Reservation};
use crate::refs::{Watcher, WatcherId};
use crate::remote::association::Association;
use crate::remote::association::drop_barrier::DropBarrier;
use crate::remote::association::hop::Hop;
use crate::remote::association::imports::Import;
use crate::remote::wire::StopMode;
use crate::signal::StopReason;
use crate::sync::Mutex;

/// The bits of a waiting sender's ID below the number of the change in which it began to wait. A
/// `Reservation` has no other room for that, and outlives the relay.
const WAITER_BITS: u32 = 48;

/// The other members of this node's cluster.
pub(in crate::remote) trait Members: Send + Sync {
    fn contains(&self, name: &str) -> bool;

    /// Returns their names, the connected ones first.
    fn names(&self) -> Vec<String>;

    /// Returns the main association with the member `name`, after dialing it if necessary.
    fn connect(&self, name: String) -> BoxFuture<'static, Option<Arc<Association>>>;
}

/// Asks the members for a new relay to one actor.
pub(in crate::remote) type FindRelay =
    Box<dyn Fn(Arc<Forwarding>) -> BoxFuture<'static, Option<Hop>> + Send + Sync>;

/// The routes of a node, by their actor and the fingerprint of their message type. Dropping a route
/// locks the table, so none may be dropped under that lock.
pub(super) type ShardedRoutes = BTreeMap<(ActorId, u64), Weak<ShardedRoute>>;

pub(in crate::remote) struct ShardedRoute {
    pub(in crate::remote) environment: Arc<Environment>,
    /// Has the identity and the watchers. No message is sent through it.
    pub(in crate::remote) import: Arc<Import>,
    forwarding: Weak<Forwarding>,
    find_relay: FindRelay,
    watcher_id: WatcherId,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` during the search for one, and after that has failed.
    relay: Option<Arc<Hop>>,
    /// The number of times that the relay was set or removed.
    changes: u64,
    /// The messages for which credit is reserved on the relay.
    reserved: usize,
    /// The senders that wait for a relay.
    waiters: BTreeMap<u64, Waker>,
    last_waiter: u64,
    /// The requests to stop the actor that wait for a relay.
    stops: Vec<StopMode>,
}

impl Forwarding {
    /// Returns the ID that all references to the sharded actor `key` have on this
    /// node. The secret keeps the sender of a key from choosing it.
    pub(in crate::remote) fn sharded_id(type_secret: u64, key: &str) -> ActorId {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        ActorId::new(hasher.hash_one((type_secret, key)) | 1 << 63)
    }

    /// Returns the secret for the IDs of the sharded actors whose parent has the path `parent`.
    pub(in crate::remote) fn type_secret(&self, parent: &str) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one((self.id_secret, parent))
    }

    /// Returns the route to the sharded actor `id`, which a member has sent with `relay`.
    pub(in crate::remote) fn sharded_route(
        self: &Arc<Self>,
        id: ActorId,
        relay: Hop,
        find_relay: FindRelay,
    ) -> Arc<ShardedRoute> {
        // References to one actor share their route, so that they keep their messages in order.
        let key = (id, relay.import.fingerprint);
        let mut routes = self.sharded_routes.lock();
        let known = routes.get(&key).and_then(Weak::upgrade);
        if let Some(route) = known.as_ref().filter(|route| !route.import.is_terminated()) {
            drop(routes);
            return Arc::clone(route);
        }

        let environment = Arc::clone(&self.environment);
        let route = Arc::new(ShardedRoute {
            import: Arc::new(relay.import.with_id(id)),
            forwarding: Arc::downgrade(self),
            find_relay,
            watcher_id: WatcherId::new(&environment, environment.next_id()),
            environment,
            state: Mutex::default(),
        });
        routes.insert(key, Arc::downgrade(&route));
        drop(routes);

        route.set_relay(relay);
        route
    }
}

impl ShardedRoute {
    fn set_relay(self: &Arc<Self>, relay: Hop) {
        let relay = Arc::new(relay);
        let (waiters, stops) = {
            let mut state = self.state.lock();
            state.relay = Some(Arc::clone(&relay));
            state.changes += 1;
            (mem::take(&mut state.waiters), mem::take(&mut state.stops))
        };

        stops.into_iter().for_each(|mode| relay.stop(mode));
        waiters.into_values().for_each(Waker::wake);

        let route = Arc::downgrade(self);
        relay.import.watch(Watcher {
            id: self.watcher_id,
            callback: Box::new(move |_| {
                if let Some(route) = route.upgrade() {
                    route.replace_ended_relay();
                }
            }),
        });
    }

    /// A sharded actor never terminates, so the end of a relay says nothing about it.
    fn replace_ended_relay(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let Some(ended) = state.relay.take_if(|relay| relay.import.is_terminated()) else {
            return;
        };
        state.changes += 1;
        state.reserved = 0;
        drop(state);

        let reason = ended.import.stop_reason().unwrap_or(StopReason::NodeLost);
        let Some((forwarding, runtime)) = self.forwarding.upgrade().zip(self.environment.runtime())
        else {
            self.give_up(&reason);
            return;
        };

        let search = (self.find_relay)(forwarding);
        let route = Arc::downgrade(self);
        let task = async move {
            match (search.await, route.upgrade()) {
                (Some(relay), Some(route)) => route.set_relay(relay),
                (None, Some(route)) => route.give_up(&reason),
                (_, None) => {}
            }
        };
        self.environment.spawner.spawn(runtime, Box::pin(task));
    }

    fn give_up(&self, reason: &StopReason) {
        self.import.terminate_now(reason);
        let waiters = mem::take(&mut self.state.lock().waiters);
        waiters.into_values().for_each(Waker::wake);
    }

    /// Returns why a message is refused once no relay was found.
    fn refusal(&self) -> Option<RefusalReason> {
        self.import.stop_reason().map(|reason| match reason {
            StopReason::NodeLost => RefusalReason::Unreachable,
            _ => RefusalReason::Stopped,
        })
    }

    pub(in crate::remote) fn relay(&self) -> Option<Arc<Hop>> {
        self.state.lock().relay.clone()
    }

    /// Returns the imports of the routes to the same actor with other message types.
    pub(in crate::remote) fn siblings(&self) -> Vec<Arc<Import>> {
        let Some(forwarding) = self.forwarding.upgrade() else {
            return Vec::new();
        };

        let id = self.import.id;
        let routes = forwarding.sharded_routes.lock();
        let same_actor = routes.range((id, 0)..=(id, u64::MAX));
        let others =
            same_actor.filter(|((_, fingerprint), _)| *fingerprint != self.import.fingerprint);
        let others: Vec<_> = others.filter_map(|(_, route)| route.upgrade()).collect();
        drop(routes);

        others
            .iter()
            .map(|route| Arc::clone(&route.import))
            .collect()
    }

    /// Counts credit that was reserved in the change `changes`, unless the relay has changed since.
    fn count_reservation(&self, changes: u64) -> bool {
        let mut state = self.state.lock();
        let is_current = state.changes == changes;
        state.reserved += usize::from(is_current);
        is_current
    }

    pub(in crate::remote) fn reserve(self: &Arc<Self>) -> Result<(), RefusalReason> {
        loop {
            let state = self.state.lock();
            let Some((relay, changes)) = state.relay.clone().zip(Some(state.changes)) else {
                return Err(self
                    .refusal()
                    .unwrap_or(RefusalReason::Full { may_wait: true }));
            };
            drop(state);

            match relay.import.reserve() {
                Ok(()) if self.count_reservation(changes) => return Ok(()),
                Ok(()) | Err(RefusalReason::Stopped) => self.replace_ended_relay(),
                Err(reason) => return Err(reason),
            }
        }
    }

    pub(in crate::remote) fn poll_reserve(
        self: &Arc<Self>,
        reservation: &mut Reservation,
        cx: &Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        while *reservation != Reservation::Granted {
            let mut state = self.state.lock();
            let changes = state.changes;
            let mut waiting = take_wait(reservation, changes);

            let Some(relay) = state.relay.clone() else {
                if let Some(reason) = self.refusal() {
                    return Poll::Ready(Err(reason));
                }

                state.last_waiter += 1;
                let id = match waiting {
                    Reservation::Waiting(id) => id,
                    _ => state.last_waiter,
                };
                state.waiters.insert(id, cx.waker().clone());
                *reservation = Reservation::Waiting(changes << WAITER_BITS | id);
                return Poll::Pending;
            };
            drop(state);

            match (relay.import.poll_reserve(&mut waiting, cx), waiting) {
                (Poll::Pending, Reservation::Waiting(id)) => {
                    *reservation = Reservation::Waiting(changes << WAITER_BITS | id);
                    return Poll::Pending;
                }
                (Poll::Pending, _) => return Poll::Pending,
                (Poll::Ready(Ok(())), _) if self.count_reservation(changes) => {
                    *reservation = Reservation::Granted;
                }
                (Poll::Ready(Ok(()) | Err(RefusalReason::Stopped)), _) => {
                    self.replace_ended_relay()
                }
                (Poll::Ready(Err(reason)), _) => return Poll::Ready(Err(reason)),
            }
        }

        Poll::Ready(Ok(()))
    }

    pub(in crate::remote) fn release(&self, reservation: &mut Reservation) {
        let mut state = self.state.lock();
        let mut on_relay = if *reservation == Reservation::Granted && state.reserved > 0 {
            state.reserved -= 1;
            mem::take(reservation)
        } else {
            take_wait(reservation, state.changes)
        };

        match (state.relay.clone(), &on_relay) {
            (Some(relay), _) => {
                drop(state);
                relay.import.release(&mut on_relay);
            }
            (None, Reservation::Waiting(id)) => drop(state.waiters.remove(id)),
            (None, _) => {}
        }
    }

    pub(in crate::remote) fn send_reserved(
        &self,
        send: &mut dyn FnMut(&Hop) -> Result<(), RefusalReason>,
    ) -> Result<(), RefusalReason> {
        let mut state = self.state.lock();
        let relay = state.relay.clone().filter(|_| state.reserved > 0);

        // Without credit, the relay has ended since it was reserved.
        let relay = relay.ok_or(RefusalReason::Unreachable)?;
        state.reserved -= 1;
        drop(state);

        send(&relay)
    }

    pub(in crate::remote) fn stop(&self, mode: StopMode) {
        let mut state = self.state.lock();
        if let Some(relay) = state.relay.clone() {
            drop(state);
            relay.stop(mode);
        } else if !state.stops.contains(&mode) {
            state.stops.push(mode);
        }
    }

    pub(in crate::remote) fn flush(&self, barrier: Arc<DropBarrier>) {
        if let Some(relay) = self.relay() {
            relay.flush(barrier);
        }
    }
}

impl Drop for ShardedRoute {
    fn drop(&mut self) {
        if let Some(relay) = self.relay() {
            relay.import.unwatch(self.watcher_id);
        }

        if let Some(forwarding) = self.forwarding.upgrade() {
            let key = (self.import.id, self.import.fingerprint);
            let mut routes = forwarding.sharded_routes.lock();

            // A new route may have taken the place of this one.
            if routes
                .get(&key)
                .is_some_and(|route| route.strong_count() == 0)
            {
                routes.remove(&key);
            }
        }
    }
}

/// Empties `reservation`, and returns the sender's wait if it began in the change `changes`. An
/// earlier one has ended with its relay, or with the search for one.
fn take_wait(reservation: &mut Reservation, changes: u64) -> Reservation {
    match mem::take(reservation) {
        Reservation::Waiting(id) if id >> WAITER_BITS == changes << WAITER_BITS >> WAITER_BITS => {
            Reservation::Waiting(id & ((1 << WAITER_BITS) - 1))
        }
        _ => Reservation::Idle,
    }
}
