//! Errors from starting a node, connecting to a peer and spawning a remote actor.

use std::io;

use greenroom_machine::InvalidNodeName;
use thiserror::Error;

use crate::codec::CodecError;
use crate::config_error::ConfigError;
use crate::discovery::TopicError;
use crate::refs::AskError;
use crate::remote::session::VERSION_MISMATCH;
use crate::runtime::SpawnError;

/// The error of [`NodeBuilder::start`](super::NodeBuilder::start).
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The node name is invalid.
    #[error(transparent)]
    InvalidName(#[from] InvalidNodeName),
    /// The listen address could not be resolved or bound.
    #[error("failed to listen on {address}: {error}")]
    Bind {
        /// The listen address.
        address: String,
        /// The underlying I/O error.
        #[source]
        error: io::Error,
    },
    /// The address is not a loopback address, and the node has no credential that other hosts can
    /// share.
    #[error(
        "cannot listen on the non-loopback address {0} without a credential: give all nodes the \
         same `secret` or certificates, or opt out with `insecure`"
    )]
    Insecure(String),
    /// Peers would reject this node's certificate.
    #[error(
        "the certificate of node {node} is unusable: {error}; it must be within its validity \
         period, list {node} as a DNS name (or its SPIFFE ID, if `spiffe_id` is set), allow \
         serverAuth and clientAuth, and be followed by all intermediates up to the cluster's CA"
    )]
    Certificate {
        /// The name of this node.
        node: String,
        /// The reason why the certificate failed validation.
        #[source]
        error: io::Error,
    },
    /// The timeouts or the secret are invalid, or the user's secret cannot be read or stored.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The system could not spawn the node's directory actor.
    #[error(transparent)]
    System(#[from] SpawnError),
    /// The system could not create the topic for peer events, because it has too many names.
    #[error(transparent)]
    Topic(#[from] TopicError),
}

/// The error of [`Node::connect`](super::Node::connect) and related methods.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No node answered at the address, or the one that answered could not be authenticated.
    #[error("failed to connect to {address}: {error}")]
    Unreachable {
        /// The address that was dialed.
        address: String,
        /// The underlying I/O or TLS error.
        #[source]
        error: io::Error,
    },
    /// The address leads to a different node, typically because it was reused.
    #[error(
        "expected node {expected} at {address}, but found {found}: check the address and its DNS \
         records"
    )]
    WrongNode {
        /// The address that was dialed.
        address: String,
        /// The name of the node that the caller wanted to reach.
        expected: String,
        /// The name of the node that answered at the address.
        found: String,
    },
    /// The process at the address has the name of this node or of a connected peer.
    #[error(
        "duplicate node name {node}: processes at {known} and {found} both use it; give each \
         process its own name"
    )]
    Duplicate {
        /// The duplicated node name.
        node: String,
        /// The address of this node, or of the connected peer.
        known: String,
        /// The address of the process that answered.
        found: String,
    },
    /// This node or the peer refused the handshake.
    #[error("handshake with node {node} refused: {reason}")]
    Refused {
        /// The name of the peer.
        node: String,
        /// The reason for the refusal, such as a different cluster name or protocol version.
        reason: String,
    },
    /// This node already has the maximum number of peers.
    #[error("cannot connect: the limit of {0} peers is reached")]
    TooManyPeers(usize),
    /// This node has left the cluster and makes no more connections.
    #[error("cannot connect: this node has left")]
    Left,
}

impl ConnectError {
    /// Returns whether the peer has no version of the protocol in common with this node.
    #[doc(hidden)]
    #[must_use]
    pub fn is_version_mismatch(&self) -> bool {
        matches!(self, Self::Refused { reason, .. } if reason.starts_with(VERSION_MISMATCH))
    }
}

/// The error of [`Peer::spawn`](super::Peer::spawn).
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RemoteSpawnError {
    /// The peer does not trust this node to spawn actors.
    #[error("node {node} denied the spawn request: add this node to its `trusted_peers`")]
    Untrusted {
        /// The name of the peer.
        node: String,
    },
    /// The peer has not registered a spec type with this name.
    #[error("node {node} cannot spawn {spec:?}: register it there with `register_spawnable`")]
    Unregistered {
        /// The name of the peer.
        node: String,
        /// The name of the spec type.
        spec: &'static str,
    },
    /// The spec could not be encoded, for example because it contains actor references.
    #[error("failed to encode the actor spec: {0}")]
    Encode(#[source] CodecError),
    /// The actor failed to start on the peer. Contains the peer's error message.
    #[error("remote spawn failed on the peer: {0}")]
    Failed(String),
    /// The peer did not respond, so the actor may or may not have been started.
    #[error("no response to the remote spawn request: {0}")]
    NoResponse(#[from] AskError),
}
