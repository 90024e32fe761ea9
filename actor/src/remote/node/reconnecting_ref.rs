//! [`ReconnectingRef`]: a reference to a published actor that survives restarts of its node.

use std::fmt;
use std::sync::Arc;

use thiserror::Error;

use super::{ConnectError, Node, Peer};
use crate::refs::ActorRef;
use crate::remote::link::peer_state::PeerState;
use crate::remote::messages::lookup::RemoteLookupError;
use crate::remote::messages::remote_message::RemoteMessage;
use crate::sync::Mutex;

/// A reference to the actor that a named node [publishes](Node::publish) under a name.
///
/// An [`ActorRef`] is permanently dead once its node restarts or is lost. Keep a `ReconnectingRef`
/// instead, and [resolve](Self::resolve) it for each use. It never resolves to a different node,
/// even if that node takes over the address. Clones share the cached result.
///
/// ```
/// use greenroom::prelude::*;
/// use greenroom::remote::{Node, ReconnectingRef};
///
/// # #[derive(Default)] struct Counter(u64);
/// # #[actor(remote = "shop/counter@1")]
/// # impl Counter { #[message] fn add(&mut self, n: u64) -> u64 { self.0 += n; self.0 } }
/// # async fn demo(node: Node) -> Result<(), Box<dyn std::error::Error>> {
/// let counter = ReconnectingRef::<CounterMsg>::new(&node, "shop-2", "counter")
///     .address("shop-2:7401");
/// counter.resolve().await?.add(3).await?;
/// # Ok(()) }
/// ```
#[doc(alias = "ActorSelection")]
pub struct ReconnectingRef<M: RemoteMessage> {
    node: Node,
    peer: Arc<str>,
    actor: Arc<str>,
    address: Option<Arc<str>>,
    cached: Arc<Mutex<Option<Resolved<M>>>>,
}

type Resolved<M> = (Peer, ActorRef<M>);

/// The error of [`ReconnectingRef::resolve`]. A later attempt may succeed.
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

impl<M: RemoteMessage> ReconnectingRef<M> {
    /// Creates a reference from `node` to what the node `peer` publishes as `actor`. Does no I/O.
    #[must_use]
    pub fn new(node: &Node, peer: &str, actor: &str) -> Self {
        Self {
            node: node.clone(),
            peer: peer.into(),
            actor: actor.into(),
            address: None,
            cached: Arc::new(Mutex::new(None)),
        }
    }

    /// Sets the address to dial while the peer is not connected. A DNS name is resolved for each
    /// attempt. By default there is no address, and only existing [peers](Node::peers) are reached.
    #[must_use]
    pub fn address(mut self, address: &str) -> Self {
        self.address = Some(address.into());
        self
    }

    /// Returns whether the named node is a [connected](PeerState::Connected) peer. Does no I/O.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.node
            .shared
            .peer(&self.peer)
            .is_some_and(|peer| peer.state() == PeerState::Connected)
    }

    /// Returns the actor. The result is cached while the actor runs and its node is connected.
    ///
    /// # Errors
    ///
    /// Returns [`ResolveError`] if [connecting](Node::connect_to) or the [lookup](Peer::lookup)
    /// fails. Neither is retried.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn resolve(&self) -> Result<ActorRef<M>, ResolveError> {
        let cached = self.cached.lock().clone();
        if let Some((peer, actor)) = cached
            && peer.state() == PeerState::Connected
            && !actor.is_stopped()
        {
            return Ok(actor);
        }

        let peer = match &self.address {
            // Boxed, so that callers do not carry the large handshake future.
            Some(address) => Box::pin(self.node.connect_to(&self.peer, address)).await?,
            None => {
                let peer = self.node.shared.peer(&self.peer);
                peer.ok_or_else(|| ResolveError::NoAddress(self.peer.as_ref().to_owned()))?
            }
        };

        let actor = peer.lookup::<M>(&self.actor).await?;
        // The binding keeps the previous entry until the lock is released.
        let _previous = self.cached.lock().replace((peer, actor.clone()));
        Ok(actor)
    }
}

impl<M: RemoteMessage> Clone for ReconnectingRef<M> {
    fn clone(&self) -> Self {
        Self {
            node: self.node.clone(),
            peer: Arc::clone(&self.peer),
            actor: Arc::clone(&self.actor),
            address: self.address.clone(),
            cached: Arc::clone(&self.cached),
        }
    }
}

impl<M: RemoteMessage> fmt::Debug for ReconnectingRef<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReconnectingRef")
            .field("peer", &self.peer)
            .field("actor", &self.actor)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
