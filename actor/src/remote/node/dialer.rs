//! Outbound connections: name resolution, and verifying which node answered.

use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, io};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use greenroom_machine::NodeName;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{ConnectError, HANDSHAKE_TIMEOUT, Node, Peer, Shared};
use crate::remote::association::command::{Dialer, LinkCommand};
use crate::remote::connection::{Channel, Connection};
use crate::remote::link::peer_state::PeerState;
use crate::remote::transport::OpenedStream;

/// The delay before the next resolved endpoint is dialed in parallel with the previous one, as
/// recommended by RFC 8305 (Happy Eyeballs).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The interval between warnings about a peer that does not respond. Gossip dials a crashed member
/// for a day, and other lines already report that it is down.
const NO_RESPONSE_WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// A configured address and one endpoint that it resolved to.
#[derive(Clone, PartialEq)]
pub(super) struct DialTarget {
    pub(super) address: String,
    endpoint: String,
}

/// A connection to an authenticated node.
struct OutboundConnection {
    connection: Connection,
    name: NodeName,
    target: DialTarget,
}

impl Node {
    /// Connects to whichever node is at `address`, and stays connected. An existing connection to
    /// that node is reused.
    ///
    /// If `address` resolves to several IP addresses, they are tried until a node other than this
    /// one answers.
    ///
    /// If the node there crashes, leaves or is replaced by one with another name, the address is
    /// dialed again, with pauses of up to 5 s, until [`disconnect`](Self::disconnect) is called or
    /// this node leaves. The returned handle stays in the state [`Left`](PeerState::Left) once its
    /// node has left, so get the next one from [`peers`](Self::peers).
    ///
    /// A node keeps up to [`MAX_PEERS`](Self::MAX_PEERS) addresses. At the limit, it gives up the
    /// oldest one that is not connected.
    ///
    /// # Errors
    ///
    /// Returns [`ConnectError`] if no node answers within 5 s, or the handshake fails. The address
    /// is then not dialed again because of this call.
    ///
    /// # Cancel safety
    ///
    /// If canceled, the connection may still be established, but does not outlast its peer.
    #[doc(alias = "connect_node")]
    pub async fn connect(&self, address: impl ToString) -> Result<Peer, ConnectError> {
        let address = address.to_string();
        let targets = self.shared.resolve(&address).await?;
        let peer = self.shared.connect(targets, None).await?;

        self.shared.keep_address(&address, &peer);
        Ok(peer)
    }

    /// Returns the peer named `node`, dialing `address` unless it is already connected. Unlike
    /// [`connect`](Self::connect), this never returns a different node, and does not dial the
    /// address again after the peer has left.
    ///
    /// # Errors
    ///
    /// Fails like [`connect`](Self::connect), or with [`ConnectError::WrongNode`].
    ///
    /// # Cancel safety
    ///
    /// If canceled, the connection may still be established.
    ///
    /// ```
    /// # async fn demo(node: greenroom::remote::Node) -> Result<(), Box<dyn std::error::Error>> {
    /// let peer = node.connect_to("shop-2", "10.0.0.2:7401").await?;
    /// assert_eq!(peer.name(), "shop-2");
    /// # Ok(()) }
    /// ```
    pub async fn connect_to(&self, node: &str, address: &str) -> Result<Peer, ConnectError> {
        // A node that has moved may connect to this one while its old address is timing out.
        let connected = async {
            loop {
                match self.shared.peer(node) {
                    Some(peer) if peer.state() == PeerState::Connected => return peer,
                    _ => sleep(ATTEMPT_DELAY).await,
                }
            }
        };

        let dial = async {
            let targets = self.shared.resolve(address).await?;
            self.shared.connect(targets, Some(node)).await
        };

        tokio::select! {
            biased;
            peer = connected => Ok(peer),
            result = dial => result,
        }
    }

    /// Connects concurrently to every IP address that `address` resolves to, such as the pods of a
    /// headless service. The stream yields one result per IP address, in order of completion. The
    /// addresses are not dialed again after their nodes have left.
    ///
    /// # Errors
    ///
    /// Returns [`ConnectError::Unreachable`] if the name does not resolve within 5 s. Items fail
    /// like [`connect`](Self::connect), and so does the item for this node's own address.
    ///
    /// # Cancel safety
    ///
    /// If canceled, or if the stream is dropped, some connections may still be established.
    ///
    /// ```
    /// # use futures::StreamExt;
    /// # async fn demo(node: greenroom::remote::Node) -> Result<(), Box<dyn std::error::Error>> {
    /// let results: Vec<_> = node.connect_all("shop.internal:7401").await?.collect().await;
    /// # Ok(()) }
    /// ```
    pub async fn connect_all(
        &self,
        address: &str,
    ) -> Result<impl Stream<Item = Result<Peer, ConnectError>> + Send + Unpin + use<>, ConnectError>
    {
        let attempts = FuturesUnordered::new();
        for target in self.shared.resolve(address).await? {
            let shared = Arc::clone(&self.shared);
            attempts.push(async move { shared.connect(vec![target], None).await });
        }

        Ok(attempts)
    }
}

