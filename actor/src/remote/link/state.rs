//! The state of a peer, and the interface through which a link reports it.

use crate::remote::connection::Channel;
use crate::remote::session::HandshakeRefusal;

/// What is known of another node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerState {
    /// It has not said yet whether it wants to talk to this one.
    Connecting,
    /// It is there. Where only [others can say](crate::remote::Node::mark_down) that it is not,
    /// there may be no connection for as long as there is nothing to send.
    Connected,
    /// The connection is lost, and not the node: what is sent to it waits.
    Disconnected,
    /// It could not be reached for [so long](crate::remote::NodeBuilder::down_after). All
    /// references to its actors are dead: when it comes back they have to be looked up again, and
    /// the peer too where it was the other node that had connected.
    Lost,
    /// One of the two does not want to talk to the other, for this reason.
    Refused(String),
    /// One of the two has left.
    Left,
}

impl PeerState {
    /// Whether nothing is left between the two nodes.
    pub(in crate::remote) fn is_terminal(&self) -> bool {
        matches!(self, Self::Lost | Self::Refused(_) | Self::Left)
    }

    /// Whether an attempt to connect has come to its end.
    pub(in crate::remote) fn is_handshake_done(&self) -> bool {
        matches!(self, Self::Connected | Self::Refused(_) | Self::Left)
    }
}

/// Receives the state changes of a link. The link drops it when it ends.
pub(in crate::remote) trait LinkObserver: Send + Sync {
    /// Called when either side refuses the handshake, before the state changes.
    fn handle_refusal(&self, refusal: &HandshakeRefusal, channel: Channel);

    fn set_state(&self, state: PeerState);
}
