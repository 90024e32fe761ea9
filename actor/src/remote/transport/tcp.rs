//! TCP, with mutual TLS unless that was given up.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{Handshake, Identity, Listener, Opened, Transport};

/// Where to call a node that says it has this address.
pub(in crate::remote) type Route = Arc<dyn Fn(&str) -> String + Send + Sync>;

const NOT_SAFE: &str = "without TLS anybody on the way to another machine could read all messages: \
                        give the node a `tls` identity, or say `insecure`";

/// Opens streams over TCP.
pub(in crate::remote) struct Tcp {
    pub(in crate::remote) identity: Option<Identity>,
    /// Whether it may call other machines without an identity.
    pub(in crate::remote) is_insecure: bool,
    pub(in crate::remote) route: Route,
}

impl Transport for Tcp {
    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let address = (self.route)(address);
        Box::pin(async move {
            let endpoints = lookup_host(address).await?;
            Ok(endpoints.map(|endpoint| endpoint.to_string()).collect())
        })
    }

    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Opened>> {
        let (identity, address) = (self.identity.clone(), address.to_owned());
        let is_insecure = self.is_insecure;
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let Some(identity) = identity else {
                return match is_insecure || stream.peer_addr()?.ip().is_loopback() {
                    true => Ok(plain(stream)),
                    false => Err(io::Error::other(NOT_SAFE)),
                };
            };
            let connector = TlsConnector::from(identity.client());
            let stream = connector.connect(identity.somebody(), stream).await?;
            let certificates = stream.get_ref().1.peer_certificates();
            Ok(Opened {
                vouches: Identity::vouches(certificates),
                stream: Box::new(stream),
            })
        })
    }
}

/// A TCP port that is listened on.
pub(in crate::remote) struct Port {
    listener: TcpListener,
    identity: Option<Identity>,
}

impl Port {
    pub(in crate::remote) async fn bind(
        address: &str,
        identity: Option<Identity>,
    ) -> io::Result<(Self, SocketAddr)> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        Ok((Self { listener, identity }, address))
    }
}

impl Listener for Port {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Handshake, String)>> {
        Box::pin(async {
            let (stream, remote) = self.listener.accept().await?;
            let identity = self.identity.clone();
            let handshake: Handshake = Box::pin(async move {
                stream.set_nodelay(true)?;
                let Some(identity) = identity else {
                    return Ok(plain(stream));
                };
                let stream = TlsAcceptor::from(identity.server()).accept(stream).await?;
                let certificates = stream.get_ref().1.peer_certificates();
                Ok(Opened {
                    vouches: Identity::vouches(certificates),
                    stream: Box::new(stream),
                })
            });
            Ok((handshake, remote.ip().to_string()))
        })
    }
}

/// Without TLS whoever says a name is believed.
fn plain(stream: TcpStream) -> Opened {
    Opened {
        stream: Box::new(stream),
        vouches: Box::new(|_| Ok(())),
    }
}
