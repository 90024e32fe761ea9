//! [`PeerSender`]: delivers gossip packets to one address.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use greenroom::prelude::*;
use greenroom::remote::{Node, Peer, PeerState, RemoteLookupError, RemoteMessage};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The name under which each node publishes its gossip inbox.
pub(super) const PUBLISHED_NAME: &str = "greenroom/membership";

/// Returns the address-specific name under which the member that advertises `address` also
/// publishes its gossip inbox. It tells that member from other nodes reachable at `address`.
pub(super) fn published_name_at(address: &str) -> String {
    format!("{PUBLISHED_NAME}/{address}")
}

/// A [`PeerSender`] without a working connection stops after this long without a packet to send.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The remote message that carries one gossip message.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct GossipPacket {
    /// The sender's advertised address, for replies.
    pub(super) from: String,
    /// The encoded gossip message.
    #[serde(with = "serde_bytes")]
    pub(super) message: Vec<u8>,
}

impl RemoteMessage for GossipPacket {
    const NAME: &'static str = "greenroom/gossip@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// The packets that wait for a [`PeerSender`], which has one `Send` message in its mailbox for
/// each. They are not in the mailbox itself, where each displaced packet would be a dead letter.
pub(super) type SendQueue = Arc<Mutex<VecDeque<GossipPacket>>>;

/// An actor that connects to one address and sends gossip packets to it. Undeliverable packets are
/// dropped: gossip tolerates loss, and detects failures from missing acks.
pub(super) struct PeerSender {
    node: Node,
    address: String,
    queue: SendQueue,
    /// The cached connection and gossip inbox of the member that advertises `address`. Other nodes
    /// reached at it are not cached: a seed name or a stale DNS record may lead elsewhere next
    /// time.
    cached_peer: Option<(Peer, ActorRef<GossipPacket>)>,
}

impl PeerSender {
    pub(super) fn new(node: &Node, address: &str, queue: &SendQueue) -> Self {
        Self {
            node: node.clone(),
            address: address.to_owned(),
            queue: Arc::clone(queue),
            cached_peer: None,
        }
    }

    fn connected_inbox(&self) -> Option<&ActorRef<GossipPacket>> {
        let (peer, inbox) = self.cached_peer.as_ref()?;
        (peer.state() == PeerState::Connected && !inbox.is_stopped()).then_some(inbox)
    }

    /// Sends `packet` to each node reachable at the destination address, until it finds the member
    /// that advertises that address. Returns that member's connection and gossip inbox.
    async fn discover(&self, packet: GossipPacket) -> Option<(Peer, ActorRef<GossipPacket>)> {
        let address = &self.address;
        let mut peers = self.node.connect_all(address).await.ok()?;
        while let Some(peer) = peers.next().await {
            let Ok(peer) = peer else { continue };

            let mut lookup = peer
                .lookup::<GossipPacket>(&published_name_at(address))
                .await;
            let is_owner = !matches!(lookup, Err(RemoteLookupError::NotFound { .. }));
            if !is_owner {
                lookup = peer.lookup(PUBLISHED_NAME).await;
            }

            match lookup {
                Ok(inbox) => {
                    let _ = inbox.try_tell(packet.clone());
                    if is_owner {
                        return Some((peer, inbox));
                    }
                }
                Err(error) => logging::debug!(%address, %error, "gossip lookup failed"),
            }
        }

        None
    }
}

#[actor(pub(super), untraced)]
impl PeerSender {
    #[message]
    async fn send(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.set_timer("idle", IDLE_TIMEOUT, PeerSenderMsg::IdleTimeout)?;
        let Some(packet) = self.queue.lock().pop_front() else {
            return Ok(());
        };

        match self.connected_inbox() {
            // Gossip tolerates lost messages.
            Some(inbox) => drop(inbox.try_tell(packet)),
            None => self.cached_peer = self.discover(packet).await,
        }

        Ok(())
    }

    #[message]
    fn idle_timeout(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        // Releasing the inbox would reopen a connection that was closed for being idle.
        if self.connected_inbox().is_some() {
            ctx.set_timer("idle", IDLE_TIMEOUT, PeerSenderMsg::IdleTimeout)?;
        } else {
            ctx.drain();
        }

        Ok(())
    }
}