impl Shared {
    /// Logs a warning about a failed connection with `peer`, a name or an address. Repeats go to
    /// the debug level, because connections are retried many times a second.
    pub(super) fn warn(&self, peer: &str, cause: FailureCause, error: &dyn fmt::Display) {
        let node = &self.identity.name;
        let should_warn = self.warnings.lock().admit(peer, cause);
        if should_warn {
            logging::warn!(%node, peer, %error, "connection failed");
        } else {
            logging::debug!(%node, peer, %error, "connection failed");
        }
    }

    /// Resolves `address` to one or more endpoints to dial.
    pub(super) fn resolve<'a>(
        &'a self,
        address: &'a str,
    ) -> BoxFuture<'a, Result<Vec<DialTarget>, ConnectError>> {
        Box::pin(async move {
            let target = |endpoint| DialTarget {
                address: address.to_owned(),
                endpoint,
            };

            let error = match timeout(HANDSHAKE_TIMEOUT, self.transport.resolve(address)).await {
                Ok(Ok(endpoints)) if endpoints.is_empty() => io::Error::other("no DNS records"),
                Ok(Ok(endpoints)) => return Ok(endpoints.into_iter().map(target).collect()),
                Ok(Err(error)) => error,
                Err(_) => io::Error::other("name resolution timed out"),
            };

            self.warn(address, FailureCause::Unresolved, &error);
            Err(ConnectError::Unreachable {
                address: address.to_owned(),
                error,
            })
        })
    }

    /// Dials the targets and waits until the session is established.
    pub(super) fn connect<'a>(
        self: &'a Arc<Self>,
        targets: Vec<DialTarget>,
        expected: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Peer, ConnectError>> {
        Box::pin(async move {
            let (peer, target) = self.dial_peer(targets, expected).await?;
            self.finish_handshake(peer, &target).await
        })
    }

    /// Dials the targets, and passes the connection to the link of the node that answers. Returns
    /// that peer and where it was reached. If canceled, it has added no peer.
    pub(super) async fn dial_peer(
        self: &Arc<Self>,
        targets: Vec<DialTarget>,
        expected: Option<&str>,
    ) -> Result<(Peer, DialTarget), ConnectError> {
        let OutboundConnection {
            connection,
            name,
            target,
        } = self.dial(targets, expected, Channel::Main).await?;
        self.check_outbound(&name, &connection.peer_instance)
            .await?;

        let command = LinkCommand::Dialed(Box::new(connection));
        let peer = self.add_connection(&name, Channel::Main, Some(&target), command)?;
        Ok((peer, target))
    }

    /// Waits until the session with `peer`, which has answered at `target`, is established.
    pub(super) async fn finish_handshake(
        &self,
        mut peer: Peer,
        target: &DialTarget,
    ) -> Result<Peer, ConnectError> {
        // Whether or not the wait times out, the state tells the result.
        let _ = timeout(
            HANDSHAKE_TIMEOUT,
            peer.main.state.wait_for(PeerState::is_handshake_done),
        )
        .await;

        match peer.state() {
            PeerState::Connected => return Ok(peer),
            PeerState::Refused(reason) => {
                let node = peer.name().to_owned();
                return Err(ConnectError::Refused { node, reason });
            }
            PeerState::Connecting => peer.main.start_leave(),
            PeerState::Disconnected | PeerState::Lost | PeerState::Left => {}
        }

        let error = target.unreachable(io::ErrorKind::TimedOut.into());
        self.warn(peer.name(), FailureCause::NoResponse, &error);
        Err(error)
    }

    /// Returns the first successful handshake. Attempts overlap, so that an endpoint that drops
    /// packets does not hide the others.
    async fn dial(
        &self,
        targets: Vec<DialTarget>,
        expected: Option<&str>,
        channel: Channel,
    ) -> Result<OutboundConnection, ConnectError> {
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;

        // With many targets, the delay shrinks so that all start within half of the timeout.
        let delay = ATTEMPT_DELAY.min(HANDSHAKE_TIMEOUT.div_f64(2.0 * targets.len() as f64));
        let label = targets[0].to_string();

        let mut targets = targets.into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut errors = Vec::new();

        loop {
            if let Some(target) = targets.next() {
                attempts.push(async move {
                    match timeout_at(deadline, self.handshake(&target, expected, channel)).await {
                        Ok(result) => result,
                        Err(_) => Err(target.unreachable(io::ErrorKind::TimedOut.into())),
                    }
                });
            }

            match timeout(delay, attempts.next()).await {
                Ok(Some(Ok(outbound))) => return Ok(outbound),
                Ok(Some(Err(error))) => errors.push(error),
                Ok(None) => break,
                // The delay has passed, so start the next attempt.
                Err(_) => {}
            }
        }

        for error in &errors {
            self.warn(&label, FailureCause::from_error(error), error);
        }

        let error = errors.into_iter().max_by_key(FailureCause::from_error);
        Err(error.expect("there is at least one target"))
    }

    async fn handshake(
        &self,
        target: &DialTarget,
        expected: Option<&str>,
        channel: Channel,
    ) -> Result<OutboundConnection, ConnectError> {
        let (connection, name) = self
            .open(&target.endpoint, channel)
            .await
            .map_err(|error| target.unreachable(error))?;

        if let Some(expected) = expected
            && expected != name.as_str()
        {
            return Err(ConnectError::WrongNode {
                address: target.to_string(),
                expected: expected.to_owned(),
                found: name.to_string(),
            });
        }

        if name == self.identity.name {
            if connection.peer_instance.generation != self.identity.generation {
                let result = self.handshake_with_duplicate(connection).await;
                return Err(result.unwrap_or_else(|error| target.unreachable(error)));
            }

            let error = io::Error::new(io::ErrorKind::AlreadyExists, "the address is this node's");
            return Err(target.unreachable(error));
        }

        Ok(OutboundConnection {
            connection,
            name,
            target: target.clone(),
        })
    }

    async fn open(&self, endpoint: &str, channel: Channel) -> io::Result<(Connection, NodeName)> {
        let OpenedStream {
            stream,
            verify_name,
        } = self.transport.dial(endpoint).await?;

        let (connection, name, _) = Connection::open(
            stream,
            endpoint,
            &self.identity.name,
            &self.instance,
            channel,
        )
        .await?;

        verify_name(&name)?;
        Ok((connection, name))
    }

    /// Returns the function with which a link reconnects to the node `name`.
    pub(super) fn dialer(
        self: &Arc<Self>,
        target: &DialTarget,
        name: &NodeName,
        channel: Channel,
    ) -> Dialer {
        let node = Arc::downgrade(self);
        let target = target.clone();
        let name = name.clone();
        Box::new(move || {
            let node = Weak::clone(&node);
            let target = target.clone();
            let name = name.clone();
            Box::pin(async move {
                let node = node.upgrade().ok_or(io::ErrorKind::NotConnected)?;
                node.reconnect(target, &name, channel)
                    .await
                    .map_err(io::Error::other)
            }) as BoxFuture<'static, _>
        })
    }

    async fn reconnect(
        &self,
        known: DialTarget,
        name: &NodeName,
        channel: Channel,
    ) -> Result<Connection, ConnectError> {
        // The known endpoint stays valid for a running process, whatever happens to its DNS name.
        let mut targets = self.resolve(&known.address).await.unwrap_or_default();
        targets.retain(|target| *target != known);
        targets.insert(0, known);

        let outbound = self.dial(targets, Some(name.as_str()), channel).await?;

        // The control link must lead to the same process as the main link.
        if channel == Channel::Control {
            self.check_outbound(name, &outbound.connection.peer_instance)
                .await?;
        }

        Ok(outbound.connection)
    }
}

