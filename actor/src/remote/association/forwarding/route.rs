//! [`Route`]: the way to an actor whose host was not connected when its reference arrived.

use std::mem;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};

use bytes::Bytes;

use super::Forwarding;
use super::claims::Start;
use super::introductions::Origin;
use crate::environment::Environment;
use crate::mailbox::{RefusalReason, Reservation};
use crate::refs::{Watcher, WatcherId};
use crate::remote::association::Association;
use crate::remote::association::drop_barrier::DropBarrier;
use crate::remote::association::hop::Hop;
use crate::remote::association::imports::{Import, ImportTable};
use crate::remote::wire::{Header, Packet, StopMode};
use crate::signal::StopReason;
use crate::sync::Mutex;

/// Marks the ID of a sender that waits for the relay's credit. A `Reservation` has no other room
/// for that, and outlives the switch.
const WAITS_FOR_RELAY: u64 = 1 << 63;

/// The way to an actor: through a relay at first, and directly once its host is connected. If the
/// relay ends before that, senders wait.
///
/// No lock is held while an import wakes a sender, which can be the inbound queue of another relay,
/// and then calls this route again.
pub(in crate::remote) struct Route {
    pub(in crate::remote) environment: Arc<Environment>,
    /// The import for the direct path, which has the watchers from the start.
    pub(in crate::remote) import: Arc<Import>,
    direct: OnceLock<Hop>,
    /// The import of the relay, where senders may still wait after the route has left it.
    relay_import: Arc<Import>,
    forwarding: Weak<Forwarding>,
    state: Mutex<State>,
}

struct State {
    relay: Option<Arc<Relay>>,
    /// The messages for which credit is reserved on the relay.
    reserved: usize,
    start: Start,
    /// The requests to stop the actor, which only its host can decide.
    stops: Vec<StopMode>,
}

/// The hop to the forwarder. Each send holds it, so it is dropped after the last relayed message.
struct Relay {
    hop: Arc<Hop>,
    /// The ID under which the route watches the relay.
    watcher_id: WatcherId,
    /// Opens the direct path.
    opener: OnceLock<Arc<DropBarrier>>,
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.hop.import.unwatch(self.watcher_id);

        if let Some(opener) = self.opener.take() {
            self.hop.flush(opener);
        }
    }
}

/// The part of leaving a relay that must happen outside all locks.
#[must_use]
struct LeftRelay {
    relay: Arc<Relay>,
    reserved: usize,
}

impl LeftRelay {
    fn finish(self) {
        let import = &self.relay.hop.import;
        for _ in 0..self.reserved {
            import.release(&mut Reservation::Granted);
        }

        import.wake_waiters();
    }
}

/// The part of a switch to the direct path that must happen outside all locks.
#[must_use]
pub(super) struct Switch {
    route: Arc<Route>,
    left: Option<LeftRelay>,
    start: Start,
    stops: Vec<StopMode>,
}

impl Switch {
    pub(super) fn finish(self) {
        let direct = self.route.direct().expect("the route has switched");

        if self.start == Start::OnOpen {
            // The clone keeps the export from being released before it is opened.
            let direct = direct.clone();
            let opener = DropBarrier::new(move || {
                let header = Header::Open(direct.import.export_id);
                direct.association.send(Packet::new(header, Bytes::new()));
            });

            if let Some(left) = &self.left {
                left.relay.opener.get_or_init(|| opener);
            }
        }

        for mode in self.stops {
            direct.stop(mode);
        }

        direct.import.admit_waiters();
        if let Some(left) = self.left {
            left.finish();
        }
    }
}

impl Route {
    /// Creates a route through `relay`, which the caller must then [watch](Self::watch_relay).
    pub(super) fn new(forwarding: &Arc<Forwarding>, import: Import, relay: Hop) -> Arc<Self> {
        // Senders wait here if the relay ends before the host is connected.
        import.set_backpressure(true);

        let environment = Arc::clone(&forwarding.environment);
        let relay = Relay {
            hop: Arc::new(relay),
            watcher_id: WatcherId::new(&environment, environment.next_id()),
            opener: OnceLock::new(),
        };

        Arc::new(Self {
            environment,
            import: Arc::new(import),
            direct: OnceLock::new(),
            relay_import: Arc::clone(&relay.hop.import),
            forwarding: Arc::downgrade(forwarding),
            state: Mutex::new(State {
                relay: Some(Arc::new(relay)),
                reserved: 0,
                start: Start::AtOnce,
                stops: Vec::new(),
            }),
        })
    }

