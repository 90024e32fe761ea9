//! [`DrainingQueues`]: messages from a departed peer that still wait for mailbox capacity.

use std::sync::Weak;

use super::Association;
use super::exports::AnyInboundQueue;

/// The inbound queues that still hold messages from a peer that has left. They drain on their own;
/// this handle lets the node discard them early.
pub(in crate::remote) struct DrainingQueues(Vec<Weak<dyn AnyInboundQueue>>);

impl DrainingQueues {
    pub(in crate::remote) fn take_from(association: &Association) -> Self {
        Self(association.take_draining_queues())
    }

    /// Returns `true` once all messages have been delivered to their mailboxes.
    pub(in crate::remote) fn is_drained(&mut self) -> bool {
        self.0.retain(|queue| queue.strong_count() > 0);
        self.0.is_empty()
    }

    /// Drops the remaining messages and records them as dead letters.
    pub(in crate::remote) fn discard(self) {
        for queue in self.0.iter().filter_map(Weak::upgrade) {
            queue.discard();
        }
    }
}
