//! [`Hop`]: a counted reference to an actor that a peer has exported.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use greenroom_resilience::logging;

use super::Association;
use super::drop_barrier::DropBarrier;
use super::imports::Import;
use crate::remote::wire::{Descriptor, Header, Packet, StopMode};

/// A counted reference to an import. The peer keeps its export until the last one is dropped.
pub(in crate::remote) struct Hop {
    pub(in crate::remote) association: Arc<Association>,
    pub(in crate::remote) import: Arc<Import>,
}

impl Hop {
    /// Wraps a reference that the import table has already counted.
    pub(in crate::remote) fn counted(association: &Arc<Association>, import: Arc<Import>) -> Self {
        Self {
            association: Arc::clone(association),
            import,
        }
    }

    /// Asks the peer to stop, kill or restart the actor.
    pub(super) fn stop(&self, mode: StopMode) {
        if self.import.is_terminated() {
            return;
        }

        // An earlier release would take the request for a protocol violation.
        let version = self.association.protocol_version.load(Ordering::Relaxed);
        if mode == StopMode::Restart && version < StopMode::RESTART_SINCE {
            logging::warn!(
                node = %self.association.config.peer_name, actor = %self.import.recipient.path,
                "cannot restart an actor on a node of an earlier release; upgrade that node"
            );
            return;
        }

        // Later messages must not join an earlier batch and overtake the stop request.
        self.import.seal_batch();
        let header = Header::Stop(self.import.export_id, mode);
        self.association.send(Packet::new(header, Bytes::new()));
    }

    /// Keeps `barrier` until the messages that were sent so far are in the actor's mailbox, or
    /// lost.
    pub(super) fn flush(&self, barrier: Arc<DropBarrier>) {
        if self.import.is_terminated() || !self.association.supports_forwarding() {
            return;
        }

        let reply_id = self.association.outbound_asks.register(barrier);
        let header = Header::Flush(self.import.export_id, reply_id);
        self.association.send(Packet {
            descriptors: [Descriptor::Reply(reply_id)].into(),
            ..Packet::new(header, Bytes::new())
        });
    }
}

impl Clone for Hop {
    fn clone(&self) -> Self {
        self.association.imports.lock().add_ref(&self.import);
        Self::counted(&self.association, Arc::clone(&self.import))
    }
}

impl Drop for Hop {
    fn drop(&mut self) {
        self.association.drop_import_ref(&self.import);
    }
}
