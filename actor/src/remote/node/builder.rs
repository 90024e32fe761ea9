//! [`NodeBuilder`]: configures and starts a node.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::{BoxFuture, select};
use greenroom_machine::{NodeGeneration, NodeName};
use tokio::net::lookup_host;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

use super::directory_actor::{Directory, DirectoryRegistry};
use super::error::NodeError;
use super::hosts;
use super::listener::listen;
use super::{Node, PeerEvent, PeerTable, Shared, TrustFn};
use crate::config_error::ConfigError;
use crate::discovery::Topic;
use crate::remote::connection::node_instance::Instance;
use crate::remote::messages::directory_protocol::{DirectoryMsg, PublishedActor};
use crate::remote::session::{NodeIdentity, ProtocolVersions, SessionConfig};
#[cfg(any(test, feature = "testkit"))]
use crate::remote::transport::memory::MemoryNetwork;
use crate::remote::transport::secret::SecretKey;
use crate::remote::transport::tcp::{
    AddressMapper, Credentials, Security, TcpAcceptor, TcpTransport,
};
use crate::remote::transport::user_secret::{self, IfMissing};
use crate::remote::transport::{
    KeyDirectory, Listener, NoListener, NodeKey, TlsIdentity, Transport,
};
use crate::shutdown_hooks::ShutdownPhase;
use crate::sync::Mutex;
use crate::system::System;

/// The range of wire protocol versions that this release supports.
const PROTOCOL_VERSIONS: ProtocolVersions = ProtocolVersions {
    oldest: 1,
    newest: 2,
};

/// How long shutdown waits for peers to acknowledge the data sent to them. A silent peer is given
/// up after 6 s.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// A builder for a [`Node`], created by [`Node::builder`].
#[must_use = "the node does not start until `start` is called"]
pub struct NodeBuilder {
    name: String,
    address: String,
    cluster_name: String,
    system_name: Option<Arc<str>>,
    credentials: Option<Credentials>,
    secret: Option<String>,
    insecure: bool,
    has_listener: bool,
    versions: ProtocolVersions,
    map_address: AddressMapper,
    trust_policy: TrustFn,
    previous_generation: u64,
    pub(in crate::remote) config: SessionConfig,
    #[cfg(any(test, feature = "testkit"))]
    network: Option<MemoryNetwork>,
}

impl NodeBuilder {
    pub(super) fn new(name: String, address: String) -> Self {
        Self {
            name,
            address,
            cluster_name: "greenroom".to_owned(),
            system_name: None,
            credentials: None,
            secret: None,
            insecure: false,
            has_listener: true,
            versions: PROTOCOL_VERSIONS,
            map_address: Arc::new(str::to_owned),
            trust_policy: Box::new(|_| false),
            previous_generation: 0,
            config: SessionConfig::default(),
            #[cfg(any(test, feature = "testkit"))]
            network: None,
        }
    }

    /// Authenticates and encrypts connections with `secret`, which all nodes must share. Whoever
    /// has it can act as any node. It needs at least 32 random characters, such as those from
    /// `openssl rand -hex 32`.
    ///
    /// Default: the secret in `~/.greenroom-secret`, which the user's first node creates. The node
    /// then listens on and dials only loopback addresses.
    pub fn secret(mut self, secret: impl Into<String>) -> Self {
        self.secret = Some(secret.into());
        self
    }

    /// Authenticates and encrypts connections with the certificate of `identity`, instead of a
    /// [`secret`](Self::secret). A node can then act only under the name in its certificate.
    pub fn tls(mut self, identity: TlsIdentity) -> Self {
        self.credentials = Some(Credentials::Certificate(identity));
        self
    }

