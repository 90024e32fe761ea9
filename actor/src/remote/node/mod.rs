//! [`Node`]: a system that other nodes can reach.

mod builder;
mod dialer;
mod directory;
mod duplicates;
mod error;
mod listener;
mod peer;
mod peer_ref;
mod peers;
mod sharing;
mod spawn;
mod warnings;

use std::collections::btree_map::Entry;
use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{join_all, select};
use greenroom_machine::{NodeGeneration, NodeName};
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::AbortHandle;

use super::association::command::LinkCommand;
use super::association::draining::DrainingQueues;
use super::association::trace::TracePropagator;
use super::association::{Association, AssociationConfig};
use super::connection::Channel;
use super::connection::instance::Instance;
use super::link::driver::Link;
use super::messages::directory::{DirectoryMsg, PublishedActor};
use super::messages::remote_message::RemoteMessage;
use super::session::{NodeIdentity, SessionConfig};
use super::transport::Transport;
use crate::discovery::Topic;
use crate::refs::ActorRef;
use crate::sync::Mutex;
use crate::system::System;
use dialer::DialTarget;
use directory::{DirectoryRegistry, PrefixResolver};
use peer::LinkHandle;
use peers::PeerTable;
use spawn::Spawner;
use warnings::WarningLimiter;

pub use builder::NodeBuilder;
pub use error::{ConnectError, NodeError, RemoteSpawnError};
pub use peer::{Peer, PeerEvent};
pub use peer_ref::{PeerRef, ResolveError};
pub use sharing::ShareError;
#[cfg(test)]
pub(super) use sharing::{SenderName, SharingMsg};
pub use spawn::ActorSpec;

/// How long the other side may take to say who it is: more than any round trip and handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A system that other nodes can reach: its actors are used there by the same [`ActorRef`].
///
/// Cheap to clone, and dropping it ends nothing: it belongs to its system, and leaves when that
/// shuts down, after the actors have ended.
#[derive(Clone)]
#[doc(alias("remoting", "Artery", "silo"))]
pub struct Node {
    shared: Arc<Shared>,
    address: SocketAddr,
}

/// What its connections share.
struct Shared {
    system: System,
    identity: NodeIdentity,
    instance: Instance,
    config: SessionConfig,
    transport: Box<dyn Transport>,
    directory: ActorRef<DirectoryMsg<PublishedActor>>,
    registry: Arc<Mutex<DirectoryRegistry>>,
    /// Who may end actors here, and start those of registered types.
    trust_policy: TrustFn,
    trace_propagator: Option<Arc<TracePropagator>>,
    events: Topic<PeerEvent>,
    event_sender: UnboundedSender<PeerEvent>,
    peers: Mutex<PeerTable>,
    warnings: Mutex<WarningLimiter>,
}

type TrustFn = Box<dyn Fn(&str) -> bool + Send + Sync>;

impl Node {
    /// The most other nodes that one knows: 1,000, each with connections, buffers and tasks. Where
    /// there are so many, one that is [lost](PeerState::Lost) makes room for the next, and is not
    /// called any more.
    pub const MAX_PEERS: usize = 1_000;