    pub(super) fn watch_relay(self: &Arc<Self>) {
        let Some(relay) = self.relay() else { return };

        let route = Arc::downgrade(self);
        self.relay_import.watch(Watcher {
            id: relay.watcher_id,
            callback: Box::new(move |_| {
                if let Some(route) = route.upgrade() {
                    route.leave_ended_relay();
                }
            }),
        });
    }

    pub(in crate::remote) fn origin(&self) -> &Origin {
        let origin = self.import.origin.as_ref();
        origin.expect("a route leads to a granted actor")
    }

    pub(in crate::remote) fn direct(&self) -> Option<&Hop> {
        self.direct.get()
    }

    fn relay(&self) -> Option<Arc<Relay>> {
        match self.direct() {
            Some(_) => None,
            None => self.state.lock().relay.clone(),
        }
    }

    pub(in crate::remote) fn is_reachable(&self) -> bool {
        self.relay().is_some() || self.direct().is_some()
    }

    /// Returns the imports of the other routes to the same actor.
    pub(in crate::remote) fn siblings(&self) -> Vec<Arc<Import>> {
        let forwarding = self.forwarding.upgrade();
        forwarding.map_or_default(|forwarding| forwarding.siblings(&self.import))
    }

    /// Claims the actor on `association`, whose table of imports is locked.
    pub(super) fn switch(
        self: Arc<Self>,
        association: &Arc<Association>,
        imports: &mut ImportTable,
    ) -> Switch {
        let mut state = self.state.lock();
        let left = self.take_relay(&mut state);
        let start = state.start;
        let stops = mem::take(&mut state.stops);

        let relay = left.as_ref().map(|left| Arc::clone(&left.relay.hop));
        let direct = association.claim(imports, &self.import, relay, start);
        let is_first = self.direct.set(direct).is_ok();
        debug_assert!(is_first, "a route switches once");
        drop(state);

        Switch {
            route: self,
            left,
            start,
            stops,
        }
    }

    /// Stops using the relay, and moves the credit that senders have reserved to the direct path.
    fn take_relay(&self, state: &mut State) -> Option<LeftRelay> {
        let relay = state.relay.take()?;
        let reserved = mem::take(&mut state.reserved);
        self.import.take_over_reservations(reserved as u64);

        Some(LeftRelay { relay, reserved })
    }

    /// Leaves the relay if its actor has terminated, or its node is gone.
    fn leave_ended_relay(&self) {
        let Some(reason) = self.relay_import.stop_reason() else {
            return;
        };
        let Some(left) = self.take_relay(&mut self.state.lock()) else {
            return;
        };

        // A lost node on the way says nothing about the actor.
        let may_be_alive = matches!(reason, StopReason::NodeLost);
        let has_ended = match self.forwarding.upgrade() {
            Some(forwarding) if may_be_alive => {
                forwarding.handle_relay_lost(&self.import);
                false
            }
            Some(forwarding) => forwarding.remove_route(&self.import),
            None => true,
        };

        if has_ended {
            let association = &left.relay.hop.association;
            association.terminate_import(&self.import, &reason);
        }
        left.finish();
    }

    /// Ends a route that was removed from the table, because its host cannot be reached.
    pub(super) fn give_up(&self) {
        let left = self.take_relay(&mut self.state.lock());
        self.import.terminate_now(&StopReason::NodeLost);

        if let Some(left) = left {
            left.finish();
        }
    }

    /// Returns why a message is refused, given the reason of the direct path.
    fn refusal(&self, reason: RefusalReason) -> RefusalReason {
        let has_given_up = reason == RefusalReason::Stopped
            && self.direct().is_none()
            && matches!(self.import.stop_reason(), Some(StopReason::NodeLost));

        if has_given_up {
            RefusalReason::Unreachable
        } else {
            reason
        }
    }