    /// Sets the cluster name. Nodes of different clusters refuse each other's handshake, so a wrong
    /// address does no harm. Default: `greenroom`.
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.cluster_name = name.into();
        self
    }

    /// Refuses the nodes of releases that lack the newest version of the protocol.
    #[doc(hidden)]
    pub const fn newest_version_only(mut self) -> Self {
        self.versions.oldest = self.versions.newest;
        self
    }

    /// Announces `name` as that of the node's system. Two nodes that announce different ones refuse
    /// each other, and a node that announces none accepts any.
    #[doc(hidden)]
    pub fn system_name(mut self, name: &str) -> Self {
        self.system_name = Some(name.into());
        self
    }

    /// Turns TLS off, unless the node is given a [`secret`](Self::secret) or a certificate. All its
    /// peers must do the same. Anyone with network access can then read all messages and
    /// impersonate any node, so use this only on a network that is secured by other means.
    pub fn insecure(mut self) -> Self {
        self.insecure = true;
        self
    }

    /// Sets a function that translates a peer's address into the address to dial. Use it where
    /// peers are not reachable at the addresses that they advertise, as with port forwarding.
    /// Default: addresses are dialed unchanged.
    ///
    /// ```
    /// use greenroom::remote::Node;
    ///
    /// // Peers advertise their names as addresses, and each is reached through a local tunnel.
    /// let node = Node::builder("shop-1", "127.0.0.1:0").map_address(|address| match address {
    ///     "shop-2" => "127.0.0.1:7002".to_owned(),
    ///     other => other.to_owned(),
    /// });
    /// # let _ = node;
    /// ```
    pub fn map_address(mut self, map: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        self.map_address = Arc::new(map);
        self
    }

    /// Sets which peers are trusted; `is_trusted` receives the peer's name. Default: none, so peers
    /// can only send messages.
    ///
    /// A trusted peer may [stop](crate::ActorRef::stop), kill or restart local actors to which it
    /// has references, and [spawn](super::Peer::spawn) actors of
    /// [registered](Node::register_spawnable) types. Only certificates tie a name to one node. With
    /// a secret, a peer can claim any name.
    pub fn trusted_peers(
        mut self,
        is_trusted: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.trust_policy = Box::new(is_trusted);
        self
    }

    /// Sets the last known [generation](Node::generation) of this node, for applications that
    /// persist it. The new generation is then greater even if the wall clock was set back. This
    /// matters because peers treat updates from a lower generation as stale.
    pub fn previous_generation(mut self, previous: NodeGeneration) -> Self {
        self.previous_generation = previous.number();
        self
    }

    /// Attaches the node to an in-process `network` for tests. Its address can then be any string.
    #[cfg(any(test, feature = "testkit"))]
    pub fn with_network(mut self, network: &MemoryNetwork) -> Self {
        self.network = Some(network.clone());
        self
    }

    /// Sets how long a peer may be disconnected before it is considered lost and all references to
    /// its actors become dead. Until then, messages to it are buffered.
    ///
    /// Default: 10 s, which outlasts the restart of a network switch; users would notice a longer
    /// wait. By default, it does not apply to the members of this node's cluster, which are lost
    /// when the membership declares them down.
    ///
    /// With `Duration::MAX`, a peer is lost only through [`Node::mark_down`]. If two nodes have no
    /// timeout for each other and know each other's address, they close their connections after a
    /// minute without messages and reopen them on demand.
    pub fn down_after(mut self, timeout: Duration) -> Self {
        self.config = self.config.with_down_after(timeout);
        self
    }

    /// Starts the node for `system` and listens for peers. The node leaves when the system shuts
    /// down.
    ///
    /// # Errors
    ///
    /// Returns [`NodeError`] if the name, timeouts, secret or certificate are invalid, the user's
    /// secret cannot be stored, the address cannot be bound or requires a credential, or the system
    /// cannot start the node's directory actor or event topic.
    pub async fn start(self, system: &System) -> Result<Node, NodeError> {
        self.start_boxed(system).await
    }

    fn start_boxed(self, system: &System) -> BoxFuture<'_, Result<Node, NodeError>> {
        Box::pin(async move {
            let name: NodeName = self.name.parse()?;
            self.config.validate()?;

            if let Some(Credentials::Certificate(identity)) = &self.credentials {
                identity
                    .validate_and_register(&name)
                    .map_err(|error| NodeError::Certificate {
                        node: name.to_string(),
                        error,
                    })?;
            }

            let bound = self.bind_transport(system).await?;
            start(system, name, self, bound).await
        })
    }

    async fn bind_transport(&self, system: &System) -> Result<BoundTransport, NodeError> {
        #[cfg(any(test, feature = "testkit"))]
        if let Some(network) = &self.network {
            return Ok(BoundTransport {
                transport: Box::new(network.with_local_address(&self.address)),
                listener: Box::new(network.bind(&self.address)),
                address: SocketAddr::from(([0; 4], 0)),
                started_at_millis: network.next_generation(),
            });
        }

        let security = self.security().await?;
        let (listener, address) = self.bind_listener(&security).await?;

        // Only the wall clock can order the generations of a node across restarts.
        let since_epoch = system
            .wall_time()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();

        Ok(BoundTransport {
            transport: Box::new(TcpTransport {
                security,
                map_address: Arc::clone(&self.map_address),
            }),
            listener,
            address,
            started_at_millis: u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX),
        })
    }

    async fn security(&self) -> Result<Security, NodeError> {
        Ok(match (&self.credentials, &self.secret) {
            (Some(_), Some(_)) => {
                let reason = "a node with a certificate accepts no secret; remove one of them";
                return Err(ConfigError::new("secret", reason).into());
            }
            (Some(credentials), None) => Security::Tls(credentials.clone()),
            (None, Some(secret)) => Security::Tls(Credentials::Secret(SecretKey::derive(secret)?)),
            (None, None) if self.insecure => Security::Plaintext,
            (None, None) if !self.has_listener => Security::UserSecret(None),
            (None, None) => {
                self.check_loopback().await?;
                Security::UserSecret(Some(user_secret::load(IfMissing::Create).await?))
            }
        })
    }

    async fn bind_listener(
        &self,
        security: &Security,
    ) -> Result<(Box<dyn Listener>, SocketAddr), NodeError> {
        if !self.has_listener {
            return Ok((Box::new(NoListener), (Ipv4Addr::LOCALHOST, 0).into()));
        }

        let bind = async { TcpAcceptor::bind(&self.address, security.credentials().await?).await };
        let (listener, address) = bind.await.map_err(|error| NodeError::Bind {
            address: self.address.clone(),
            error,
        })?;

        Ok((Box::new(listener), address))
    }

    async fn check_loopback(&self) -> Result<(), NodeError> {
        let mut addresses = lookup_host(&self.address)
            .await
            .map_err(|error| NodeError::Bind {
                address: self.address.clone(),
                error,
            })?;

        if !addresses.all(|address| address.ip().is_loopback()) {
            return Err(NodeError::Insecure(self.address.clone()));
        }

        Ok(())
    }
}

