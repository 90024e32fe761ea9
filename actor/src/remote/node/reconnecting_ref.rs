//! [`ReconnectingRef`]: a reference to a published actor that survives restarts of its node.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use super::Node;
use super::indirect_ref::IndirectRef;
use super::published_name::{PublishedName, ResolveError, Resolved};
use crate::id::ActorPath;
use crate::refs::ActorRef;
use crate::remote::link::peer_state::PeerState;
use crate::remote::messages::remote_message::RemoteMessage;
use crate::sync::Mutex;

/// A reference to the actor that a named node [publishes](Node::publish) under a name.
///
/// The result of a lookup is permanently dead once its node restarts or is lost. A
/// `ReconnectingRef` repeats the lookup when that is needed. It never reaches a different node,
/// even if that node takes over the address. Cheap to clone.
///
/// It dereferences to an [`ActorRef`]. While the actor cannot be reached, a send waits for up to
/// its timeout. An ask then fails with [`Unreachable`](crate::AskError::Unreachable), and the cause
/// is logged. Messages survive a lost connection, like those of [`ActorRef::reliable`]. The
/// reference never terminates, so to watch one instance of the actor, [resolve](Self::resolve) it.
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
/// counter.add(3).await?;
/// # Ok(()) }
/// ```
#[doc(alias = "ActorSelection")]
pub struct ReconnectingRef<M: RemoteMessage> {
    node: Node,
    name: PublishedName,
    /// The result of the last `resolve`.
    cached: Arc<Mutex<Option<Resolved<M>>>>,
    /// The reference for sends, which is created on first use.
    indirect: Arc<OnceLock<ActorRef<M>>>,
}

impl<M: RemoteMessage> ReconnectingRef<M> {
    /// Creates a reference from `node` to what the node `peer` publishes as `actor`. Does no I/O.
    #[must_use]
    pub fn new(node: &Node, peer: &str, actor: &str) -> Self {
        Self {
            node: node.clone(),
            name: PublishedName::new(peer, actor),
            cached: Arc::new(Mutex::new(None)),
            indirect: Arc::default(),
        }
    }

    /// Sets the address to dial while the peer is not connected. A DNS name is resolved for each
    /// attempt. By default there is no address, and only existing [peers](Node::peers) are reached.
    #[must_use]
    pub fn address(mut self, address: &str) -> Self {
        self.name.address = Some(address.into());
        self.indirect = Arc::default();
        self
    }

    /// Returns whether the named node is a [connected](PeerState::Connected) peer. Does no I/O.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.node
            .shared
            .peer(&self.name.peer)
            .is_some_and(|peer| peer.state() == PeerState::Connected)
    }

    /// Returns the current instance of the actor, without waiting for one. The result is cached
    /// while the actor runs and its node is connected.
    ///
    /// # Errors
    ///
    /// Returns [`ResolveError`] if [connecting](Node::connect_to) or the
    /// [lookup](super::Peer::lookup) fails. Neither is retried.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn resolve(&self) -> Result<ActorRef<M>, ResolveError> {
        if let Some(cached) = &*self.cached.lock()
            && cached.is_usable()
        {
            return Ok(cached.actor.clone());
        }

        let resolved = self.name.resolve::<M>(&self.node).await?;
        let actor = resolved.actor.clone();

        // The binding keeps the previous entry until the lock is released.
        let _previous = self.cached.lock().replace(resolved);
        Ok(actor)
    }
}

impl<M: RemoteMessage> Deref for ReconnectingRef<M> {
    type Target = ActorRef<M>;

    fn deref(&self) -> &ActorRef<M> {
        self.indirect.get_or_init(|| {
            let path = ActorPath::root(&self.name.peer).child(&self.name.actor);
            let indirect = IndirectRef::new(&self.node, path);
            indirect.point_to(self.name.clone());
            indirect.actor_ref()
        })
    }
}

impl<M: RemoteMessage> Clone for ReconnectingRef<M> {
    fn clone(&self) -> Self {
        Self {
            node: self.node.clone(),
            name: self.name.clone(),
            cached: Arc::clone(&self.cached),
            indirect: Arc::clone(&self.indirect),
        }
    }
}

impl<M: RemoteMessage> fmt::Debug for ReconnectingRef<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReconnectingRef")
            .field("peer", &self.name.peer)
            .field("actor", &self.name.actor)
            .field("address", &self.name.address)
            .finish_non_exhaustive()
    }
}
