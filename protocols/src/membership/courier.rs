//! [`Courier`]: brings gossip to one address.

use std::time::Duration;

use futures::StreamExt;
use greenroom::prelude::*;
use greenroom::remote::{FindError, Node, Peer, PeerState, RemoteMessage};
use serde::{Deserialize, Serialize};

/// The name under which nodes find each other's membership.
pub(super) const NAME: &str = "greenroom/membership";

/// The additional name that only the member advertising `address` publishes.
pub(super) fn name_at(address: &str) -> String {
    format!("{NAME}/{address}")
}

/// A courier with nothing to bring for so long is not needed.
const IDLE: Duration = Duration::from_secs(60);

/// What gossip travels in.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Letter {
    /// Where an answer reaches the sender.
    pub(super) from: String,
    /// An encoded message.
    #[serde(with = "serde_bytes")]
    pub(super) message: Vec<u8>,
}

impl RemoteMessage for Letter {
    const NAME: &'static str = "greenroom/gossip@1";
}

/// Brings gossip to one address, as soon as there is a way there. What can't be brought is dropped:
/// gossip counts on no message, and its silence tells.
pub(super) struct Courier {
    node: Node,
    address: String,
    /// The member that advertises the address. No other node is cached: a seed name or a stale DNS
    /// record may lead elsewhere next time.
    there: Option<(Peer, ActorRef<Letter>)>,
}

impl Courier {
    pub(super) fn new(node: &Node, address: &str) -> Self {
        Self {
            node: node.clone(),
            address: address.to_owned(),
            there: None,
        }
    }

    /// Sends `letter` to each node at the address, until one of them advertises that address.
    async fn discover(&self, letter: Letter) -> Option<(Peer, ActorRef<Letter>)> {
        let address = &self.address;
        let mut peers = self.node.connect_all(address).await.ok()?;
        while let Some(peer) = peers.next().await {
            let Ok(peer) = peer else { continue };
            let (found, is_owner) = match peer.lookup::<Letter>(&name_at(address)).await {
                Err(FindError::Unknown { .. }) => (peer.lookup(NAME).await, false),
                found => (found, true),
            };
            match found {
                Ok(inbox) => {
                    let _ = inbox.try_tell(letter.clone());
                    if is_owner {
                        return Some((peer, inbox));
                    }
                }
                Err(error) => tracing::debug!(%address, %error, "gossip lookup failed"),
            }
        }
        None
    }
}

#[actor(pub(super))]
impl Courier {
    #[message]
    async fn bring(&mut self, letter: Letter, ctx: &mut Context<Self>) -> ActorResult {
        ctx.set_timer("idle", IDLE, CourierMsg::Rest)?;
        match &self.there {
            Some((peer, inbox)) if peer.state() == PeerState::Connected && !inbox.is_stopped() => {
                // Gossip tolerates lost messages.
                let _ = inbox.try_tell(letter);
            }
            _ => self.there = self.discover(letter).await,
        }
        Ok(())
    }

    #[message]
    fn rest(&mut self, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