/// The settings of a node that only a cluster uses.
pub trait NodeBuilderExt {
    /// Opens no port, so that no other node can connect to this one. Its address is then
    /// `127.0.0.1:0`.
    #[must_use]
    fn without_listener(self) -> Self;

    /// Enables mutual TLS with `key` instead of a certificate. A peer is refused unless its own key
    /// is in `directory`, under the name that it claims. The caller publishes `key` there.
    #[must_use]
    fn published_key(self, key: NodeKey, directory: Arc<dyn KeyDirectory>) -> Self;
}

#[doc(hidden)]
impl NodeBuilderExt for NodeBuilder {
    fn without_listener(mut self) -> Self {
        self.has_listener = false;
        self
    }

    fn published_key(mut self, key: NodeKey, directory: Arc<dyn KeyDirectory>) -> Self {
        self.credentials = Some(Credentials::PublishedKey(key, directory));
        self
    }
}

impl fmt::Debug for NodeBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeBuilder")
            .field("name", &self.name)
            .field("address", &self.address)
            .field("cluster", &self.cluster_name)
            .finish_non_exhaustive()
    }
}

/// A transport for outbound connections and a bound listener for inbound ones.
struct BoundTransport {
    transport: Box<dyn Transport>,
    listener: Box<dyn Listener>,
    address: SocketAddr,
    /// The node's start time in milliseconds since the Unix epoch, or a counter on an in-memory
    /// network.
    started_at_millis: u64,
}