    /// Prepares a node of that name, which has to be its own among all nodes, at an address such as
    /// `127.0.0.1:7401` or `[::]:7401`. With port 0 the operating system chooses one.
    pub fn builder(name: impl Into<String>, address: impl Into<String>) -> NodeBuilder {
        NodeBuilder::new(name.into(), address.into())
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.shared.identity.name.as_str()
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Which of its lives this is: another one each time that the node is started.
    #[must_use]
    pub fn generation(&self) -> NodeGeneration {
        self.shared.identity.generation
    }

    /// Lets other nodes find an actor under a name, in place of who was published so before. Who
    /// has found it can use it as long as it lives.
    pub fn publish<M: RemoteMessage>(&self, name: impl Into<String>, actor: &ActorRef<M>) {
        self.publish_on_channel(Channel::Main, name.into(), actor);
    }

    /// Lets other nodes find many actors, under names that begin so: `shop/` and what `find` knows
    /// for `shop`, which is told the rest of the name. It has to be quick, as others wait for it.
    pub fn publish_prefix<M: RemoteMessage>(
        &self,
        prefix: impl Into<String>,
        resolver: impl Fn(&str) -> Option<ActorRef<M>> + Send + Sync + 'static,
    ) {
        let resolver: PrefixResolver =
            Arc::new(move |name| Some(PublishedActor::new(&resolver(name)?, Channel::Main)));
        let previous = self
            .shared
            .registry
            .lock()
            .resolvers
            .insert(prefix.into(), resolver);
        drop(previous);
    }

    /// As [`publish`](Self::publish), for what has to arrive soon whatever else is under way, such
    /// as who is there, and who leads: it goes over a connection of its own that each pair of nodes
    /// has. Such messages have 16 KiB at most, and the actor places for 32 of each other node.
    pub fn publish_control<M: RemoteMessage>(&self, name: impl Into<String>, actor: &ActorRef<M>) {
        self.publish_on_channel(Channel::Control, name.into(), actor);
    }

    fn publish_on_channel<M: RemoteMessage>(
        &self,
        channel: Channel,
        name: String,
        actor: &ActorRef<M>,
    ) {
        let published = PublishedActor::new(actor, channel);
        let previous = self
            .shared
            .registry
            .lock()
            .published
            .insert(name, published);
        drop(previous);
    }

    /// Lets other nodes that this one [trusts](NodeBuilder::trust) start actors here from values of
    /// this type, by [`Peer::spawn`].
    pub fn register_spawnable<S: ActorSpec>(&self) {
        let mut registry = self.shared.registry.lock();
        registry.spawners.insert(S::NAME, Spawner::new::<S>());
    }

    /// Tells whoever subscribes what becomes of other nodes: each change of a [`PeerState`], in
    /// order.
    #[must_use]
    #[doc(alias = "monitor_nodes")]
    pub fn events(&self) -> Topic<PeerEvent> {
        self.shared.events.clone()
    }

    /// Lets nobody else find an actor under that name.
    pub fn unpublish(&self, name: &str) {
        let previous = self.shared.registry.lock().published.remove(name);
        drop(previous);
    }

    /// All other nodes that this one knows, by name.
    #[must_use]
    pub fn peers(&self) -> Vec<Peer> {
        let mut peers = self.shared.peers.lock();
        peers.active().values().cloned().collect()
    }

    /// Takes another node for lost at once, as [`lost_after`](NodeBuilder::lost_after) does when
    /// its time is over: for who knows better than a connection tells, such as a membership. All
    /// references to its actors are dead, unless it has come back in a later life than this one. A
    /// node that is not known is none to lose.
    #[doc(alias = "quarantine")]
    pub fn mark_down(&self, node: &str, generation: NodeGeneration) {
        let mut peers = self.shared.peers.lock();
        let peer = peers.active().values().find(|peer| peer.name() == node);
        for link_handle in peer
            .into_iter()
            .flat_map(|peer| [&peer.control, &peer.main])
        {
            // One that has ended has nothing to lose.
            let _ = link_handle
                .association
                .send_command(LinkCommand::MarkDown(generation));
        }
    }

    /// Takes leave of all other nodes, once they have what was written to them, and is known to
    /// none of them afterwards.
    ///
    /// # Cancel safety
    ///
    /// Dropped, the node leaves all the same.
    pub async fn leave(&self) {
        self.shared.leave().await;
    }
}

impl Shared {
    fn peer(&self, name: &str) -> Option<Peer> {
        let name: NodeName = name.parse().ok()?;
        self.peers.lock().active().get(&name).cloned()
    }