/// The category of a connection failure, ordered from the least to the most informative.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FailureCause {
    OwnAddress,
    Unresolved,
    NoResponse,
    WrongNode,
    Handshake,
    Refused,
}

impl FailureCause {
    fn from_error(error: &ConnectError) -> Self {
        match error {
            ConnectError::Unreachable { error, .. } => match error.kind() {
                io::ErrorKind::AlreadyExists => Self::OwnAddress,
                io::ErrorKind::InvalidData | io::ErrorKind::Other => Self::Handshake,
                _ => Self::NoResponse,
            },
            ConnectError::WrongNode { .. } => Self::WrongNode,
            _ => Self::Refused,
        }
    }
}

impl DialTarget {
    /// Returns the target of an address that has not been resolved yet.
    pub(super) fn unresolved(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            endpoint: address.to_owned(),
        }
    }

    fn unreachable(&self, error: io::Error) -> ConnectError {
        ConnectError::Unreachable {
            address: self.to_string(),
            error,
        }
    }
}

impl fmt::Display for DialTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.address == self.endpoint {
            f.write_str(&self.address)
        } else {
            write!(f, "{} ({})", self.address, self.endpoint)
        }
    }
}

/// Decides which failed connections are logged as warnings.
pub(super) struct ConnectionWarnings {
    no_response: WarningLimiter<String>,
    other_causes: WarningLimiter<(String, FailureCause)>,
}

impl ConnectionWarnings {
    fn admit(&mut self, peer: &str, cause: FailureCause) -> bool {
        let peer = peer.to_owned();
        match cause {
            // A node is usually one of its own seeds.
            FailureCause::OwnAddress => false,
            FailureCause::NoResponse => self.no_response.admit_key(peer).is_some(),
            _ => self.other_causes.admit_key((peer, cause)).is_some(),
        }
    }
}

impl Default for ConnectionWarnings {
    fn default() -> Self {
        Self {
            no_response: WarningLimiter::new(NO_RESPONSE_WARNING_INTERVAL),
            other_causes: WarningLimiter::default(),
        }
    }
}