async fn start(
    system: &System,
    name: NodeName,
    builder: NodeBuilder,
    bound: BoundTransport,
) -> Result<Node, NodeError> {
    let registry = Arc::new(Mutex::new(DirectoryRegistry::default()));
    let directory_registry = Arc::clone(&registry);
    let directory = system
        .spawn(format!("directory-of-{name}"), move || {
            Directory(Arc::clone(&directory_registry))
        })
        .await?;

    // Every message to the directory is a request, whose sender gets an error if it is lost.
    system.tolerate_loss::<DirectoryMsg<PublishedActor>>();

    let events = system.topic(&format!("peer-events-of-{name}"))?;
    let event_sender = spawn_event_publisher(system, events.clone());

    let identity = NodeIdentity {
        versions: builder.versions,
        cluster: builder.cluster_name.into(),
        system: builder.system_name,
        name,
        generation: NodeGeneration::new(
            bound.started_at_millis,
            builder.previous_generation,
            system.environment().random(),
        ),
    };

    let authenticates_peers =
        !builder.insecure || builder.credentials.is_some() || builder.secret.is_some();
    let shared = Arc::new_cyclic(|shared| Shared {
        forwarding: hosts::forwarding(shared, system, &identity, authenticates_peers),
        system: system.clone(),
        instance: Instance {
            generation: identity.generation,
            address: match bound.address.port() {
                // An in-memory network has no ports.
                0 => builder.address,
                _ => bound.address.to_string(),
            },
        },
        identity,
        config: builder.config,
        transport: bound.transport,
        tls: match builder.credentials {
            Some(Credentials::Certificate(identity)) => Some(identity),
            Some(Credentials::PublishedKey(..) | Credentials::Secret(_)) | None => None,
        },
        directory,
        registry,
        shares: Arc::default(),
        trust_policy: builder.trust_policy,
        events,
        event_sender,
        peers: Mutex::new(PeerTable::default()),
        warnings: Mutex::default(),
        kept_addresses: Mutex::default(),
    });

    let listener_task = spawn_listener(&shared, bound.listener);
    shared.peers.lock().listener_task = Some(listener_task.abort_handle());

    // Leave in the `Close` phase, so that the last replies of the actors are still sent.
    let node = Arc::clone(&shared);
    system.on_shutdown(
        ShutdownPhase::Close,
        "node",
        LEAVE_TIMEOUT,
        move || async move {
            node.leave().await;
        },
    );

    Ok(Node {
        shared,
        address: bound.address,
    })
}

/// Spawns the task that accepts connections and, for as long as it does, reloads the TLS files.
fn spawn_listener(node: &Arc<Shared>, listener: Box<dyn Listener>) -> JoinHandle<()> {
    let listening = listen(Arc::downgrade(node), listener);
    let Some(tls) = node.tls.clone() else {
        return node.system.spawn_task(listening);
    };

    let name = node.identity.name.clone();
    node.system.spawn_task(async move {
        select(pin!(listening), pin!(tls.reload_periodically(&name))).await;
    })
}

/// Spawns a task that publishes peer events to `events` in order, and returns its input channel.
fn spawn_event_publisher(system: &System, events: Topic<PeerEvent>) -> UnboundedSender<PeerEvent> {
    // Unbounded is safe here: events occur only when a connection changes state.
    let (event_sender, mut event_receiver) = unbounded_channel();
    system.spawn_task(async move {
        while let Some(event) = event_receiver.recv().await {
            events.publish(event).await;
        }
    });

    event_sender
}
