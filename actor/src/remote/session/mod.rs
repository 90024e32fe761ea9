//! The sans-I/O session protocol between two nodes: handshake, acknowledgments, heartbeats and
//! reconnects.
//!
//! Across any number of connections, each packet is delivered at most once, and each packet that is
//! not known to be delivered is reported to the sender.

mod ack;
mod config;
mod event;
mod frame;
mod state_machine;

use ack::AckTracker;
pub(super) use config::{FailureDetector, SessionConfig};
use event::PeerInfo;
pub(super) use event::{DeliveryOutcome, Event, Input, Output};
pub(super) use frame::{
    DuplicateName, Frame, HandshakeRefusal, Hello, NodeIdentity, ProtocolVersions, Resume,
    SessionPacket, VERSION_MISMATCH,
};
pub(super) use state_machine::Session;

#[cfg(test)]
mod tests;
