//! The node's part in forwarding references: it dials their hosts, and lets its relays drain.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{Peer, Shared};
use crate::remote::association::forwarding::Forwarding;
use crate::remote::association::forwarding::introductions::{Host, Process};
use crate::remote::link::peer_state::PeerState;
use crate::remote::session::NodeIdentity;
use crate::system::System;

/// How long a leaving node waits for the peers that still send through it. That allows for the
/// round trips of a connection and a claim.
const RELAY_TIMEOUT: Duration = Duration::from_secs(2);
const RELAY_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) fn forwarding(
    node: &Weak<Shared>,
    system: &System,
    identity: &NodeIdentity,
    authenticates_peers: bool,
) -> Arc<Forwarding> {
    let members = Box::new(Weak::clone(node));
    let node = Weak::clone(node);
    let dial = move |host: Arc<Host>| {
        // Otherwise anyone who can reach the port could make this node dial any address.
        let node = node.upgrade().filter(|_| authenticates_peers);
        Box::pin(async move {
            if let Some(node) = node {
                node.dial_host(&host).await;
            }
        }) as _
    };

    let process = Process::new(&identity.name, identity.generation);
    Forwarding::new(system.environment(), process, Box::new(dial), members)
}

impl Shared {
    /// Tries each address of `host` once. The dialer logs the failures.
    async fn dial_host(self: &Arc<Self>, host: &Host) {
        let name = &host.process.name;

        for address in host.addresses() {
            // Another generation of the host may be connected, which no address changes.
            let known = self.peer(name).map(|peer| peer.state());
            if known == Some(PeerState::Connected) {
                return;
            }

            if let Ok(targets) = self.resolve(address).await
                && let Ok(peer) = self.connect(targets, Some(name)).await
                && known.is_none()
            {
                self.system.spawn_task(retire_when_lost(peer));
            }
        }
    }

    /// Waits until the peers reach the actors that this node has forwarded directly, so that no
    /// message is still on its way through this node when it leaves.
    pub(super) async fn wait_for_relays(&self) {
        let has_relays = || {
            let mut peers = self.peers.lock();
            peers.active().values().any(|peer| {
                peer.state() == PeerState::Connected
                    && peer.main.association.exports.lock().has_relays()
            })
        };

        let drained = async {
            while has_relays() {
                sleep(RELAY_POLL_INTERVAL).await;
            }
        };
        let _ = timeout(RELAY_TIMEOUT, drained).await;
    }
}

/// Ends the redials of a peer that was dialed only for references, which are dead once it is lost.
async fn retire_when_lost(mut peer: Peer) {
    loop {
        peer.retire_if_lost();

        if peer.main.state.changed().await.is_err() {
            return;
        }
    }
}
