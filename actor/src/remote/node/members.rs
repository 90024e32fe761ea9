//! The peers that are members of this node's cluster.
//!
//! Membership detects their failure and knows their addresses, so their links need no timeout, and
//! can close an idle connection. Any other peer, such as a client, keeps its timeout.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use greenroom_machine::NodeName;

use super::dialer::DialTarget;
use super::{Node, Peer, Shared};
use crate::remote::association::Association;
use crate::remote::association::command::LinkCommand;
use crate::remote::association::forwarding::sharded::Members;
use crate::remote::link::peer_state::PeerState;
use crate::remote::session::FailureDetector;

impl Node {
    /// Leaves it to the caller to [mark down](Self::mark_down) the node `name` at `address`.
    #[doc(hidden)]
    pub fn add_member(&self, name: &NodeName, address: &str) {
        let mut peers = self.shared.peers.lock();
        peers.members.insert(name.clone(), address.to_owned());
        if let Some(peer) = peers.get(name) {
            self.shared.treat_as_member(peer, address);
        }
    }

    /// Returns the secret for the IDs of the sharded actors whose parent has the path `parent`.
    pub(in crate::remote) fn type_secret(&self, parent: &str) -> u64 {
        self.shared.forwarding.type_secret(parent)
    }

    /// Undoes [`add_member`](Self::add_member).
    #[doc(hidden)]
    pub fn remove_member(&self, name: &NodeName) {
        let mut peers = self.shared.peers.lock();
        peers.members.remove(name);
        if let Some(peer) = peers.get(name) {
            set_detector(peer, FailureDetector::Session);
        }
    }
}

impl Shared {
    fn member_address(&self, name: &str) -> Option<String> {
        let name: NodeName = name.parse().ok()?;
        self.peers.lock().members.get(&name).cloned()
    }

    pub(super) fn treat_as_member(self: &Arc<Self>, peer: &Peer, address: &str) {
        set_detector(peer, FailureDetector::Membership);

        // An endpoint that this node has reached is better than a name that may resolve elsewhere.
        if peer.main.association.dialed_address.lock().is_none() {
            let target = DialTarget::unresolved(address);
            peer.set_dialer(|channel| Some(self.dialer(&target, &peer.name, channel)));
        }
    }
}

impl Members for Weak<Shared> {
    fn contains(&self, name: &str) -> bool {
        self.upgrade()
            .is_some_and(|node| node.member_address(name).is_some())
    }

    fn names(&self) -> Vec<String> {
        let Some(node) = self.upgrade() else {
            return Vec::new();
        };

        let peers = node.peers.lock();
        let is_connected = |peer: &Peer| peer.state() == PeerState::Connected;
        let mut names: Vec<_> = peers.members.keys().filter(|_| !peers.has_left).collect();
        names.sort_by_key(|name| !peers.get(name).is_some_and(is_connected));
        names.into_iter().map(NodeName::to_string).collect()
    }

    fn connect(&self, name: String) -> BoxFuture<'static, Option<Arc<Association>>> {
        let node = self.upgrade();
        Box::pin(async move {
            let node = node?;
            let connected = node.peer(&name);
            let peer = match connected.filter(|peer| peer.state() == PeerState::Connected) {
                Some(peer) => peer,
                None => {
                    let address = node.member_address(&name)?;
                    let targets = node.resolve(&address).await.ok()?;
                    node.connect(targets, Some(&name)).await.ok()?
                }
            };

            Some(peer.main.association)
        })
    }
}

fn set_detector(peer: &Peer, detector: FailureDetector) {
    for link_handle in [&peer.control, &peer.main] {
        // A link that has already ended needs no detector.
        let _ = link_handle
            .association
            .send_command(LinkCommand::SetDetector(detector));
    }
}
