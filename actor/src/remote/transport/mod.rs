//! How nodes reach each other: the port [`Transport`], over TCP and in memory.

#[cfg(any(test, feature = "testkit"))]
pub(super) mod memory;
pub(super) mod tcp;
#[cfg(any(test, feature = "testkit-tls"))]
mod test_ca;
mod tls;

use std::io;

use futures::future::BoxFuture;
use greenroom_machine::NodeName;
use tokio::io::{AsyncRead, AsyncWrite};

#[cfg(any(test, feature = "testkit-tls"))]
pub use test_ca::{IssuedCertificate, TestCa};
pub use tls::{IdentityError, TlsIdentity};

/// Opens streams of bytes to other nodes.
pub(super) trait Transport: Send + Sync {
    /// Returns the endpoints that `address` currently resolves to.
    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>>;

    /// Opens a stream to one resolved endpoint.
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<OpenedStream>>;
}

/// Takes the streams that other nodes open.
pub(super) trait Listener: Send {
    /// The next one, whose handshake is still to be done: that can take the other side long.
    /// Also returns the remote host.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Handshake, String)>>;
}

pub(super) type Handshake = BoxFuture<'static, io::Result<OpenedStream>>;

/// A stream to another node, and whether its name can be believed.
pub(super) struct OpenedStream {
    pub(super) stream: Box<dyn ByteStream>,
    pub(super) verify_name: NameVerifier,
}

/// Says whether the other side is the node of that name.
pub(super) type NameVerifier = Box<dyn FnOnce(&NodeName) -> io::Result<()> + Send>;

/// A stream of bytes to another node, which keeps order.
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}
