//! [`MemoryNetwork`]: an in-process transport with fault injection.
//!
//! # Design
//!
//! Node generations come from a counter in the network instead of the wall clock, so that a seed
//! reproduces a run exactly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

use futures::future::{BoxFuture, ready};
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

use super::{ByteStream, Handshake, Listener, OpenedStream, Transport};
use crate::sync::Mutex;

/// An in-process network for tests with several nodes.
///
/// It needs no ports, works in virtual time, and can inject connection failures. Attach nodes with
/// [`NodeBuilder::with_network`](crate::remote::NodeBuilder::with_network); any string can serve as
/// an address.
///
/// ```
/// use std::time::Duration;
///
/// use greenroom::prelude::*;
/// use greenroom::remote::{Node, PeerState};
/// use greenroom::testkit::{self, MemoryNetwork};
///
/// # #[derive(Default)] struct Counter(u64);
/// # #[actor(remote = "shop/counter@1")]
/// # impl Counter { #[message] fn add(&mut self, n: u64) -> u64 { self.0 += n; self.0 } }
/// testkit::run(7, async |shop| {
///     let network = MemoryNetwork::default();
///     let builder = Node::builder("shop-1", "shop").with_network(&network);
///     let server = builder.start(&shop).await.unwrap();
///     server.publish("counter", &shop.spawn("counter", Counter::default).await.unwrap());
///
///     let till = System::new("till");
///     let builder = Node::builder("till-1", "till").with_network(&network);
///     let client = builder.start(&till).await.unwrap();
///     let mut peer = client.connect("shop").await.unwrap();
///     let counter: ActorRef<CounterMsg> = peer.lookup("counter").await.unwrap();
///     assert_eq!(counter.add(3).await.unwrap(), 3);
///
///     network.reset_connections(); // The nodes reconnect automatically.
///     assert_eq!(peer.changed().await, PeerState::Disconnected);
///     assert_eq!(counter.add(3).await.unwrap(), 6);
/// });
/// ```
#[derive(Clone)]
pub struct MemoryNetwork {
    state: Arc<Mutex<State>>,
    links: Arc<dyn LinkModel>,
    /// The address of the node that dials through this handle.
    local_address: Arc<str>,
}

/// A model of the latency and faults of the links between hosts.
pub(crate) trait LinkModel: Send + Sync {
    /// Returns a future that completes when a connection attempt from `from` reaches `to`.
    fn connect_delay(&self, from: &str, to: &str) -> BoxFuture<'static, ()>;

    /// Returns a future that copies data between the two `ends` of a connection until it closes.
    fn relay(&self, from: &str, to: &str, ends: [DuplexStream; 2]) -> BoxFuture<'static, ()>;
}

/// A simulated network without latency or faults.
struct IdealLinks;

#[derive(Default)]
struct State {
    listeners: BTreeMap<String, UnboundedSender<(OpenedStream, String)>>,
    /// Simulated DNS records.
    dns_records: BTreeMap<String, Vec<String>>,
    /// The simulated machine behind each reassigned address. Injected faults apply to machines, not
    /// to addresses.
    hosts: BTreeMap<String, String>,
    /// The number of node starts on this network, which stands in for a node's start time.
    last_generation: u64,
    streams: JoinSet<()>,
    /// The number of upcoming dials that will fail.
    dials_to_fail: u32,
}

impl State {
    fn host(&self, address: &str) -> String {
        self.hosts
            .get(address)
            .map_or(address, String::as_str)
            .to_owned()
    }
}

/// The buffer size at each end of a connection, in bytes per direction.
const BUFFER_SIZE: usize = 4_096;

impl MemoryNetwork {
    #[cfg(feature = "testkit")]
    pub(crate) fn with_links(links: Arc<dyn LinkModel>) -> Self {
        Self {
            links,
            ..Self::default()
        }
    }

    /// Assigns `address` to `host`, and makes the host's name resolve to it.
    #[cfg(feature = "testkit")]
    pub(crate) fn assign(&self, host: &str, address: &str) {
        self.set_dns(host, &[address]);
        self.state
            .lock()
            .hosts
            .insert(address.to_owned(), host.to_owned());
    }

    /// Returns a handle to the same network that dials from `address`.
    pub(in crate::remote) fn with_local_address(&self, address: &str) -> Self {
        Self {
            local_address: address.into(),
            ..self.clone()
        }
    }

    pub(in crate::remote) fn bind(&self, address: &str) -> MemoryListener {
        let (sender, receiver) = unbounded_channel();
        self.state
            .lock()
            .listeners
            .insert(address.to_owned(), sender);

        MemoryListener(receiver)
    }

