//! [`Courier`]: brings gossip to one address.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, RemoteMessage};
use serde::{Deserialize, Serialize};

/// The name under which nodes find each other's membership.
pub(super) const NAME: &str = "greenroom/membership";

/// A courier with nothing to bring for so long is not needed.
const IDLE: Duration = Duration::from_secs(60);

/// What gossip travels in.
#[derive(Debug, Serialize, Deserialize)]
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
    there: Option<ActorRef<Letter>>,
}

impl Courier {
    pub(super) fn new(node: &Node, address: &str) -> Self {
        Self {
            node: node.clone(),
            address: address.to_owned(),
            there: None,
        }
    }

    async fn find(&self) -> Option<ActorRef<Letter>> {
        let address = &self.address;
        let found = match self.node.connect(address).await {
            Ok(peer) => peer.lookup(NAME).await.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        found
            .inspect_err(|error| tracing::debug!(%address, error, "no gossip can be brought"))
            .ok()
    }
}

#[actor(pub(super))]
impl Courier {
    #[message]
    async fn bring(&mut self, letter: Letter, ctx: &mut Context<Self>) -> ActorResult {
        ctx.set_timer("idle", IDLE, CourierMsg::Rest)?;
        if self.there.as_ref().is_none_or(ActorRef::is_stopped) {
            self.there = self.find().await;
        }
        if let Some(there) = &self.there {
            // It says more the next time.
            let _ = there.try_tell(letter);
        }
        Ok(())
    }

    #[message]
    fn rest(&mut self, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
