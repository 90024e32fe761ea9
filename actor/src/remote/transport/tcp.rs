//! The TCP transport, with optional mutual TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{Handshake, Listener, OpenedStream, TlsIdentity, Transport};

/// A function that translates a peer's address into the address to dial.
pub(in crate::remote) type AddressMapper = Arc<dyn Fn(&str) -> String + Send + Sync>;

/// The size of the read buffer below TLS, in bytes. Without it, rustls reads 4 KiB at a time.
const READ_BUFFER_SIZE: usize = 32 << 10;

const TLS_REQUIRED: &str = "cannot connect to a non-loopback address without TLS: configure an \
                            identity with `tls`, or opt out with `insecure`";

/// A transport that dials over TCP.
pub(in crate::remote) struct TcpTransport {
    pub(in crate::remote) identity: Option<TlsIdentity>,
    /// Whether non-loopback addresses may be dialed without TLS.
    pub(in crate::remote) is_insecure: bool,
    pub(in crate::remote) map_address: AddressMapper,
}

impl Transport for TcpTransport {
    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let address = (self.map_address)(address);
        Box::pin(async move {
            let endpoints = lookup_host(address).await?;
            Ok(endpoints.map(|endpoint| endpoint.to_string()).collect())
        })
    }

    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<OpenedStream>> {
        let identity = self.identity.clone();
        let address = address.to_owned();
        let is_insecure = self.is_insecure;
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;

            let Some(identity) = identity else {
                if !is_insecure && !stream.peer_addr()?.ip().is_loopback() {
                    return Err(io::Error::other(TLS_REQUIRED));
                }

                return Ok(plaintext_stream(stream));
            };

            let stream = BufReader::with_capacity(READ_BUFFER_SIZE, stream);
            let connector = TlsConnector::from(identity.client_config());
            let stream = connector
                .connect(TlsIdentity::placeholder_server_name(), stream)
                .await?;

            let (_, session) = stream.get_ref();
            let certificates = session.peer_certificates();
            Ok(OpenedStream {
                verify_name: identity.name_verifier(certificates),
                stream: Box::new(stream),
            })
        })
    }
}

/// A TCP listener that performs the TLS handshake if it has an identity.
pub(in crate::remote) struct TcpAcceptor {
    listener: TcpListener,
    identity: Option<TlsIdentity>,
}

impl TcpAcceptor {
    pub(in crate::remote) async fn bind(
        address: &str,
        identity: Option<TlsIdentity>,
    ) -> io::Result<(Self, SocketAddr)> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        Ok((Self { listener, identity }, address))
    }
}

impl Listener for TcpAcceptor {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Handshake, String)>> {
        Box::pin(async {
            let (stream, remote) = self.listener.accept().await?;
            let identity = self.identity.clone();
            let handshake: Handshake = Box::pin(async move {
                stream.set_nodelay(true)?;
                let Some(identity) = identity else {
                    return Ok(plaintext_stream(stream));
                };

                let stream = BufReader::with_capacity(READ_BUFFER_SIZE, stream);
                let stream = TlsAcceptor::from(identity.server_config())
                    .accept(stream)
                    .await?;

                let (_, session) = stream.get_ref();
                let certificates = session.peer_certificates();
                Ok(OpenedStream {
                    verify_name: identity.name_verifier(certificates),
                    stream: Box::new(stream),
                })
            });

            Ok((handshake, remote.ip().to_string()))
        })
    }
}

/// Wraps a stream without TLS, on which any claimed node name is accepted.
fn plaintext_stream(stream: TcpStream) -> OpenedStream {
    OpenedStream {
        stream: Box::new(stream),
        verify_name: Box::new(|_| Ok(())),
    }
}
