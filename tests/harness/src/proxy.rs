//! [`Proxy`]: accepts TCP connections, and connects each to a server.
//!
//! Its user moves the bytes, and so decides how they are delayed, changed or lost.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::task::JoinSet;

/// The address for a proxy on any free port of 127.0.0.1.
pub const ANY_PORT: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0));

/// The server behind a proxy.
#[derive(Clone)]
pub enum Upstream {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

/// A connection to an [`Upstream`].
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub struct Proxy {
    listener: TcpListener,
    upstream: Upstream,
}

/// A client that the server does not know of yet.
pub struct Incoming {
    pub source: SocketAddr,
    client: TcpStream,
    upstream: Upstream,
}

impl Proxy {
    pub async fn bind(address: SocketAddr, upstream: Upstream) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        Ok(Self { listener, upstream })
    }

    pub fn address(&self) -> SocketAddr {
        self.listener.local_addr().expect("the listener is bound")
    }

    /// Runs `forward` in a task for each client. Dropping the future closes all connections.
    pub async fn run<F>(self, mut forward: impl FnMut(Incoming) -> F)
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let mut connections = JoinSet::new();
        while let Ok((client, source)) = self.listener.accept().await {
            while connections.try_join_next().is_some() {}
            connections.spawn(forward(Incoming {
                source,
                client,
                upstream: self.upstream.clone(),
            }));
        }

        // After a failed `accept`, new clients are refused, and the others go on.
        drop(self.listener);
        while connections.join_next().await.is_some() {}
    }
}

impl Incoming {
    /// Connects to the server. Returns the client and the server, which send without delay.
    pub async fn connect(self) -> io::Result<(TcpStream, Box<dyn Stream>)> {
        self.client.set_nodelay(true)?;

        let server: Box<dyn Stream> = match self.upstream {
            Upstream::Unix(path) => Box::new(UnixStream::connect(path).await?),
            Upstream::Tcp(address) => {
                let server = TcpStream::connect(address).await?;
                server.set_nodelay(true)?;
                Box::new(server)
            }
        };

        Ok((self.client, server))
    }
}