    /// Takes a connection of the node of that name, which may have others.
    fn add_connection(
        self: &Arc<Self>,
        name: &NodeName,
        channel: Channel,
        target: Option<&DialTarget>,
        connection: LinkCommand,
    ) -> Result<Peer, ConnectError> {
        // The user's code, which may ask for the peers.
        let is_trusted = (self.trust_policy)(name.as_str());
        let mut peers = self.peers.lock();
        if peers.has_left {
            return Err(ConnectError::Left);
        }
        let has_capacity = peers.make_room_for(name);
        let peer = match peers.active().entry(name.clone()) {
            Entry::Occupied(entry) => {
                let make_dialer = |channel| target.map(|target| self.dialer(target, name, channel));
                entry.get().set_dialer(make_dialer);
                entry.into_mut()
            }
            Entry::Vacant(_) if !has_capacity => {
                return Err(ConnectError::TooManyPeers(Node::MAX_PEERS));
            }
            Entry::Vacant(entry) => entry.insert(self.start_peer(name, is_trusted, target)),
        };
        // Else it ends in this moment, and who calls comes again.
        if channel == Channel::Control && peer.control.association.is_closed() {
            let (control, link) = self.create_link(name, channel, is_trusted, target);
            let [main, association] =
                [&peer.main, &control].map(|link_handle| Arc::clone(&link_handle.association));
            let node = Arc::downgrade(self);
            self.system.spawn_task(async move {
                select(Box::pin(link), pin!(main.closed())).await;
                Self::handle_link_closed(&node, &association);
            });
            peer.control = control;
        }
        let link_handle = match channel {
            Channel::Main => &peer.main,
            Channel::Control => &peer.control,
        };
        let _ = link_handle.association.send_command(connection);
        Ok(peer.clone())
    }

    /// Begins the links to a node that was not known.
    fn start_peer(
        self: &Arc<Self>,
        name: &NodeName,
        is_trusted: bool,
        target: Option<&DialTarget>,
    ) -> Peer {
        let (control, link) = self.create_link(name, Channel::Control, is_trusted, target);
        let control_link = self.system.spawn_task(link);
        let (main, link) = self.create_link(name, Channel::Main, is_trusted, target);
        let associations =
            [&main, &control].map(|link_handle| Arc::clone(&link_handle.association));
        let node = Arc::downgrade(self);
        self.system.spawn_task(async move {
            link.await;
            // As if its connection were lost: the other node may come back over both.
            control_link.abort();
            let _ = control_link.await;
            associations
                .iter()
                .for_each(|association| Self::handle_link_closed(&node, association));
        });
        Peer {
            name: name.clone(),
            main,
            control,
        }
    }

    /// A line has ended, and what has come over it may still wait for actors.
    fn handle_link_closed(node: &Weak<Self>, association: &Association) {
        let evicted = node
            .upgrade()
            .map(|node| node.peers.lock().handle_link_closed(association));
        evicted
            .into_iter()
            .flatten()
            .for_each(DrainingQueues::discard);
    }

    /// One of the ways to another node, and who drives it.
    fn create_link(
        self: &Arc<Self>,
        name: &NodeName,
        channel: Channel,
        is_trusted: bool,
        target: Option<&DialTarget>,
    ) -> (LinkHandle, impl Future<Output = ()> + Send + use<>) {
        let config = AssociationConfig {
            peer_name: name.clone(),
            channel,
            is_trusted,
            trace_propagator: self.trace_propagator.clone(),
        };
        let events = (channel == Channel::Main).then(|| self.event_sender.clone());
        let (link_handle, commands, reporter) = LinkHandle::new(self, config, events);
        let dialer = target.map(|target| self.dialer(target, name, channel));
        let (session_config, identity) = (self.config.clone(), self.identity.clone());
        let link = Link::new(
            &link_handle.association,
            commands,
            session_config,
            identity,
            dialer,
            Box::new(reporter),
        );
        (link_handle, link.run(self.directory.clone()))
    }

    async fn leave(&self) {
        let (known_peers, listener_task) = {
            let mut peers = self.peers.lock();
            (peers.leave(), peers.listener_task.take())
        };
        listener_task.inspect(AbortHandle::abort);
        let leaving = known_peers.map(|mut peer| async move {
            peer.control.leave().await;
            peer.main.leave().await;
        });
        join_all(leaving).await;
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("name", &self.shared.identity.name)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
