//! [`InboundAsks`] and [`RemoteReply`]: asks from the peer that this node has yet to answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use futures::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::Association;
use super::codec_scope::{self, Message};
use crate::refs::AskError;
use crate::refs::reply_slot::ReplySink;

/// The maximum number of pending asks from the peer. Each one uses memory on this node for as long
/// as an actor holds its reply.
const MAX_INBOUND_ASKS: usize = 100_000;

/// The error for an ask that exceeds [`MAX_INBOUND_ASKS`].
const TOO_MANY_ASKS: &str = "the limit of 100,000 pending asks from this peer is reached";

/// Counters for the pending asks from the peer.
#[derive(Default)]
pub(in crate::remote) struct InboundAsks {
    pending: AtomicUsize,
    /// The number of times the peer has been lost. Each loss invalidates all its pending asks.
    loss_count: AtomicU64,
    /// Notified after each loss of the peer.
    lost: Notify,
}

impl InboundAsks {
    /// Returns the number of times the peer has been lost.
    pub(in crate::remote) fn loss_count(&self) -> u64 {
        self.loss_count.load(Ordering::Relaxed)
    }

    /// Invalidates all asks received from the peer, which is lost. Their replies will be dropped.
    pub(in crate::remote) fn record_peer_loss(&self) {
        self.loss_count.fetch_add(1, Ordering::Relaxed);
        self.lost.notify_waiters();
    }

    /// Waits until the peer has been lost more than `loss_count` times.
    async fn wait_for_loss(&self, loss_count: u64) {
        // Created first, so that it sees a loss that the check misses.
        let lost = self.lost.notified();
        if self.loss_count() == loss_count {
            lost.await;
        }
    }
}

/// The sink that sends the result of one ask back to the peer.
pub(in crate::remote) struct RemoteReply {
    association: Arc<Association>,
    /// The ID under which the peer awaits the reply.
    reply_id: u64,
    /// The number of times the peer had been declared lost when the ask arrived. A later loss
    /// invalidates this reply.
    loss_count: u64,
    /// The time at which the caller stops waiting. Unknown for a reply that the peer has forwarded.
    pub(in crate::remote) expires_at: Option<Instant>,
}

impl RemoteReply {
    /// Registers an ask that arrived when the peer had been lost `loss_count` times. Fails if too
    /// many asks are pending.
    pub(in crate::remote) fn new(
        association: &Arc<Association>,
        reply_id: u64,
        loss_count: u64,
    ) -> Result<Self, &'static str> {
        let pending = association
            .inbound_asks
            .pending
            .fetch_add(1, Ordering::Relaxed);

        // The reply is created even above the limit, because dropping it undoes the increment.
        let reply = Self {
            association: Arc::clone(association),
            reply_id,
            loss_count,
            expires_at: None,
        };

        if pending >= MAX_INBOUND_ASKS {
            return Err(TOO_MANY_ASKS);
        }

        Ok(reply)
    }

    fn is_peer_alive(&self) -> bool {
        self.association.inbound_asks.loss_count() == self.loss_count
    }
}

impl<R: Message> ReplySink<R> for RemoteReply {
    fn forward(self: Box<Self>, result: Result<R, AskError>) {
        let is_reclaimed =
            result.is_err() && codec_scope::reclaim_reply(&self.association, self.reply_id);
        if self.is_peer_alive() && !is_reclaimed {
            self.association.send_reply(self.reply_id, result);
        }
    }

    fn is_awaited(&self) -> bool {
        self.is_peer_alive()
    }

    fn has_expired(&self) -> bool {
        self.expires_at.is_some_and(|at| at <= Instant::now())
    }

    fn closed(&self) -> BoxFuture<'static, ()> {
        let association = Arc::clone(&self.association);
        let loss_count = self.loss_count;
        let expires_at = self.expires_at;

        Box::pin(async move {
            let lost = association.inbound_asks.wait_for_loss(loss_count);
            match expires_at {
                Some(expires_at) => timeout_at(expires_at, lost).await.unwrap_or_default(),
                None => lost.await,
            }
        })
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
