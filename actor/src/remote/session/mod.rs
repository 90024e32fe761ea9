//! The link between two nodes: what one of them wrote is taken once by the other, or its fate is
//! known, whatever becomes of the connections that it goes over.

mod ack;
mod config;
mod event;
mod frame;
mod state;

use ack::AckTracker;
pub(super) use config::SessionConfig;
use event::PeerInfo;
pub(super) use event::{DeliveryOutcome, Event, Input, Output};
pub(super) use frame::{
    DuplicateName, Frame, HandshakeRefusal, Hello, NodeIdentity, ProtocolVersions, Resume,
    SessionPacket,
};
pub(super) use state::Session;

#[cfg(test)]
mod tests;
