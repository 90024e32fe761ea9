//! [`NodeBuilder`]: settings of a node.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use greenroom_machine::{NodeEpoch, NodeName};
use tokio::net::lookup_host;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tracing::Span;

use super::directory::{Directory, Names};
use super::errors::NodeError;
use super::listening::listen;
use super::{Node, NodeEvent, Peers, Shared, Trust};
use crate::groups::Topic;
use crate::remote::link::instance::Instance;
use crate::remote::messages::trace::Traces;
use crate::remote::session::{Identity as Introduction, Settings, Versions};
#[cfg(any(test, feature = "testkit"))]
use crate::remote::transport::memory::Network;
use crate::remote::transport::tcp::{Port, Route, Tcp};
use crate::remote::transport::{Identity, Listener, Transport};
use crate::shutdown::Phase;
use crate::sync::Mutex;
use crate::system::System;

/// The versions of the protocol that this release speaks.
const VERSIONS: Versions = Versions {
    oldest: 2,
    newest: 2,
};

/// How long other nodes are waited for at a shutdown, to take what was written to them.
const LEAVING: Duration = Duration::from_secs(10);

/// A node about to start; see [`Node::bind`].
#[must_use = "nothing starts before `start`"]
pub struct NodeBuilder {
    name: String,
    address: String,
    cluster: String,
    identity: Option<Identity>,
    insecure: bool,
    route: Route,
    trust: Trust,
    traces: Option<Arc<Traces>>,
    last_life: u64,
    pub(in crate::remote) settings: Settings,
    #[cfg(any(test, feature = "testkit"))]
    network: Option<Network>,
}

impl NodeBuilder {
    pub(super) fn new(name: String, address: String) -> Self {
        Self {
            name,
            address,
            cluster: "greenroom".to_owned(),
            identity: None,
            insecure: false,
            route: Arc::new(str::to_owned),
            trust: Box::new(|_| false),
            traces: None,
            last_life: 0,
            settings: Settings::default(),
            #[cfg(any(test, feature = "testkit"))]
            network: None,
        }
    }

    /// Sets by what nodes know each other. Without one, a node listens on loopback alone, and calls
    /// nobody else.
    pub fn tls(mut self, identity: Identity) -> Self {
        self.identity = Some(identity);
        self
    }

    /// Sets what the cluster is called: nodes of different clusters refuse each other, so that a
    /// wrong address does no harm. `greenroom` unless set.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.cluster = name.into();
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
    /// let node = Node::bind("shop-1", "127.0.0.1:0").route(|address| match address {
    ///     "shop-2" => "127.0.0.1:7002".to_owned(),
    ///     other => other.to_owned(),
    /// });
    /// # let _ = node;
    /// ```
    pub fn route(mut self, route: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        self.route = Arc::new(route);
        self
    }

    /// Sets which other nodes, by name, may [end](crate::ActorRef::stop) actors here to which they
    /// have references, and [start](super::Peer::spawn) actors of the types that were
    /// [registered](Node::register). None unless set: a message is all that others can send.
    /// Without TLS whoever connects can say any name.
    pub fn trust(mut self, which: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        self.trust = Box::new(which);
        self
    }

    /// Has traces go on at other nodes. `write` tells the trace context of the span in which a
    /// message is sent, as the header `traceparent` of
    /// [W3C Trace Context](https://www.w3.org/TR/trace-context/) has it; anything else is not sent.
    /// `read` is given that with the span of the message at its actor, where that
    /// [traces](crate::Spawn::trace_messages) them. The example `opentelemetry` has both.
    pub fn traces(
        mut self,
        write: impl Fn(&Span) -> Option<String> + Send + Sync + 'static,
        read: impl Fn(&Span, &str) + Send + Sync + 'static,
    ) -> Self {
        self.traces = Some(Arc::new(Traces {
            write: Box::new(write),
            read: Box::new(read),
        }));
        self
    }

    /// Sets the last [life](Node::epoch) of this node that is known, by whoever keeps such things:
    /// then this one is a later one also where the clock was set back. Others take news of an
    /// earlier life for old.
    pub fn after(mut self, last: NodeEpoch) -> Self {
        self.last_life = last.life();
        self
    }

    /// Puts the node on a network within this process, for tests. Its address is any text there.
    #[cfg(any(test, feature = "testkit"))]
    pub fn over(mut self, network: &Network) -> Self {
        self.network = Some(network.clone());
        self
    }

    /// Sets for how long another node may be without a connection before it counts as lost, and
    /// all references to its actors as dead. 10 s unless set: a restart of a switch takes less, and
    /// people notice more. Until then what is sent there waits. With `Duration::MAX` it is lost
    /// when [others say so](Node::declare_lost), such as a membership; then connections between two
    /// such nodes that know each other's address are closed after a minute without a message, and
    /// opened again for the next one.
    pub fn lost_after(mut self, time: Duration) -> Self {
        self.settings = self.settings.lost_after(time);
        self
    }

