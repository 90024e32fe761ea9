//! Connection management for the simulated host.

use std::collections::BTreeMap;

use greenroom_sim::Effect;

use super::disk::Record;
use super::peer::{Command, PeerEvent};
use super::*;

type PeerEffect = Effect<Message<Command>, PeerEvent, Record>;

/// A node's connections to its peers. Messages are queued while connecting, and in-flight messages
/// are lost when a connection resets.
#[derive(Default)]
pub(super) struct Connections(BTreeMap<NodeId, ConnectionState>);

enum ConnectionState {
    Connecting(Vec<Message<Command>>),
    Connected,
}

impl Connections {
    pub(super) fn send(&mut self, to: NodeId, message: Message<Command>) -> Option<PeerEffect> {
        match self.0.get_mut(&to) {
            Some(ConnectionState::Connected) => Some(Effect::Send { to, message }),
            Some(ConnectionState::Connecting(queued)) => {
                queued.push(message);
                // Retry periodically: a failed attempt that the peer initiated is never reported.
                queued.len().is_multiple_of(20).then_some(Effect::Open(to))
            }
            None => {
                self.0
                    .insert(to, ConnectionState::Connecting(vec![message]));
                Some(Effect::Open(to))
            }
        }
    }

    /// Marks the connection to `to` as open and returns the sends that were queued for it.
    pub(super) fn handle_opened(&mut self, to: NodeId) -> Vec<PeerEffect> {
        let queued = match self.0.insert(to, ConnectionState::Connected) {
            Some(ConnectionState::Connecting(queued)) => queued,
            _ => Vec::new(),
        };
        let send = |message| Effect::Send { to, message };
        queued.into_iter().map(send).collect()
    }

    pub(super) fn handle_reset(&mut self, from: NodeId) {
        self.0.remove(&from);
    }
}
