//! References that pass through a third node.
//!
//! Three nodes take part: the *host* runs the actor, the *forwarder* sends its reference on, and
//! the *holder* receives it.
//!
//! # Design
//!
//! A host gives each reference a [grant](grants): a secret that names the actor, and with which any
//! peer can [claim](claims) an export of its own. The forwarder exports its reference like any
//! other, as a *relay*, and [introduces](introductions) the host and the grant.
//!
//! A holder that is connected to the host claims the actor at once, and sends its messages behind
//! the claim. Otherwise its [route](route) uses the relay while it [dials](route_table) the host.
//! In both cases it keeps the relay until the host confirms the claim, which keeps the grant alive.
//!
//! At the switch, the holder's direct messages could overtake those on the relay. So the host holds
//! them back until the holder has flushed the relay. Senders never wait for that, unless they run
//! out of credit.
//!
//! Only the main channel takes part, from version 2 of the protocol. Any other reference is
//! relayed for good.

mod claims;
pub(in crate::remote) mod grants;
pub(in crate::remote) mod introductions;
pub(in crate::remote) mod route;
mod route_table;
pub(in crate::remote) mod sharded;

use std::sync::Arc;

use futures::future::BoxFuture;

use super::Association;
use super::any_ref::Exportable;
use crate::environment::Environment;
use crate::remote::connection::Channel;
use crate::sync::Mutex;
use grants::{GrantedActor, Grants};
use introductions::{Host, Process};
use route_table::RouteTable;
use sharded::{Members, ShardedRoutes};

/// The first version of the protocol that has grants.
const FORWARDING_SINCE: u16 = 2;

/// A function that tries once to connect to a host.
pub(in crate::remote) type DialFn = dyn Fn(Arc<Host>) -> BoxFuture<'static, ()> + Send + Sync;

/// What the associations of one node share, so that references can pass between them.
pub(in crate::remote) struct Forwarding {
    environment: Arc<Environment>,
    /// This node.
    pub(in crate::remote) process: Process,
    pub(in crate::remote) grants: Arc<Grants>,
    routes: Mutex<RouteTable>,
    dial: Box<DialFn>,
    sharded_routes: Mutex<ShardedRoutes>,
    id_secret: u64,
    pub(in crate::remote) members: Box<dyn Members>,
}

impl Forwarding {
    pub(in crate::remote) fn new(
        environment: &Arc<Environment>,
        process: Process,
        dial: Box<DialFn>,
        members: Box<dyn Members>,
    ) -> Arc<Self> {
        Arc::new(Self {
            environment: Arc::clone(environment),
            process,
            grants: Grants::new(environment),
            routes: Mutex::default(),
            dial,
            sharded_routes: Mutex::default(),
            id_secret: environment.random(),
            members,
        })
    }

    /// Frees everything, after the node has left all its peers.
    pub(in crate::remote) fn close(&self) {
        self.close_routes();
        self.grants.close();
    }
}

impl Association {
    /// Returns the peer as a host, if references can be forwarded to and from it.
    pub(in crate::remote) fn host(&self) -> Option<Arc<Host>> {
        self.host.lock().clone()
    }

    pub(super) fn supports_forwarding(&self) -> bool {
        self.host.lock().is_some()
    }

    /// Returns the grant for `actor`, if the peer can use one.
    pub(super) fn grant(&self, actor: &dyn Exportable) -> Option<Arc<GrantedActor>> {
        let forwarding = self.config.forwarding.upgrade()?;
        self.supports_forwarding()
            .then(|| forwarding.grants.grant(actor))
    }

    /// Switches the routes to the peer's actors to this association, whose session was just
    /// established with `version` of the protocol.
    pub(in crate::remote) fn start_forwarding(self: &Arc<Self>, version: u16) {
        let takes_part = self.config.channel == Channel::Main && version >= FORWARDING_SINCE;
        let instance = self.peer_instance.lock().clone().filter(|_| takes_part);

        // The address that this node has dialed is known to work, also through a mapped port.
        let dialed = self.dialed_address.lock().clone();
        let host = instance.map(|instance| {
            let process = Process::new(&self.config.peer_name, instance.generation);
            Arc::new(Host::new(process, dialed, instance.address))
        });
        self.host.lock().clone_from(&host);

        if let Some(host) = host
            && let Some(forwarding) = self.config.forwarding.upgrade()
        {
            forwarding.handle_connected(&host.process, self);
        }
    }

    /// Prepares for the end of the session: no route switches to it, and no claim waits for it.
    pub(super) fn stop_forwarding(self: &Arc<Self>) {
        let Some(forwarding) = self.config.forwarding.upgrade() else {
            return;
        };

        if let Some(host) = self.host() {
            forwarding.handle_disconnected(&host.process, self);
        }

        let (granted, gates) = {
            let mut exports = self.exports.lock();
            (exports.granted_actors(), exports.take_gates())
        };
        forwarding.grants.linger(granted);
        drop(gates);
    }
}
