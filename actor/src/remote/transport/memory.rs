//! Streams within one process, which a test can cut.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;

use futures::future::{BoxFuture, ready};
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

use super::{Handshake, Listener, Opened, Transport};
use crate::remote::link::connection::Stream;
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
/// use greenroom::testkit::{self, Network};
///
/// # #[derive(Default)] struct Counter(u64);
/// # #[actor(remote = "shop/counter@1")]
/// # impl Counter { #[message] fn add(&mut self, n: u64) -> u64 { self.0 += n; self.0 } }
/// testkit::run(7, async |shop| {
///     let (network, till) = (Network::default(), System::new("till"));
///     let there = Node::bind("shop-1", "shop").over(&network).start(&shop).await.unwrap();
///     there.publish("counter", &shop.spawn("counter", Counter::default).await.unwrap());
///
///     let here = Node::bind("till-1", "till").over(&network).start(&till).await.unwrap();
///     let mut peer = here.connect("shop").await.unwrap();
///     let counter: ActorRef<CounterMsg> = peer.lookup("counter").await.unwrap();
///     assert_eq!(counter.add(3).await.unwrap(), 3);
///
///     network.cut(); // It is connected again in no time.
///     assert_eq!(peer.changed().await, PeerState::Disconnected);
///     assert_eq!(counter.add(3).await.unwrap(), 6);
/// });
/// ```
#[derive(Clone)]
pub struct Network {
    state: Arc<Mutex<State>>,
    wires: Arc<dyn Wires>,
    /// The address of the node that calls others.
    here: Arc<str>,
}

/// What lies between the nodes of a network.
pub(crate) trait Wires: Send + Sync {
    /// Ends when one node hears that another one calls.
    fn reach(&self, from: &str, to: &str) -> BoxFuture<'static, ()>;

    /// Joins the two ends of a stream that one node has opened to another, until it is over.
    fn join(&self, from: &str, to: &str, ends: [DuplexStream; 2]) -> BoxFuture<'static, ()>;
}

/// Wires that take no time, and on which nothing happens.
struct Plain;

#[derive(Default)]
struct State {
    nodes: BTreeMap<String, UnboundedSender<(Opened, String)>>,
    /// Simulated DNS records.
    records: BTreeMap<String, Vec<String>>,
    /// The host of each reassigned address. Faults apply to hosts.
    hosts: BTreeMap<String, String>,
    /// How many lives of nodes have begun.
    lives: u64,
    streams: JoinSet<()>,
    /// How often no stream can be had.
    unreachable: u32,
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
const BUFFER: usize = 4_096;

impl Network {
    #[cfg(feature = "testkit")]
    pub(crate) fn over(wires: Arc<dyn Wires>) -> Self {
        Self {
            wires,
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
    pub(in crate::remote) fn seen_from(&self, address: &str) -> Self {
        Self {
            here: address.into(),
            ..self.clone()
        }
    }

    pub(in crate::remote) fn bind(&self, address: &str) -> Bound {
        let (sender, opened) = unbounded_channel();
        self.state.lock().nodes.insert(address.to_owned(), sender);
        Bound(opened)
    }

    /// What a clock shows when a node begins: later than for all that began before it, and the same
    /// in each run.
    pub(in crate::remote) fn begin_life(&self) -> u64 {
        let mut state = self.state.lock();
        state.lives += 1;
        state.lives
    }

    /// Makes `name` resolve to `addresses`, in this order. By default a name resolves to itself.
    ///
    /// ```
    /// greenroom::testkit::Network::default().set_dns("seeds", &["shop-1", "shop-2"]);
    /// ```
    pub fn set_dns(&self, name: &str, addresses: &[&str]) {
        let addresses = addresses.iter().copied().map(str::to_owned).collect();
        self.state.lock().records.insert(name.to_owned(), addresses);
    }

    /// Ends all connections, with what is under way.
    pub fn cut(&self) {
        self.state.lock().streams.abort_all();
    }

    /// Lets the next attempts to connect fail: so many, or all with `u32::MAX` until this is set to
    /// 0.
    pub fn refuse(&self, attempts: u32) {
        self.state.lock().unreachable = attempts;
    }

    /// How many of them are left.
    #[cfg(test)]
    pub(in crate::remote) fn refuses(&self) -> u32 {
        self.state.lock().unreachable
    }

    /// Opens a stream to a node that hears of it now.
    fn open(&self, address: &str) -> io::Result<Opened> {
        let state = &mut *self.state.lock();
        let (ours, near) = duplex(BUFFER);
        let (far, theirs) = duplex(BUFFER);
        let called = state
            .nodes
            .get(address)
            .map(|it| it.send((opened(theirs), self.here.as_ref().to_owned())));
        let Some(Ok(())) = called else {
            return Err(io::ErrorKind::ConnectionRefused.into());
        };
        while state.streams.try_join_next().is_some() {}
        let (from, to) = (state.host(&self.here), state.host(address));
        let joined = self.wires.join(&from, &to, [near, far]);
        state.streams.spawn(joined);
        Ok(opened(ours))
    }
}

impl Default for Network {
    fn default() -> Self {
        Self {
            state: Arc::default(),
            wires: Arc::new(Plain),
            here: Arc::default(),
        }
    }
}

impl Wires for Plain {
    fn reach(&self, _from: &str, _to: &str) -> BoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    fn join(
        &self,
        _: &str,
        _: &str,
        [mut near, mut far]: [DuplexStream; 2],
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Either end may go first.
            let _ = copy_bidirectional(&mut near, &mut far).await;
        })
    }
}

impl Transport for Network {
    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let records = self.state.lock().records.get(address).cloned();
        Box::pin(ready(Ok(
            records.unwrap_or_else(|| vec![address.to_owned()])
        )))
    }

    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Opened>> {
        let (network, address) = (self.clone(), address.to_owned());
        Box::pin(async move {
            let (from, to) = {
                let mut state = network.state.lock();
                if state.unreachable > 0 {
                    state.unreachable -= 1;
                    return Err(io::ErrorKind::TimedOut.into());
                }
                (state.host(&network.here), state.host(&address))
            };
            network.wires.reach(&from, &to).await;
            network.open(&address)
        })
    }
}

fn opened(stream: impl Stream + 'static) -> Opened {
    Opened {
        stream: Box::new(stream),
        vouches: Box::new(|_| Ok(())),
    }
}

/// An address that is listened at.
pub(in crate::remote) struct Bound(UnboundedReceiver<(Opened, String)>);

impl Listener for Bound {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Handshake, String)>> {
        Box::pin(async {
            let opened = self.0.recv().await;
            let (opened, host) = opened.ok_or(io::ErrorKind::AddrNotAvailable)?;
            Ok((Box::pin(ready(Ok(opened))) as Handshake, host))
        })
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = self.state.lock().nodes.len();
        f.debug_struct("Network").field("nodes", &nodes).finish()
    }
}
