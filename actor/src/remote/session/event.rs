//! What a session is told, and what it wants done or known.

use greenroom_machine::{NodeGeneration, NodeName};

use super::frame::{Frame, HandshakeRefusal};

/// The node at the other end, in one association.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct PeerInfo {
    pub(super) name: NodeName,
    pub(in crate::remote) generation: NodeGeneration,
    pub(super) association_id: u64,
}

/// What happens to it.
#[derive(Debug)]
pub(in crate::remote) enum Input<P> {
    /// The other side is to call soon, or there is none.
    ExpectConnection,
    /// From now on it can open connections.
    EnableDialing,
    /// There is a connection.
    Connected,
    /// The connection has ended, and all that came over it was handed in; or none could be opened.
    Disconnected,
    Frame(Frame<P>),
    Send(P),
    /// The other side does not keep to the rules of what the session carries.
    ProtocolViolation(&'static str),
    /// The other node is lost, whatever its connection says.
    MarkDown,
    /// The node leaves.
    Leave,
}

/// What it wants done or known.
#[derive(Debug, PartialEq)]
pub(in crate::remote) enum Output<P> {
    /// To open a connection, in place of one that is being opened.
    Dial,
    /// To end the connection; nothing more is expected of it.
    Close,
    Write(Frame<P>),
    Received(P),
    Undelivered(P, DeliveryOutcome),
    Event(Event),
}

/// What became of a parcel that was not taken, as far as this side knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::remote) enum DeliveryOutcome {
    /// It was certainly not taken.
    Unreachable,
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) enum Event {
    /// The other node is there, as it was before or for the first time in this association.
    Established {
        peer: PeerInfo,
        resumed: bool,
    },
    /// The connection is lost, and not the node.
    Disconnected,
    /// The node is lost, and with it all that was under way.
    PeerLost,
    Refused(HandshakeRefusal),
    /// The other side does not keep to the protocol.
    ProtocolViolation(&'static str),
    /// The session is over, since one of the two has left.
    Closed,
}
