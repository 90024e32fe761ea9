//! The [`Transport`] abstraction, with TCP and in-memory implementations.

mod certificate_name;
#[cfg(any(test, feature = "testkit"))]
pub(super) mod memory;
mod node_key;
pub mod pem;
pub(super) mod secret;
pub(super) mod tcp;
#[cfg(any(test, feature = "test-ca"))]
mod test_ca;
mod tls;
mod tls_files;
pub(super) mod user_secret;

use std::io;

use futures::future::BoxFuture;
use greenroom_machine::NodeName;
use tokio::io::{AsyncRead, AsyncWrite};

pub use node_key::{KeyDirectory, NodeKey};
#[cfg(any(test, feature = "test-ca"))]
pub use test_ca::{IssuedCertificate, TestCa};
pub use tls::{IdentityError, TlsIdentity};

/// A way to open byte streams to other nodes.
pub(super) trait Transport: Send + Sync {
    /// Returns the endpoints that `address` currently resolves to.
    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>>;

    /// Opens a stream to one resolved endpoint.
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<OpenedStream>>;
}

/// A source of inbound streams from other nodes.
pub(super) trait Listener: Send {
    /// Accepts the next connection. Returns the remote host and the transport handshake, which the
    /// caller runs separately because the peer can delay it.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Handshake, String)>>;
}

/// The listener of a node that has no port.
pub(super) struct NoListener;

impl Listener for NoListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Handshake, String)>> {
        Box::pin(std::future::pending())
    }
}

pub(super) type Handshake = BoxFuture<'static, io::Result<OpenedStream>>;

/// A stream to a peer, with the means to authenticate the peer's name.
pub(super) struct OpenedStream {
    pub(super) stream: Box<dyn ByteStream>,
    pub(super) verify_name: NameVerifier,
}

/// A function that fails unless the peer is authenticated as the given node.
pub(super) type NameVerifier = Box<dyn FnOnce(&NodeName) -> io::Result<()> + Send>;

/// An ordered, bidirectional byte stream.
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}
