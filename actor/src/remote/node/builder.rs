//! [`NodeBuilder`]: settings of a node.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use greenroom_machine::{NodeGeneration, NodeName};
use tokio::net::lookup_host;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tracing::Span;

use super::directory::{Directory, DirectoryRegistry};
use super::error::NodeError;
use super::listener::listen;
use super::{Node, PeerEvent, PeerTable, Shared, TrustFn};
use crate::discovery::Topic;
use crate::remote::association::trace::TracePropagator;
use crate::remote::connection::instance::Instance;
use crate::remote::session::{NodeIdentity, ProtocolVersions, SessionConfig};
#[cfg(any(test, feature = "testkit"))]
use crate::remote::transport::memory::MemoryNetwork;
use crate::remote::transport::tcp::{AddressMapper, TcpAcceptor, TcpTransport};
use crate::remote::transport::{Listener, TlsIdentity, Transport};
use crate::shutdown::ShutdownPhase;
use crate::sync::Mutex;
use crate::system::System;

/// The versions of the protocol that this release speaks.
const PROTOCOL_VERSIONS: ProtocolVersions = ProtocolVersions {
    oldest: 2,
    newest: 2,
};

/// How long other nodes are waited for at a shutdown, to take what was written to them.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// A node about to start; see [`Node::bind`].
#[must_use = "nothing starts before `start`"]
pub struct NodeBuilder {
    name: String,
    address: String,
    cluster_name: String,
    identity: Option<TlsIdentity>,
    insecure: bool,
    map_address: AddressMapper,
    trust_policy: TrustFn,
    trace_propagator: Option<Arc<TracePropagator>>,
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
            identity: None,
            insecure: false,
            map_address: Arc::new(str::to_owned),
            trust_policy: Box::new(|_| false),
            trace_propagator: None,
            previous_generation: 0,
            config: SessionConfig::default(),
            #[cfg(any(test, feature = "testkit"))]
            network: None,
        }
    }

    /// Sets by what nodes know each other. Without one, a node listens on loopback alone, and calls
    /// nobody else.
    pub fn tls(mut self, identity: TlsIdentity) -> Self {
        self.identity = Some(identity);
        self
    }

    /// Sets what the cluster is called: nodes of different clusters refuse each other, so that a
    /// wrong address does no harm. `greenroom` unless set.
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.cluster_name = name.into();
        self
    }

    /// Talks to other machines without TLS: whoever gets there can read all messages, and be any
    /// node. For networks that are closed by other means.
    pub fn insecure(mut self) -> Self {
        self.insecure = true;
        self
    }

    /// Sets where a node is called that says it has an address: for networks where others are
    /// reached in other ways than they know, as through forwarded ports. Unless set, it is called
    /// where it says.
    ///
    /// ```
    /// use greenroom::remote::Node;
    ///
    /// // Others call themselves by their names, and a tunnel leads to each.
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

    /// Sets which other nodes, by name, may [end](crate::ActorRef::stop) actors here to which they
    /// have references, and [start](super::Peer::spawn) actors of the types that were
    /// [registered](Node::register). None unless set: a message is all that others can send.
    /// Without TLS whoever connects can say any name.
    pub fn trusted_peers(
        mut self,
        is_trusted: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.trust_policy = Box::new(is_trusted);
        self
    }

    /// Has traces go on at other nodes. `write` tells the trace context of the span in which a
    /// message is sent, as the header `traceparent` of
    /// [W3C Trace Context](https://www.w3.org/TR/trace-context/) has it; anything else is not sent.
    /// `read` is given that with the span of the message at its actor, where that
    /// [traces](crate::Spawn::trace_messages) them. The example `opentelemetry` has both.
    pub fn trace_propagation(
        mut self,
        inject: impl Fn(&Span) -> Option<String> + Send + Sync + 'static,
        extract: impl Fn(&Span, &str) + Send + Sync + 'static,
    ) -> Self {
        self.trace_propagator = Some(Arc::new(TracePropagator {
            inject: Box::new(inject),
            extract: Box::new(extract),
        }));
        self
    }

    /// Sets the last [life](Node::epoch) of this node that is known, by whoever keeps such things:
    /// then this one is a later one also where the clock was set back. Others take news of an
    /// earlier life for old.
    pub fn previous_generation(mut self, previous: NodeGeneration) -> Self {
        self.previous_generation = previous.number();
        self
    }

    /// Puts the node on a network within this process, for tests. Its address is any text there.
    #[cfg(any(test, feature = "testkit"))]
    pub fn with_network(mut self, network: &MemoryNetwork) -> Self {
        self.network = Some(network.clone());
        self
    }

    /// Sets for how long another node may be without a connection before it counts as lost, and
    /// all references to its actors as dead. 10 s unless set: a restart of a switch takes less, and
    /// people notice more. Until then what is sent there waits. With `Duration::MAX` it is lost
    /// when [others say so](Node::mark_down), such as a membership; then connections between two
    /// such nodes that know each other's address are closed after a minute without a message, and
    /// opened again for the next one.
    pub fn down_after(mut self, timeout: Duration) -> Self {
        self.config = self.config.with_down_after(timeout);
        self
    }

    /// Listens, for the actors of a system. It leaves when that shuts down.
    ///
    /// # Errors
    ///
    /// [`NodeError`], with what can't be so and what to do.
    pub async fn start(self, system: &System) -> Result<Node, NodeError> {
        let name: NodeName = self.name.parse()?;
        self.config.validate().map_err(NodeError::InvalidTimeouts)?;
        if let Some(identity) = &self.identity {
            identity
                .validate(&name)
                .map_err(|error| NodeError::Certificate {
                    node: name.to_string(),
                    error,
                })?;
        }
        let bound = self.bind_transport().await?;
        start(system, name, self, bound).await
    }

    async fn bind_transport(&self) -> Result<BoundTransport, NodeError> {
        #[cfg(any(test, feature = "testkit"))]
        if let Some(network) = &self.network {
            return Ok(BoundTransport {
                transport: Box::new(network.with_local_address(&self.address)),
                listener: Box::new(network.bind(&self.address)),
                address: SocketAddr::from(([0; 4], 0)),
                started_at_millis: network.next_generation(),
            });
        }
        if self.identity.is_none() && !self.insecure {
            self.check_loopback().await?;
        }
        let listener = TcpAcceptor::bind(&self.address, self.identity.clone()).await;
        let (listener, address) = listener.map_err(|error| NodeError::Bind {
            address: self.address.clone(),
            error,
        })?;
        Ok(BoundTransport {
            transport: Box::new(TcpTransport {
                identity: self.identity.clone(),
                is_insecure: self.insecure,
                map_address: Arc::clone(&self.map_address),
            }),
            listener: Box::new(listener),
            address,
            started_at_millis: unix_time_millis(),
        })
    }

    async fn check_loopback(&self) -> Result<(), NodeError> {
        let addresses = lookup_host(&self.address).await;
        let mut addresses = addresses.map_err(|error| NodeError::Bind {
            address: self.address.clone(),
            error,
        })?;
        match addresses.all(|address| address.ip().is_loopback()) {
            true => Ok(()),
            false => Err(NodeError::Insecure(self.address.clone())),
        }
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

/// How a node reaches others, and they reach it.
struct BoundTransport {
    transport: Box<dyn Transport>,
    listener: Box<dyn Listener>,
    address: SocketAddr,
    /// Milliseconds since 1970, by the clock that it shares with the others.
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
    let directory = system.spawn(format!("directory-of-{name}"), move || {
        Directory(Arc::clone(&directory_registry))
    });
    let directory = directory.await?;
    let events = system.topic(&format!("nodes-that-{name}-knows"))?;
    let event_sender = spawn_event_publisher(system, events.clone());
    let identity = NodeIdentity {
        versions: PROTOCOL_VERSIONS,
        cluster: builder.cluster_name.into(),
        name,
        generation: NodeGeneration::new(
            bound.started_at_millis,
            builder.previous_generation,
            system.environment().random(),
        ),
    };
    let shared = Arc::new(Shared {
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
        directory,
        registry,
        trust_policy: builder.trust_policy,
        trace_propagator: builder.trace_propagator,
        events,
        event_sender,
        peers: Mutex::new(PeerTable::default()),
        warnings: Mutex::default(),
    });
    let listener_task = system.spawn_task(listen(Arc::downgrade(&shared), bound.listener));
    shared.peers.lock().listener_task = Some(listener_task.abort_handle());
    // Answers that actors gave last are written still.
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

impl System {
    /// Runs a task beside the actors.
    pub(super) fn spawn_task(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let process = &self.environment().spawner;
        process.spawn(&Handle::current(), Box::pin(task))
    }
}

/// Publishes events one after the other.
fn spawn_event_publisher(system: &System, events: Topic<PeerEvent>) -> UnboundedSender<PeerEvent> {
    // Events are as rare as connections, so they don't pile up.
    let (event_sender, mut event_receiver) = unbounded_channel();
    system.spawn_task(async move {
        while let Some(event) = event_receiver.recv().await {
            events.publish(event).await;
        }
    });
    event_sender
}

/// Milliseconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "nothing else tells one life of a node from the one before"
)]
fn unix_time_millis() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since_epoch.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}
