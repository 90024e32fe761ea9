//! [`Node`]: makes an actor system reachable over the network.

mod actor_spec;
mod builder;
mod dialer;
mod directory_actor;
mod duplicate_names;
mod error;
mod hosts;
mod indirect_ref;
mod kept_addresses;
mod listener;
mod members;
#[cfg(feature = "testkit")]
mod message_types;
mod peer;
mod peer_table;
mod published_name;
mod reconnecting_ref;
mod sharing;

use std::collections::btree_map::Entry;
use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{join, join_all, select};
use greenroom_machine::{NodeGeneration, NodeName};
use tokio::sync::mpsc::UnboundedSender;

use super::association::command::LinkCommand;
use super::association::forwarding::Forwarding;
use super::association::{Association, AssociationConfig};
use super::connection::Channel;
use super::connection::node_instance::Instance;
use super::link::driver::Link;
use super::messages::directory_protocol::{DirectoryMsg, PublishedActor};
use super::messages::remote_message::RemoteMessage;
use super::session::{NodeIdentity, SessionConfig};
use super::transport::{TlsIdentity, Transport};
#[cfg(feature = "testkit")]
use crate::codec::reflection::{MessageType, StoredType};
use crate::discovery::Topic;
use crate::refs::ActorRef;
use crate::sync::Mutex;
use crate::system::System;
use actor_spec::Spawner;
use dialer::{ConnectionWarnings, DialTarget};
use directory_actor::{DirectoryRegistry, PrefixResolver};
use kept_addresses::KeptAddresses;
use peer::LinkHandle;
use peer_table::PeerTable;
use sharing::ShareTable;

pub use actor_spec::ActorSpec;
pub use builder::{NodeBuilder, NodeBuilderExt};
pub use error::{ConnectError, NodeError, RemoteSpawnError};
pub use indirect_ref::IndirectRef;
pub use peer::{Peer, PeerEvent};
pub use published_name::ResolveError;
pub use reconnecting_ref::ReconnectingRef;
pub use sharing::ShareError;
#[cfg(test)]
pub(super) use sharing::protocol as sharing_protocol;

/// How long a peer may take to identify itself. It allows for any round trip and TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The network endpoint of an actor system. Other nodes reach its actors through ordinary
/// [`ActorRef`]s.
///
/// Cloning is cheap, and dropping the handle does not stop the node. The node belongs to its system
/// and leaves when the system shuts down, after the actors have stopped.
#[derive(Clone)]
#[doc(alias("remoting", "Artery", "silo"))]
pub struct Node {
    shared: Arc<Shared>,
    address: SocketAddr,
}

/// The state shared by a node's handles, listener and links.
struct Shared {
    system: System,
    identity: NodeIdentity,
    instance: Instance,
    config: SessionConfig,
    transport: Box<dyn Transport>,
    tls: Option<TlsIdentity>,
    directory: ActorRef<DirectoryMsg<PublishedActor>>,
    registry: Arc<Mutex<DirectoryRegistry>>,
    shares: Arc<ShareTable>,
    /// Decides which peers may stop local actors and spawn actors of registered types.
    trust_policy: TrustFn,
    events: Topic<PeerEvent>,
    event_sender: UnboundedSender<PeerEvent>,
    peers: Mutex<PeerTable>,
    forwarding: Arc<Forwarding>,
    warnings: Mutex<ConnectionWarnings>,
    kept_addresses: Mutex<KeptAddresses>,
}

type TrustFn = Box<dyn Fn(&str) -> bool + Send + Sync>;

impl Node {
    /// The maximum number of peers, each of which uses connections, buffers and tasks. At the
    /// limit, a [lost](crate::remote::PeerState::Lost) peer is evicted to admit a new one. It is
    /// then redialed only if its address was given to [`connect`](Self::connect).
    pub const MAX_PEERS: usize = 1_000;

    /// Returns a builder for a node that listens on `address`, such as `127.0.0.1:7401` or
    /// `[::]:7401`. With port 0, the operating system chooses a port. `name` must be unique among
    /// all nodes.
    pub fn builder(name: impl Into<String>, address: impl Into<String>) -> NodeBuilder {
        NodeBuilder::new(name.into(), address.into())
    }

