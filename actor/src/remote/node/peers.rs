//! [`Peers`]: the other nodes that one knows.

use std::collections::BTreeMap;
use std::mem;

use greenroom_machine::NodeName;
use tokio::task::AbortHandle;

use super::{Node, Peer, PeerState};
use crate::remote::landing::unfinished::Unfinished;
use crate::remote::line::Line;
use crate::remote::link::connection::Track;

/// The other nodes that one knows, by name.
#[derive(Default)]
pub(super) struct Peers {
    known: BTreeMap<NodeName, Peer>,
    /// What those had sent that have left, where actors have not taken it yet.
    left: BTreeMap<(NodeName, Track), Unfinished>,
    /// Ends the listening.
    pub(super) listening: Option<AbortHandle>,
    pub(super) has_left: bool,
}

impl Peers {
    /// Those whose links have not ended.
    pub(super) fn known(&mut self) -> &mut BTreeMap<NodeName, Peer> {
        self.known.retain(|_, peer| !peer.main.line.is_ended());
        &mut self.known
    }

    /// Whether there is room for a node of that name. Where all places are taken, one that is lost
    /// gives up its own: who had called it calls it no more.
    pub(super) fn has_room_for(&mut self, name: &NodeName) -> bool {
        let known = self.known();
        if known.len() < Node::MAX_PEERS || known.contains_key(name) {
            return true;
        }
        let mut lost = known.extract_if(.., |_, peer| peer.state() == PeerState::Lost);
        lost.next().inspect(|(_, lost)| lost.give_up()).is_some()
    }

    /// The node of this line has left it. Hands out what is to be given up, after the lock: a
    /// node that comes and goes can have so much waiting once, and not each time.
    pub(super) fn part(&mut self, line: &Line) -> Vec<Unfinished> {
        let mut unfinished = Unfinished::of(line);
        self.left.retain(|_, left| !left.is_done());
        if unfinished.is_done() {
            return Vec::new();
        }
        let way = (line.terms.name.clone(), line.terms.track);
        let mut gone: Vec<_> = self.left.insert(way, unfinished).into_iter().collect();
        if self.left.len() > Node::MAX_PEERS {
            gone.extend(self.left.pop_first().map(|(_, left)| left));
        }
        gone
    }

    /// Takes leave of all.
    pub(super) fn leave(&mut self) -> impl Iterator<Item = Peer> + use<> {
        self.has_left = true;
        mem::take(&mut self.known).into_values()
    }
}
