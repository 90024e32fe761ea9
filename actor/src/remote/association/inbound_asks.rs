//! [`Asker`]: who waits at the other node for an answer from this one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::Association;
use super::scope::{self, Message};
use crate::refs::AskError;
use crate::refs::reply_slot::ReplySink;

/// How many answers one node can wait for from another at a time. Each costs the other one a reply,
/// for as long as an actor there keeps it.
const MAX_INBOUND_ASKS: usize = 100_000;

/// Why another ask is refused.
const TOO_MANY_ASKS: &str = "100,000 answers are awaited already over this connection";

/// All who wait at the other node.
#[derive(Default)]
pub(in crate::remote) struct InboundAsks {
    pending: AtomicUsize,
    /// How often their node was lost, and they with it.
    loss_count: AtomicU64,
}

impl InboundAsks {
    /// How often their node was lost.
    pub(in crate::remote) fn loss_count(&self) -> u64 {
        self.loss_count.load(Ordering::Relaxed)
    }

    /// Their node is lost: nobody waits there any more.
    pub(in crate::remote) fn record_peer_loss(&self) {
        self.loss_count.fetch_add(1, Ordering::Relaxed);
    }
}

/// One of them.
pub(in crate::remote) struct RemoteReply {
    association: Arc<Association>,
    /// Under which the answer is awaited.
    reply_id: u64,
    /// How often the node had been lost before.
    loss_count: u64,
}

impl RemoteReply {
    /// One whose message came when its node had been lost so often.
    pub(in crate::remote) fn new(
        association: &Arc<Association>,
        reply_id: u64,
        loss_count: u64,
    ) -> Result<Self, &'static str> {
        let pending = association
            .inbound_asks
            .pending
            .fetch_add(1, Ordering::Relaxed);
        let reply = Self {
            association: Arc::clone(association),
            reply_id,
            loss_count,
        };
        match pending < MAX_INBOUND_ASKS {
            true => Ok(reply),
            false => Err(TOO_MANY_ASKS),
        }
    }

    fn is_peer_alive(&self) -> bool {
        self.association.inbound_asks.loss_count() == self.loss_count
    }
}

impl<R: Message> ReplySink<R> for RemoteReply {
    fn forward(self: Box<Self>, result: Result<R, AskError>) {
        let is_reclaimed =
            result.is_err() && scope::reclaim_reply(&self.association, self.reply_id);
        if self.is_peer_alive() && !is_reclaimed {
            self.association.send_reply(self.reply_id, result);
        }
    }

    fn is_awaited(&self) -> bool {
        self.is_peer_alive()
    }
}

impl Drop for RemoteReply {
    fn drop(&mut self) {
        self.association
            .inbound_asks
            .pending
            .fetch_sub(1, Ordering::Relaxed);
    }
}
