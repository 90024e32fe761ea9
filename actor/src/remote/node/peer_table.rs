//! [`PeerTable`]: the peers of a node.

use std::collections::BTreeMap;
use std::mem;

use greenroom_machine::NodeName;
use tokio::task::AbortHandle;

use super::{Node, Peer};
use crate::remote::association::Association;
use crate::remote::association::draining_queues::DrainingQueues;
use crate::remote::connection::Channel;
use crate::remote::link::peer_state::PeerState;

/// The peers of a node, by name.
#[derive(Default)]
pub(super) struct PeerTable {
    by_name: BTreeMap<NodeName, Peer>,
    /// The addresses of the nodes whose failure the cluster's membership detects.
    pub(super) members: BTreeMap<NodeName, String>,
    /// Messages from departed peers that still wait for mailbox capacity.
    draining: BTreeMap<(NodeName, Channel), DrainingQueues>,
    /// The handle that aborts the accept loop.
    pub(super) listener_task: Option<AbortHandle>,
    pub(super) has_left: bool,
}

impl PeerTable {
    /// Removes the peers whose main link has ended and returns the rest.
    pub(super) fn active(&mut self) -> &mut BTreeMap<NodeName, Peer> {
        self.by_name
            .retain(|_, peer| !peer.main.association.is_closed());
        &mut self.by_name
    }

    /// Returns the peer `name`, unless its main link has ended.
    pub(super) fn get(&self, name: &NodeName) -> Option<&Peer> {
        let peer = self.by_name.get(name)?;
        (!peer.main.association.is_closed()).then_some(peer)
    }

    /// Returns `true` if the peer `name` is known or can be added. If the table is full, evicts a
    /// lost peer, which is then no longer redialed.
    pub(super) fn make_room_for(&mut self, name: &NodeName) -> bool {
        let peers = self.active();
        if peers.len() < Node::MAX_PEERS || peers.contains_key(name) {
            return true;
        }

        let mut lost = peers.extract_if(.., |_, peer| peer.state() == PeerState::Lost);
        let Some((_, evicted)) = lost.next() else {
            return false;
        };

        evicted.start_leave();
        true
    }

    /// Stores the backlog of a closed association: its received messages that still wait for
    /// mailbox capacity. Returns the evicted backlogs, which the caller must discard after
    /// releasing the lock.
    ///
    /// Only the latest backlog per peer and channel is kept, so a peer that repeatedly joins and
    /// leaves cannot accumulate memory.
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

    /// Marks the node as having left, and removes and returns all peers.
    pub(super) fn leave(&mut self) -> impl Iterator<Item = Peer> + use<> {
        self.has_left = true;
        mem::take(&mut self.by_name).into_values()
    }
}
