//! [`Target`]: where the messages of a received reference go.

use std::sync::Arc;
use std::task::{Context, Poll};

use super::MAX_ACTORS_FOR_MEMBERS;
use super::drop_barrier::DropBarrier;
use super::forwarding::route::Route;
use super::forwarding::sharded::ShardedRoute;
use super::hop::Hop;
use super::imports::Import;
use crate::environment::Environment;
use crate::mailbox::{RefusalReason, Reservation};
use crate::remote::wire::StopMode;

/// Where the messages of a received reference go.
#[derive(Clone)]
pub(in crate::remote) enum Target {
    /// To the peer that has exported the actor.
    Direct(Hop),
    /// Through the node that has forwarded the reference, until the actor's node is connected.
    Forwarded(Arc<Route>),
    /// Through any member that routes to the sharded actor.
    Sharded(Arc<ShardedRoute>),
}

impl Target {
    /// Returns the import that has the actor's identity and its watchers.
    pub(in crate::remote) fn import(&self) -> &Arc<Import> {
        match self {
            Self::Direct(hop) => &hop.import,
            Self::Forwarded(route) => &route.import,
            Self::Sharded(route) => &route.import,
        }
    }

    /// Returns the hop to the actor's node, unless the messages are still relayed.
    pub(in crate::remote) fn direct(&self) -> Option<&Hop> {
        match self {
            Self::Direct(hop) => Some(hop),
            Self::Forwarded(route) => route.direct(),
            Self::Sharded(_) => None,
        }
    }

    pub(in crate::remote) fn environment(&self) -> &Arc<Environment> {
        match self {
            Self::Direct(hop) => &hop.association.environment,
            Self::Forwarded(route) => &route.environment,
            Self::Sharded(route) => &route.environment,
        }
    }

    /// Returns the name of the actor's node, unless it has no fixed one.
    pub(in crate::remote) fn node_name(&self) -> Option<&str> {
        match self {
            Self::Direct(hop) => Some(hop.association.config.peer_name.as_str()),
            Self::Forwarded(route) => Some(&route.origin().host.process.name),
            Self::Sharded(_) => None,
        }
    }

    /// Returns the imports of the same actor that other references use.
    pub(in crate::remote) fn siblings(&self) -> Vec<Arc<Import>> {
        match (self.direct(), self) {
            (Some(hop), _) => hop.association.imports.lock().siblings(&hop.import),
            (None, Self::Forwarded(route)) => route.siblings(),
            (None, Self::Sharded(route)) => route.siblings(),
            (None, Self::Direct(_)) => unreachable!("a direct target has a hop"),
        }
    }

    /// Returns whether the actor's node can be told of another member of a group or listing.
    pub(in crate::remote) fn has_room_for_members(&self) -> bool {
        let exported = |hop: &Hop| hop.association.exports.lock().len();
        self.direct().map_or(0, exported) < MAX_ACTORS_FOR_MEMBERS
    }

    pub(in crate::remote) fn is_reachable(&self) -> bool {
        match self {
            Self::Direct(_) => true,
            Self::Forwarded(route) => route.is_reachable(),
            Self::Sharded(route) => route.relay().is_some(),
        }
    }

    pub(in crate::remote) fn reserve(&self) -> Result<(), RefusalReason> {
        match self {
            Self::Direct(hop) => hop.import.reserve(),
            Self::Forwarded(route) => route.reserve(),
            Self::Sharded(route) => route.reserve(),
        }
    }

    pub(in crate::remote) fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        match self {
            Self::Direct(hop) => hop.import.poll_reserve(reservation, cx),
            Self::Forwarded(route) => route.poll_reserve(reservation, cx),
            Self::Sharded(route) => route.poll_reserve(reservation, cx),
        }
    }

    pub(in crate::remote) fn release(&self, reservation: &mut Reservation) {
        match self {
            Self::Direct(hop) => hop.import.release(reservation),
            Self::Forwarded(route) => route.release(reservation),
            Self::Sharded(route) => route.release(reservation),
        }
    }

    /// Calls `send` with the hop on which credit for one message is reserved. `send` must use or
    /// release that credit.
    pub(in crate::remote) fn send_reserved(
        &self,
        send: &mut dyn FnMut(&Hop) -> Result<(), RefusalReason>,
    ) -> Result<(), RefusalReason> {
        match self {
            Self::Direct(hop) => send(hop),
            Self::Forwarded(route) => route.send_reserved(send),
            Self::Sharded(route) => route.send_reserved(send),
        }
    }

    pub(in crate::remote) fn stop(&self, mode: StopMode) {
        match self {
            Self::Direct(hop) => hop.stop(mode),
            Self::Forwarded(route) => route.stop(mode),
            Self::Sharded(route) => route.stop(mode),
        }
    }

    /// Keeps `barrier` until the messages that were sent so far are in the actor's mailbox, or
    /// lost.
    pub(super) fn flush(&self, barrier: Arc<DropBarrier>) {
        match self {
            Self::Direct(hop) => hop.flush(barrier),
            Self::Forwarded(route) => route.flush(barrier),
            Self::Sharded(route) => route.flush(barrier),
        }
    }
}
