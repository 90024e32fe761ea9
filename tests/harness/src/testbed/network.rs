//! [`Network`]: proxies that hold up or delay the traffic of single nodes.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::proxy::{ANY_PORT, Incoming, Proxy, Upstream};

/// The number of the database. The nodes are numbered from 0.
pub(crate) const DATABASE: usize = usize::MAX;

/// The most chunks in flight in one direction.
const WINDOW: usize = 1_024;

#[derive(Default)]
pub(crate) struct Links {
    /// The pairs between which nothing arrives, and no error tells so.
    pub(crate) cut: BTreeSet<[usize; 2]>,
    /// The delay in each direction between two nodes.
    pub(crate) delay: Duration,
}

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) links: watch::Sender<Links>,
    proxies: JoinSet<()>,
}

impl Network {
    /// Starts the proxy in front of the node or database `to`, and returns its address.
    pub(crate) async fn proxy(&mut self, to: usize, upstream: Upstream) -> SocketAddr {
        let address = match upstream {
            // A node refuses to advertise a loopback address with another port than its own.
            Upstream::Tcp(SocketAddr::V4(node)) => {
                SocketAddr::from(((node.ip().to_bits() | 128).to_be_bytes(), node.port()))
            }
            _ => ANY_PORT,
        };

        let proxy = Proxy::bind(address, upstream).await.expect("a free port");
        let address = proxy.address();

        let links = self.links.subscribe();
        self.proxies.spawn(proxy.run(move |incoming| {
            let IpAddr::V4(source) = incoming.source.ip() else {
                unreachable!("the proxy has an IPv4 address");
            };

            let link = Link {
                ends: [usize::from(source.octets()[3]) - 1, to],
                links: links.clone(),
            };
            link.serve(incoming)
        }));

        address
    }
}

struct Link {
    ends: [usize; 2],
    links: watch::Receiver<Links>,
}

impl Link {
    async fn wait_while_cut(&self) {
        let [a, b] = self.ends;
        let mut links = self.links.clone();
        let is_up = |links: &Links| !links.cut.contains(&[a, b]) && !links.cut.contains(&[b, a]);
        _ = links.wait_for(is_up).await;
    }

    async fn serve(self, incoming: Incoming) -> io::Result<()> {
        self.wait_while_cut().await;
        let (client, server) = incoming.connect().await?;

        let client = io::split(client);
        let server = io::split(server);
        let up = self.forward(client.0, server.1);
        tokio::try_join!(up, self.forward(server.0, client.1)).map(drop)
    }

    async fn forward(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let (sender, mut in_flight) = mpsc::channel(WINDOW);
        let read = async move {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(len @ 1..) = from.read(&mut buffer).await {
                let delay = self.links.borrow().delay * u32::from(self.ends[1] != DATABASE);
                let due = (!delay.is_zero()).then(|| Instant::now() + delay);
                _ = sender.send((due, buffer[..len].to_vec())).await;
            }

            Ok(())
        };

        let write = async {
            while let Some((due, chunk)) = in_flight.recv().await {
                if let Some(due) = due {
                    sleep_until(due).await;
                }
                self.wait_while_cut().await;
                to.write_all(&chunk).await?;
            }

            self.wait_while_cut().await;
            to.shutdown().await
        };

        tokio::try_join!(read, write).map(drop)
    }
}
