//! [`PublishedName`]: the node and the name under which an actor is published.

use std::sync::Arc;

use thiserror::Error;

use super::{ConnectError, Node, Peer};
use crate::refs::ActorRef;
use crate::remote::link::peer_state::PeerState;
use crate::remote::messages::lookup::RemoteLookupError;
use crate::remote::messages::remote_message::RemoteMessage;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PublishedName {
    pub(super) peer: Arc<str>,
    pub(super) actor: Arc<str>,
    /// The address to dial while the peer is not connected.
    pub(super) address: Option<Arc<str>>,
}

/// The result of a lookup.
pub(super) struct Resolved<M> {
    pub(super) peer: Peer,
    pub(super) actor: ActorRef<M>,
}

/// The error of [`ReconnectingRef::resolve`](super::ReconnectingRef::resolve). A later attempt may
/// succeed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ResolveError {
    /// The named node is not a peer, and the reference has no address.
    #[error("node {0} is not connected: connect to it first, or provide its address")]
    NoAddress(String),
    /// The node could not be reached.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The actor could not be looked up.
    #[error(transparent)]
    Lookup(#[from] RemoteLookupError),
}

impl PublishedName {
    pub(super) fn new(peer: &str, actor: &str) -> Self {
        Self {
            peer: peer.into(),
            actor: actor.into(),
            address: None,
        }
    }

    /// Connects `node` to the peer if necessary, and looks up the actor once.
    pub(super) async fn resolve<M: RemoteMessage>(
        &self,
        node: &Node,
    ) -> Result<Resolved<M>, ResolveError> {
        let peer = match &self.address {
            // Boxed, so that callers do not carry the large handshake future.
            Some(address) => Box::pin(node.connect_to(&self.peer, address)).await?,
            None => {
                let peer = node.shared.peer(&self.peer);
                peer.ok_or_else(|| ResolveError::NoAddress(self.peer.as_ref().to_owned()))?
            }
        };

        let actor = peer.lookup::<M>(&self.actor).await?;
        Ok(Resolved { peer, actor })
    }
}

impl<M: RemoteMessage> Resolved<M> {
    /// Returns whether the actor runs and its node is connected.
    pub(super) fn is_usable(&self) -> bool {
        self.peer.state() == PeerState::Connected && !self.actor.is_stopped()
    }
}
