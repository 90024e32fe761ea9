//! The TCP transport, with mutual TLS unless the node is insecure.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::node_key::{self, KeyDirectory, NodeKey};
use super::secret::SecretKey;
use super::user_secret::{self, IfMissing};
use super::{Handshake, Listener, NameVerifier, OpenedStream, TlsIdentity, Transport};

/// A function that translates a peer's address into the address to dial.
pub(in crate::remote) type AddressMapper = Arc<dyn Fn(&str) -> String + Send + Sync>;

/// The size of the read buffer below TLS, in bytes. Without it, rustls reads 4 KiB at a time.
const READ_BUFFER_SIZE: usize = 32 << 10;

const LOOPBACK_ONLY: &str = "cannot connect to another host without a credential: give both nodes \
                            the same `secret` or certificates, or opt out with `insecure`";

/// How the nodes prove their names in mutual TLS.
#[derive(Clone)]
pub(in crate::remote) enum Credentials {
    Certificate(TlsIdentity),
    PublishedKey(NodeKey, Arc<dyn KeyDirectory>),
    Secret(SecretKey),
}

/// How a node protects its connections.
#[derive(Clone)]
pub(in crate::remote) enum Security {
    Tls(Credentials),
    /// The user's secret, which no other host has. A node without a port reads it only to dial.
    UserSecret(Option<SecretKey>),
    Plaintext,
}

impl Security {
    /// Returns the credentials, or `None` for plaintext.
    pub(in crate::remote) async fn credentials(&self) -> io::Result<Option<Credentials>> {
        Ok(match self {
            Self::Tls(credentials) => Some(credentials.clone()),
            Self::UserSecret(Some(key)) => Some(Credentials::Secret(key.clone())),
            Self::UserSecret(None) => {
                let key = user_secret::load(IfMissing::Fail).await;
                Some(Credentials::Secret(key.map_err(io::Error::other)?))
            }
            Self::Plaintext => None,
        })
    }
}

impl Credentials {
    fn client_config(&self) -> Arc<ClientConfig> {
        match self {
            Self::Certificate(identity) => identity.client_config(),
            Self::PublishedKey(key, _) | Self::Secret(SecretKey(key)) => Arc::clone(&key.client),
        }
    }

    fn server_config(&self) -> Arc<ServerConfig> {
        match self {
            Self::Certificate(identity) => identity.server_config(),
            Self::PublishedKey(key, _) | Self::Secret(SecretKey(key)) => Arc::clone(&key.server),
        }
    }

    /// Returns a verifier for the name of the peer that has `presented` these certificates or keys.
    async fn name_verifier(
        &self,
        presented: Option<&[CertificateDer<'_>]>,
    ) -> io::Result<NameVerifier> {
        match self {
            Self::Certificate(identity) => Ok(identity.name_verifier(presented)),
            Self::PublishedKey(_, directory) => {
                node_key::name_verifier(&**directory, presented).await
            }
            Self::Secret(key) => key.name_verifier(presented),
        }
    }

    /// Adds the likely cause to the `error` of a handshake, which rustls describes in terms of TLS.
    fn explain(&self, error: io::Error) -> io::Error {
        if !matches!(self, Self::Secret(_)) || error.kind() != io::ErrorKind::InvalidData {
            return error;
        }

        let reason = format!(
            "{error}; this node authenticates with a secret, and the peer may have certificates, \
             be `insecure`, or be of a release without secrets"
        );
        io::Error::new(error.kind(), reason)
    }
}

/// A transport that dials over TCP.
pub(in crate::remote) struct TcpTransport {
    pub(in crate::remote) security: Security,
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
        let security = self.security.clone();
        let address = address.to_owned();
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            minimize_latency(&stream)?;

            if matches!(security, Security::UserSecret(_))
                && !stream.peer_addr()?.ip().is_loopback()
            {
                return Err(io::Error::other(LOOPBACK_ONLY));
            }

            let Some(credentials) = security.credentials().await? else {
                return Ok(plaintext_stream(stream));
            };

            let stream = BufReader::with_capacity(READ_BUFFER_SIZE, stream);
            let connector = TlsConnector::from(credentials.client_config());
            let stream = connector
                .connect(TlsIdentity::placeholder_server_name(), stream)
                .await
                .map_err(|error| credentials.explain(error))?;

            let (_, session) = stream.get_ref();
            let certificates = session.peer_certificates();
            Ok(OpenedStream {
                verify_name: credentials.name_verifier(certificates).await?,
                stream: Box::new(stream),
            })
        })
    }
}

/// A TCP listener that performs the TLS handshake if it has credentials.
pub(in crate::remote) struct TcpAcceptor {
    listener: TcpListener,
    credentials: Option<Credentials>,
}

impl TcpAcceptor {
    pub(in crate::remote) async fn bind(
        address: &str,
        credentials: Option<Credentials>,
    ) -> io::Result<(Self, SocketAddr)> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        Ok((
            Self {
                listener,
                credentials,
            },
            address,
        ))
    }
}

impl Listener for TcpAcceptor {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Handshake, String)>> {
        Box::pin(async {
            let (stream, remote) = self.listener.accept().await?;
            let credentials = self.credentials.clone();
            let handshake: Handshake = Box::pin(async move {
                minimize_latency(&stream)?;
                let Some(credentials) = credentials else {
                    return Ok(plaintext_stream(stream));
                };

                let stream = BufReader::with_capacity(READ_BUFFER_SIZE, stream);
                let stream = TlsAcceptor::from(credentials.server_config())
                    .accept(stream)
                    .await
                    .map_err(|error| credentials.explain(error))?;

                let (_, session) = stream.get_ref();
                let certificates = session.peer_certificates();
                Ok(OpenedStream {
                    verify_name: credentials.name_verifier(certificates).await?,
                    stream: Box::new(stream),
                })
            });

            Ok((handshake, remote.ip().to_string()))
        })
    }
}

/// Sets the socket options that keep small messages from waiting in the kernel.
fn minimize_latency(stream: &TcpStream) -> io::Result<()> {
    #[cfg(any(target_os = "android", target_os = "linux"))]
    limit_unsent_data(stream);

    stream.set_nodelay(true)
}

/// Makes writes wait while the kernel holds data that it cannot send yet (`TCP_NOTSENT_LOWAT`).
///
/// The send buffer grows to megabytes. It would take all fragments of a large message at once, and
/// on a slow link, later messages would wait behind them for seconds. Unlike a smaller buffer, this
/// does not limit the data in flight, so a fast link with a long round trip stays full.
#[cfg(any(target_os = "android", target_os = "linux"))]
fn limit_unsent_data(stream: &TcpStream) {
    use greenroom_resilience::logging;
    use socket2::SockRef;

    use crate::remote::flow_control::MAX_FRAGMENT_SIZE;

    // Some sandboxes lack the option. The connection works without it.
    if let Err(error) = SockRef::from(stream).set_tcp_notsent_lowat(MAX_FRAGMENT_SIZE as u32) {
        logging::debug!(%error, "failed to limit the unsent data of a connection");
    }
}

/// Wraps a stream without TLS, on which any claimed node name is accepted.
fn plaintext_stream(stream: TcpStream) -> OpenedStream {
    OpenedStream {
        stream: Box::new(stream),
        verify_name: Box::new(|_| Ok(())),
    }
}