    /// Returns whether the route still uses the relay. If so, it counts the relay's `reservation`.
    fn keep_on_relay(&self, reservation: &Reservation) -> bool {
        let mut state = self.state.lock();
        let is_relayed = state.relay.is_some();
        if is_relayed && *reservation == Reservation::Granted {
            state.reserved += 1;
        }

        is_relayed
    }

    pub(in crate::remote) fn reserve(&self) -> Result<(), RefusalReason> {
        if self.relay().is_some() {
            match self.relay_import.reserve() {
                Ok(()) if self.keep_on_relay(&Reservation::Granted) => return Ok(()),
                Ok(()) => self.relay_import.release(&mut Reservation::Granted),
                Err(RefusalReason::Stopped) => self.leave_ended_relay(),
                Err(reason) => return Err(reason),
            }
        }

        self.import.reserve().map_err(|reason| self.refusal(reason))
    }

    pub(in crate::remote) fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        let mut on_relay = take_wait_for_relay(reservation);

        if self.relay().is_some() {
            if *reservation == Reservation::Granted {
                return Poll::Ready(Ok(()));
            }

            match self.relay_import.poll_reserve(&mut on_relay, cx) {
                Poll::Ready(Err(_)) => self.leave_ended_relay(),
                poll if self.keep_on_relay(&on_relay) => {
                    *reservation = match on_relay {
                        Reservation::Waiting(id) => Reservation::Waiting(id | WAITS_FOR_RELAY),
                        granted => granted,
                    };
                    return poll;
                }
                _ => {}
            }
        }

        if on_relay != Reservation::Idle {
            self.relay_import.release(&mut on_relay);
        }

        let poll = self.import.poll_reserve(reservation, cx);
        poll.map_err(|reason| self.refusal(reason))
    }

    pub(in crate::remote) fn release(&self, reservation: &mut Reservation) {
        let mut on_relay = take_wait_for_relay(reservation);

        if *reservation == Reservation::Granted && self.direct().is_none() {
            let mut state = self.state.lock();
            if state.relay.is_some() {
                state.reserved -= 1;
                on_relay = mem::take(reservation);
            }
        }

        match on_relay {
            Reservation::Idle => self.import.release(reservation),
            _ => self.relay_import.release(&mut on_relay),
        }
    }

    pub(in crate::remote) fn send_reserved(
        &self,
        send: &mut dyn FnMut(&Hop) -> Result<(), RefusalReason>,
    ) -> Result<(), RefusalReason> {
        if self.direct().is_none() {
            let mut state = self.state.lock();
            if let Some(relay) = state.relay.clone() {
                state.reserved -= 1;
                state.start = Start::OnOpen;
                drop(state);

                return send(&relay.hop);
            }
        }

        if let Some(direct) = self.direct() {
            return send(direct);
        }

        // The relay has ended since the credit was reserved.
        self.import.release(&mut Reservation::Granted);
        if self.import.is_terminated() {
            Err(self.refusal(RefusalReason::Stopped))
        } else {
            Err(RefusalReason::Unreachable)
        }
    }

    pub(in crate::remote) fn stop(&self, mode: StopMode) {
        let mut state = self.state.lock();
        if let Some(direct) = self.direct() {
            drop(state);
            direct.stop(mode);
        } else if !state.stops.contains(&mode) {
            state.stops.push(mode);
        }
    }

    pub(in crate::remote) fn flush(&self, barrier: Arc<DropBarrier>) {
        if let Some(relay) = self.relay() {
            relay.hop.flush(barrier);
        } else if let Some(direct) = self.direct() {
            direct.flush(barrier);
        }
    }
}

impl Drop for Route {
    fn drop(&mut self) {
        if self.direct().is_none()
            && let Some(forwarding) = self.forwarding.upgrade()
        {
            forwarding.remove_route(&self.import);
        }
    }
}

/// Takes the sender's wait for the relay out of `reservation`. Returns `Idle` if it has none.
fn take_wait_for_relay(reservation: &mut Reservation) -> Reservation {
    match *reservation {
        Reservation::Waiting(id) if id & WAITS_FOR_RELAY != 0 => {
            *reservation = Reservation::Idle;
            Reservation::Waiting(id & !WAITS_FOR_RELAY)
        }
        _ => Reservation::Idle,
    }
}