    /// Returns the node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.shared.identity.name.as_str()
    }

    /// Returns the address that the node listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the node's TLS identity, or `None` if it does not use TLS.
    #[must_use]
    pub fn tls_identity(&self) -> Option<&TlsIdentity> {
        self.shared.tls.as_ref()
    }

    /// Returns the node's generation: a number that differs each time the node starts, so that
    /// peers can detect a restart.
    #[must_use]
    pub fn generation(&self) -> NodeGeneration {
        self.shared.identity.generation
    }

    /// Publishes `actor` under `name`, so that peers can [look it up](Peer::lookup). Replaces any
    /// actor published under the same name. References that peers already hold stay valid for as
    /// long as their actor runs.
    pub fn publish<M: RemoteMessage>(&self, name: impl Into<String>, actor: &ActorRef<M>) {
        self.publish_on_channel(Channel::Main, name.into(), actor);
    }

    /// Publishes a family of actors under names of the form `prefix/suffix`.
    ///
    /// For each lookup of such a name, `resolver` is called with the suffix. It must return
    /// quickly, because it blocks other lookups.
    pub fn publish_prefix<M: RemoteMessage>(
        &self,
        prefix: impl Into<String>,
        resolver: impl Fn(&str) -> Option<ActorRef<M>> + Send + Sync + 'static,
    ) {
        #[cfg(feature = "testkit")]
        self.note_message_type(MessageType::of::<M>());
        if M::IS_LOSS_TOLERANT {
            self.shared.system.tolerate_loss::<M>();
        }

        let resolver: PrefixResolver =
            Arc::new(move |name| Some(PublishedActor::new(&resolver(name)?, Channel::Main)));
        let previous = self
            .shared
            .registry
            .lock()
            .resolvers
            .insert(prefix.into(), resolver);
        // Dropping the resolver can run user code, so it happens after the lock is released.
        drop(previous);
    }

    /// Publishes `actor` like [`publish`](Self::publish), but on the control channel.
    ///
    /// The control channel is a second connection between each pair of nodes, for latency-sensitive
    /// messages that must not queue behind other traffic, such as membership and leadership
    /// messages. Messages are limited to 16 KiB, and the flow control window is fixed at 40
    /// messages per peer.
    pub fn publish_control<M: RemoteMessage>(&self, name: impl Into<String>, actor: &ActorRef<M>) {
        self.publish_on_channel(Channel::Control, name.into(), actor);
    }

    fn publish_on_channel<M: RemoteMessage>(
        &self,
        channel: Channel,
        name: String,
        actor: &ActorRef<M>,
    ) {
        #[cfg(feature = "testkit")]
        self.note_message_type(MessageType::of::<M>());
        if M::IS_LOSS_TOLERANT {
            self.shared.system.tolerate_loss::<M>();
        }

        let published = PublishedActor::new(actor, channel);
        let previous = self
            .shared
            .registry
            .lock()
            .published
            .insert(name, published);
        drop(previous);
    }

    /// Allows [trusted peers](NodeBuilder::trusted_peers) to spawn actors on this node from specs
    /// of type `S`, using [`Peer::spawn`].
    pub fn register_spawnable<S: ActorSpec>(&self) {
        #[cfg(feature = "testkit")]
        {
            self.note_message_type(MessageType::new(S::NAME, StoredType::of::<S>()));
            self.note_message_type(MessageType::of::<<S::Actor as crate::behavior::Actor>::Msg>());
        }

        let mut registry = self.shared.registry.lock();
        registry.spawners.insert(S::NAME, Spawner::new::<S>());
    }

    /// Returns the topic on which every change of a peer's [`PeerState`](crate::remote::PeerState)
    /// is published, in order.
    #[must_use]
    #[doc(alias = "monitor_nodes")]
    pub fn events(&self) -> Topic<PeerEvent> {
        self.shared.events.clone()
    }

    /// Removes the actor published under `name`. References that peers already hold stay valid.
    pub fn unpublish(&self, name: &str) {
        let previous = self.shared.registry.lock().published.remove(name);
        drop(previous);
    }

    /// Returns all peers of this node, sorted by name.
    #[must_use]
    pub fn peers(&self) -> Vec<Peer> {
        let mut peers = self.shared.peers.lock();
        peers.active().values().cloned().collect()
    }

    pub(in crate::remote) fn peer(&self, name: &str) -> Option<Peer> {
        self.shared.peer(name)
    }

    /// Declares the peer `node` lost immediately, as if [`down_after`](NodeBuilder::down_after) had
    /// elapsed. All references to its actors become dead.
    ///
    /// This is for external failure detectors, such as cluster membership. It has no effect if the
    /// peer is unknown or has reconnected with a later generation than `generation`.
    ///
    /// The peer is redialed for 10 more minutes, and then removed from the [peers](Self::peers).
    /// After that, only an address that was given to [`connect`](Self::connect) is still dialed.
    /// Cluster membership dials its former members by itself, every 30 s by default.
    #[doc(alias = "quarantine")]
    pub fn mark_down(&self, node: &str, generation: NodeGeneration) {
        let mut peers = self.shared.peers.lock();
        let Some(peer) = peers.active().values().find(|peer| peer.name() == node) else {
            return;
        };

        for link_handle in [&peer.control, &peer.main] {
            // A link that has already ended needs no action.
            let _ = link_handle
                .association
                .send_command(LinkCommand::MarkDown(generation));
        }
    }

    /// Disconnects gracefully from all peers, after they have acknowledged the data sent to them.
    /// Afterward, no peer knows this node.
    ///
    /// # Cancel safety
    ///
    /// If canceled, the node still leaves.
    pub async fn leave(&self) {
        let shared = Arc::clone(&self.shared);
        let leaving = async move { shared.leave().await };
        let _ = self.shared.system.spawn_task(leaving).await;
    }
}