    /// Returns a deterministic substitute for a node's start time, greater than all earlier ones.
    pub(in crate::remote) fn next_generation(&self) -> u64 {
        let mut state = self.state.lock();
        state.last_generation += 1;
        state.last_generation
    }

    /// Makes `name` resolve to `addresses`, in this order. By default a name resolves to itself.
    ///
    /// ```
    /// greenroom::testkit::MemoryNetwork::default().set_dns("seeds", &["shop-1", "shop-2"]);
    /// ```
    pub fn set_dns(&self, name: &str, addresses: &[&str]) {
        let addresses = addresses.iter().copied().map(str::to_owned).collect();
        self.state
            .lock()
            .dns_records
            .insert(name.to_owned(), addresses);
    }

    /// Resets all connections, dropping any data in transit.
    pub fn reset_connections(&self) {
        self.state.lock().streams.abort_all();
    }

    /// Makes the next `attempts` connection attempts fail. Pass `u32::MAX` to fail all attempts,
    /// and 0 to stop failing them.
    pub fn fail_next_dials(&self, attempts: u32) {
        self.state.lock().dials_to_fail = attempts;
    }

    /// Returns the number of upcoming dials that will still fail.
    #[cfg(test)]
    pub(in crate::remote) fn remaining_dial_failures(&self) -> u32 {
        self.state.lock().dials_to_fail
    }

    /// Connects to the listener at `address` without delay.
    fn open(&self, address: &str) -> io::Result<OpenedStream> {
        let state = &mut *self.state.lock();
        let (client, client_side) = duplex(BUFFER_SIZE);
        let (server_side, server) = duplex(BUFFER_SIZE);

        let listener = state
            .listeners
            .get(address)
            .ok_or(io::ErrorKind::ConnectionRefused)?;
        let accepted = (
            unverified_stream(server),
            self.local_address.as_ref().to_owned(),
        );
        if listener.send(accepted).is_err() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }

        // Free the tasks of the connections that have closed.
        while state.streams.try_join_next().is_some() {}

        let from = state.host(&self.local_address);
        let to = state.host(address);
        let relay = self.links.relay(&from, &to, [client_side, server_side]);
        state.streams.spawn(relay);

        Ok(unverified_stream(client))
    }
}

impl Default for MemoryNetwork {
    fn default() -> Self {
        Self {
            state: Arc::default(),
            links: Arc::new(IdealLinks),
            local_address: Arc::default(),
        }
    }
}

impl LinkModel for IdealLinks {
    fn connect_delay(&self, _from: &str, _to: &str) -> BoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    fn relay(
        &self,
        _: &str,
        _: &str,
        [mut client_side, mut server_side]: [DuplexStream; 2],
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // An error only means that one end was closed first.
            let _ = copy_bidirectional(&mut client_side, &mut server_side).await;
        })
    }
}

impl Transport for MemoryNetwork {
    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let records = self.state.lock().dns_records.get(address).cloned();
        let endpoints = records.unwrap_or_else(|| vec![address.to_owned()]);
        Box::pin(ready(Ok(endpoints)))
    }

    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<OpenedStream>> {
        let network = self.clone();
        let address = address.to_owned();
        Box::pin(async move {
            let (from, to) = {
                let mut state = network.state.lock();
                if state.dials_to_fail > 0 {
                    state.dials_to_fail -= 1;
                    return Err(io::ErrorKind::TimedOut.into());
                }

                (state.host(&network.local_address), state.host(&address))
            };

            network.links.connect_delay(&from, &to).await;
            network.open(&address)
        })
    }
}

fn unverified_stream(stream: impl ByteStream + 'static) -> OpenedStream {
    OpenedStream {
        stream: Box::new(stream),
        verify_name: Box::new(|_| Ok(())),
    }
}

/// A listener on a [`MemoryNetwork`].
pub(in crate::remote) struct MemoryListener(UnboundedReceiver<(OpenedStream, String)>);

impl Listener for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Handshake, String)>> {
        Box::pin(async {
            let (opened, host) = self.0.recv().await.ok_or(io::ErrorKind::AddrNotAvailable)?;
            Ok((Box::pin(ready(Ok(opened))) as Handshake, host))
        })
    }
}

impl fmt::Debug for MemoryNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = self.state.lock().listeners.len();
        f.debug_struct("MemoryNetwork")
            .field("nodes", &nodes)
            .finish()
    }
}
