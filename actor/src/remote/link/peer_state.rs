//! The state of a peer, and the interface through which a link reports it.

use crate::remote::connection::Channel;
use crate::remote::session::HandshakeRefusal;

/// The state of the connection to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerState {
    /// The first handshake has not completed yet.
    Connecting,
    /// The session is established. If a peer can only be lost through
    /// [`mark_down`](crate::remote::Node::mark_down), the connection itself may be closed while it
    /// is idle.
    Connected,
    /// The connection is lost, but the peer is not yet considered lost. Messages to it are
    /// buffered.
    Disconnected,
    /// The peer was unreachable for [`down_after`](crate::remote::NodeBuilder::down_after), or was
    /// marked down. All references to its actors are dead and must be looked up again if it
    /// returns. A new [`Peer`](crate::remote::Peer) handle is needed too if the peer had initiated
    /// the connection, or returns more than 10 minutes after it was marked down.
    Lost,
    /// One node refused the handshake, or the peer violated the protocol. Contains the reason.
    Refused(String),
    /// This node or the peer has left.
    Left,
}

impl PeerState {
    /// Returns `true` if the session with the peer has ended.
    pub(in crate::remote) fn is_terminal(&self) -> bool {
        matches!(self, Self::Lost | Self::Refused(_) | Self::Left)
    }

    /// Returns `true` if a connection attempt has succeeded or finally failed.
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