impl Shared {
    fn peer(&self, name: &str) -> Option<Peer> {
        let name: NodeName = name.parse().ok()?;
        self.peers.lock().active().get(&name).cloned()
    }

    /// Passes a new connection to the link for the peer `name`, creating the peer if it is unknown.
    fn add_connection(
        self: &Arc<Self>,
        name: &NodeName,
        channel: Channel,
        target: Option<&DialTarget>,
        connection: LinkCommand,
    ) -> Result<Peer, ConnectError> {
        // The policy is user code and may call `peers`, so run it before taking the lock.
        let is_trusted = (self.trust_policy)(name.as_str());
        let mut peers = self.peers.lock();
        if peers.has_left {
            return Err(ConnectError::Left);
        }

        let has_capacity = peers.make_room_for(name);
        let member_address = peers.members.get(name).cloned();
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

        // Replace a closed control link. If it is only about to close, the peer dials again.
        if channel == Channel::Control && peer.control.association.is_closed() {
            let (control, link) = self.create_link(name, channel, is_trusted, target);
            let main = Arc::clone(&peer.main.association);
            let association = Arc::clone(&control.association);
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
        if let Some(target) = target {
            *link_handle.association.dialed_address.lock() = Some(target.address.clone());
        }
        let _ = link_handle.association.send_command(connection);

        if let Some(address) = member_address {
            self.treat_as_member(peer, &address);
        }

        Ok(peer.clone())
    }

    /// Starts the main and control links for a new peer.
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

            // Abort it like a lost connection: the peer may reconnect on both channels.
            control_link.abort();
            let _ = control_link.await;

            for association in &associations {
                Self::handle_link_closed(&node, association);
            }
        });

        Peer {
            name: name.clone(),
            main,
            control,
        }
    }

    /// Keeps track of the messages from a closed link that still wait for mailbox capacity, and
    /// discards any older backlog that they replace.
    fn handle_link_closed(node: &Weak<Self>, association: &Association) {
        let evicted = node
            .upgrade()
            .map(|node| node.peers.lock().handle_link_closed(association));

        for queues in evicted.into_iter().flatten() {
            queues.discard();
        }
    }

    /// Creates the link for one channel to a peer. Returns its handle and the future that runs it.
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
            forwarding: Arc::downgrade(&self.forwarding),
        };
        let events = (channel == Channel::Main).then(|| self.event_sender.clone());
        let (link_handle, commands, reporter) = LinkHandle::new(self, config, events);
        let dialer = target.map(|target| self.dialer(target, name, channel));
        let session_config = match channel {
            Channel::Main => self.config.clone(),
            Channel::Control => self.config.clone().for_control_channel(),
        };

        let link = Link::new(
            &link_handle.association,
            commands,
            session_config,
            self.identity.clone(),
            dialer,
            Box::new(reporter),
        );
        (link_handle, link.run(self.directory.clone()))
    }

    async fn leave(&self) {
        self.forget_addresses();
        join(self.flush_outboxes(), self.wait_for_relays()).await;

        let (known_peers, listener_task) = {
            let mut peers = self.peers.lock();
            (peers.leave(), peers.listener_task.take())
        };

        if let Some(task) = listener_task {
            task.abort();
        }

        join_all(known_peers.map(Peer::leave)).await;
        self.forwarding.close();
        self.count_unsent().await;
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