    /// Listens, for the actors of a system. It leaves when that shuts down.
    ///
    /// # Errors
    ///
    /// [`NodeError`], with what can't be so and what to do.
    pub async fn start(self, system: &System) -> Result<Node, NodeError> {
        let name: NodeName = self.name.parse()?;
        self.settings.check().map_err(NodeError::Times)?;
        if let Some(identity) = &self.identity {
            identity
                .validate(&name)
                .map_err(|error| NodeError::Certificate {
                    node: name.to_string(),
                    error,
                })?;
        }
        let wiring = self.wire().await?;
        start(system, name, self, wiring).await
    }

    async fn wire(&self) -> Result<Wiring, NodeError> {
        #[cfg(any(test, feature = "testkit"))]
        if let Some(network) = &self.network {
            return Ok(Wiring {
                transport: Box::new(network.seen_from(&self.address)),
                listener: Box::new(network.bind(&self.address)),
                address: SocketAddr::from(([0; 4], 0)),
                began: network.begin_life(),
            });
        }
        if self.identity.is_none() && !self.insecure {
            self.check_loopback().await?;
        }
        let port = Port::bind(&self.address, self.identity.clone()).await;
        let (port, address) = port.map_err(|error| NodeError::Address {
            address: self.address.clone(),
            error,
        })?;
        Ok(Wiring {
            transport: Box::new(Tcp {
                identity: self.identity.clone(),
                is_insecure: self.insecure,
                route: Arc::clone(&self.route),
            }),
            listener: Box::new(port),
            address,
            began: wall_clock(),
        })
    }

    async fn check_loopback(&self) -> Result<(), NodeError> {
        let found = lookup_host(&self.address).await;
        let mut found = found.map_err(|error| NodeError::Address {
            address: self.address.clone(),
            error,
        })?;
        match found.all(|address| address.ip().is_loopback()) {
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
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}

/// How a node reaches others, and they reach it.
struct Wiring {
    transport: Box<dyn Transport>,
    listener: Box<dyn Listener>,
    address: SocketAddr,
    /// Milliseconds since 1970, by the clock that it shares with the others.
    began: u64,
}

async fn start(
    system: &System,
    name: NodeName,
    builder: NodeBuilder,
    wiring: Wiring,
) -> Result<Node, NodeError> {
    let names = Arc::new(Mutex::new(Names::default()));
    let own = Arc::clone(&names);
    let directory = system.spawn(format!("directory-of-{name}"), move || {
        Directory(Arc::clone(&own))
    });
    let directory = directory.await?;
    let events = system.topic(&format!("nodes-that-{name}-knows"))?;
    let tell = tell_events(system, events.clone());
    let me = Introduction {
        versions: VERSIONS,
        cluster: builder.cluster.into(),
        name,
        epoch: NodeEpoch::begin(
            wiring.began,
            builder.last_life,
            system.environment().random(),
        ),
    };
    let shared = Arc::new(Shared {
        system: system.clone(),
        instance: Instance {
            epoch: me.epoch,
            address: match wiring.address.port() {
                // An in-memory network has no ports.
                0 => builder.address,
                _ => wiring.address.to_string(),
            },
        },
        me,
        settings: builder.settings,
        transport: wiring.transport,
        directory,
        names,
        trust: builder.trust,
        traces: builder.traces,
        events,
        tell,
        peers: Mutex::new(Peers::default()),
        warnings: Mutex::default(),
    });
    let listening = system.spawn_task(listen(Arc::downgrade(&shared), wiring.listener));
    shared.peers.lock().listening = Some(listening.abort_handle());
    // Answers that actors gave last are written still.
    let node = Arc::clone(&shared);
    system.on_shutdown(Phase::Close, "node", LEAVING, move || async move {
        node.leave().await;
    });
    Ok(Node {
        shared,
        address: wiring.address,
    })
}

impl System {
    /// Runs a task beside the actors.
    pub(super) fn spawn_task(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let process = &self.environment().process;
        process.spawn(&Handle::current(), Box::pin(task))
    }
}

/// Publishes events one after the other.
fn tell_events(system: &System, events: Topic<NodeEvent>) -> UnboundedSender<NodeEvent> {
    // Events are as rare as connections, so they don't pile up.
    let (tell, mut told) = unbounded_channel();
    system.spawn_task(async move {
        while let Some(event) = told.recv().await {
            events.publish(event).await;
        }
    });
    tell
}

/// Milliseconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "nothing else tells one life of a node from the one before"
)]
fn wall_clock() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}
