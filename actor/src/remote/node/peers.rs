//! [`Peers`]: the other nodes that one knows.

use std::collections::BTreeMap;
use std::mem;

use greenroom_machine::NodeName;
use tokio::task::AbortHandle;

use super::{Node, Peer};
use crate::remote::association::Association;
use crate::remote::association::draining::DrainingQueues;
use crate::remote::connection::Channel;
use crate::remote::link::state::PeerState;

/// The other nodes that one knows, by name.
#[derive(Default)]
pub(super) struct PeerTable {
    by_name: BTreeMap<NodeName, Peer>,
    /// What those had sent that have left, where actors have not taken it yet.
    draining: BTreeMap<(NodeName, Channel), DrainingQueues>,
    /// Ends the listening.
    pub(super) listener_task: Option<AbortHandle>,
    pub(super) has_left: bool,
}

impl PeerTable {
    /// Those whose links have not ended.
    pub(super) fn active(&mut self) -> &mut BTreeMap<NodeName, Peer> {
        self.by_name
            .retain(|_, peer| !peer.main.association.is_closed());
        &mut self.by_name
    }

    /// Whether there is room for a node of that name. Where all places are taken, one that is lost
    /// gives up its own: who had called it calls it no more.
    pub(super) fn make_room_for(&mut self, name: &NodeName) -> bool {
        let peers = self.active();
        if peers.len() < Node::MAX_PEERS || peers.contains_key(name) {
            return true;
        }
        let mut lost = peers.extract_if(.., |_, peer| peer.state() == PeerState::Lost);
        lost.next()
            .inspect(|(_, lost)| lost.start_leave())
            .is_some()
    }

    /// The node of this line has left it. Hands out what is to be given up, after the lock: a
    /// node that comes and goes can have so much waiting once, and not each time.
    pub(super) fn handle_link_closed(&mut self, association: &Association) -> Vec<DrainingQueues> {
        let mut draining = DrainingQueues::take_from(association);
        self.draining.retain(|_, queues| !queues.is_drained());
        if draining.is_drained() {
            return Vec::new();
        }
        let key = (
            association.config.peer_name.clone(),
            association.config.channel,
        );
        let mut evicted: Vec<_> = self.draining.insert(key, draining).into_iter().collect();
        if self.draining.len() > Node::MAX_PEERS {
            evicted.extend(self.draining.pop_first().map(|(_, queues)| queues));
        }
        evicted
    }

    /// Takes leave of all.
    pub(super) fn leave(&mut self) -> impl Iterator<Item = Peer> + use<> {
        self.has_left = true;
        mem::take(&mut self.by_name).into_values()
    }
}
