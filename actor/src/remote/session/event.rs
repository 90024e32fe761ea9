//! The inputs, outputs and events of the session state machine.

use std::time::Duration;

use greenroom_machine::{NodeGeneration, NodeName};

use super::config::FailureDetector;
use super::frame::{Frame, HandshakeRefusal};

/// The identity of the peer for the duration of one association.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct PeerInfo {
    pub(super) name: NodeName,
    pub(in crate::remote) generation: NodeGeneration,
    pub(super) association_id: u64,
    /// The newest version of the protocol that both nodes support.
    pub(in crate::remote) version: u16,
}

/// An input to a session.
#[derive(Debug)]
pub(in crate::remote) enum Input<P> {
    /// Starts waiting for the peer to connect. The session closes unless it does so within the
    /// handshake timeout.
    ExpectConnection,
    /// The session may open connections from now on.
    EnableDialing,
    /// The peer has become a member of the cluster, or is one no more.
    SetDetector(FailureDetector),
    /// A connection has been opened, by either side.
    Connected,
    /// The connection has closed and all its frames have been handled, or a dial has failed.
    Disconnected,
    Frame(Frame<P>),
    Send(P),
    /// A higher layer has detected a protocol violation by the peer.
    ProtocolViolation(&'static str),
    /// Declares the peer lost, regardless of the state of the connection. The session closes unless
    /// the peer reconnects in time.
    MarkDown,
    /// The local node is leaving, and has already `waited` this long for the peer in another
    /// session.
    Leave {
        waited: Duration,
    },
}

/// An action or notification for the driver of a session.
#[derive(Debug, PartialEq)]
pub(in crate::remote) enum Output<P> {
    /// Open a connection, replacing any dial in progress.
    Dial,
    /// Close the connection. The session expects no further input from it.
    Close,
    Write(Frame<P>),
    Received(P),
    Undelivered(P, DeliveryOutcome),
    Event(Event),
}

/// What the sender knows about a packet that was never acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::remote) enum DeliveryOutcome {
    /// The peer definitely did not receive the packet.
    Unreachable,
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) enum Event {
    /// The handshake has completed. `resumed` is `true` if it continues the previous association.
    Established {
        peer: PeerInfo,
        resumed: bool,
    },
    /// The connection is lost, but the peer is not yet considered lost.
    Disconnected,
    /// The peer is lost, along with all packets in flight.
    PeerLost,
    Refused(HandshakeRefusal),
    /// The peer has violated the protocol.
    ProtocolViolation(&'static str),
    /// The session has ended and produces no further output.
    Closed,
}
