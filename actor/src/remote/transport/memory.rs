//! Streams within one process, which a test can cut.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

use futures::future::{BoxFuture, ready};
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

use super::{ByteStream, Handshake, Listener, OpenedStream, Transport};
use crate::sync::Mutex;

/// A network within one process, for tests of several nodes: it needs no ports, works in virtual
/// time, and can be cut. Nodes are put on it by [`NodeBuilder::over`](crate::remote::NodeBuilder),
/// and reach each other by whatever text they are bound to.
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
///     let (network, till) = (MemoryNetwork::default(), System::new("till"));
///     let there = Node::builder("shop-1", "shop").with_network(&network).start(&shop).await.unwrap();
///     there.publish("counter", &shop.spawn("counter", Counter::default).await.unwrap());
///
///     let here = Node::builder("till-1", "till").with_network(&network).start(&till).await.unwrap();
///     let mut peer = here.connect("shop").await.unwrap();
///     let counter: ActorRef<CounterMsg> = peer.lookup("counter").await.unwrap();
///     assert_eq!(counter.add(3).await.unwrap(), 3);
///
///     network.reset_connections(); // It is connected again in no time.
///     assert_eq!(peer.changed().await, PeerState::Disconnected);
///     assert_eq!(counter.add(3).await.unwrap(), 6);
/// });
/// ```
#[derive(Clone)]
pub struct MemoryNetwork {
    state: Arc<Mutex<State>>,
    links: Arc<dyn LinkModel>,
    /// The address of the node that calls others.
    local_address: Arc<str>,
}

/// What lies between the nodes of a network.
pub(crate) trait LinkModel: Send + Sync {
    /// Ends when one node hears that another one calls.
    fn connect_delay(&self, from: &str, to: &str) -> BoxFuture<'static, ()>;

    /// Joins the two ends of a stream that one node has opened to another, until it is over.
    fn relay(&self, from: &str, to: &str, ends: [DuplexStream; 2]) -> BoxFuture<'static, ()>;
}

/// Wires that take no time, and on which nothing happens.
struct IdealLinks;

#[derive(Default)]
struct State {
    listeners: BTreeMap<String, UnboundedSender<(OpenedStream, String)>>,
    /// Simulated DNS records.
    dns_records: BTreeMap<String, Vec<String>>,
    /// The host of each reassigned address. Faults apply to hosts.
    hosts: BTreeMap<String, String>,
    /// How many lives of nodes have begun.
    last_generation: u64,
    streams: JoinSet<()>,
    /// How often no stream can be had.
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

/// The bytes that are under way in one direction, at each end.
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

    /// The same network, as the node at that address sees it.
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

    /// What a clock shows when a node begins: later than for all that began before it, and the same
    /// in each run.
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

    /// Ends all connections, with what is under way.
    pub fn reset_connections(&self) {
        self.state.lock().streams.abort_all();
    }

    /// Lets the next attempts to connect fail: so many, or all with `u32::MAX` until this is set to
    /// 0.
    pub fn fail_next_dials(&self, attempts: u32) {
        self.state.lock().dials_to_fail = attempts;
    }

    /// How many of them are left.
    #[cfg(test)]
    pub(in crate::remote) fn remaining_dial_failures(&self) -> u32 {
        self.state.lock().dials_to_fail
    }

    /// Opens a stream to a node that hears of it now.
    fn open(&self, address: &str) -> io::Result<OpenedStream> {
        let state = &mut *self.state.lock();
        let (client, client_side) = duplex(BUFFER_SIZE);
        let (server_side, server) = duplex(BUFFER_SIZE);
        let accepted = state.listeners.get(address).map(|listener| {
            listener.send((
                unverified_stream(server),
                self.local_address.as_ref().to_owned(),
            ))
        });
        let Some(Ok(())) = accepted else {
            return Err(io::ErrorKind::ConnectionRefused.into());
        };
        while state.streams.try_join_next().is_some() {}
        let (from, to) = (state.host(&self.local_address), state.host(address));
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
            // Either end may go first.
            let _ = copy_bidirectional(&mut client_side, &mut server_side).await;
        })
    }
}

impl Transport for MemoryNetwork {
    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let records = self.state.lock().dns_records.get(address).cloned();
        Box::pin(ready(Ok(
            records.unwrap_or_else(|| vec![address.to_owned()])
        )))
    }

    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<OpenedStream>> {
        let (network, address) = (self.clone(), address.to_owned());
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

/// An address that is listened at.
pub(in crate::remote) struct MemoryListener(UnboundedReceiver<(OpenedStream, String)>);

impl Listener for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Handshake, String)>> {
        Box::pin(async {
            let opened = self.0.recv().await;
            let (opened, host) = opened.ok_or(io::ErrorKind::AddrNotAvailable)?;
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
