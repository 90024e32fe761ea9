//! [`DrainingQueues`]: what a node has sent before it left, and its actors have not taken yet.

use std::sync::Weak;

use super::Association;
use super::exports::AnyInboundQueue;

/// What a node has sent before it left, and actors have not taken yet. It waits on by itself; this
/// is for who has to end that.
pub(in crate::remote) struct DrainingQueues(Vec<Weak<dyn AnyInboundQueue>>);

impl DrainingQueues {
    pub(in crate::remote) fn take_from(association: &Association) -> Self {
        Self(association.take_draining_queues())
    }

    /// Whether actors have taken all of it.
    pub(in crate::remote) fn is_drained(&mut self) -> bool {
        self.0.retain(|queue| queue.strong_count() > 0);
        self.0.is_empty()
    }

    /// Drops it, and counts it.
    pub(in crate::remote) fn discard(self) {
        let queues = self.0.iter().filter_map(Weak::upgrade);
        queues.for_each(|queue| queue.discard());
    }
}
