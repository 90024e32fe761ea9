//! What can go wrong with nodes.

use std::io;

use greenroom_machine::InvalidNodeName;
use thiserror::Error;

use crate::discovery::TopicError;
use crate::refs::AskError;
use crate::runtime::SpawnError;

/// Why a node does not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum NodeError {
    /// No node can have that name.
    #[error(transparent)]
    InvalidName(#[from] InvalidNodeName),
    /// The address can't be listened at.
    #[error("can't listen at {address}: {error}")]
    Bind {
        /// The address.
        address: String,
        /// Why not.
        error: io::Error,
    },
    /// Without TLS, other machines could read along and write to any actor.
    #[error(
        "{0} can be reached from other machines, so nodes need certificates there: \
         give the node a `tls` identity, or say `insecure`"
    )]
    Insecure(String),
    /// Peers would reject this node's certificate.
    #[error(
        "the certificate of node {node} is unusable: {error}; it must be within its validity period, \
         list {node} as a DNS name, allow serverAuth and clientAuth, and be followed by all \
         intermediates up to the cluster's authority"
    )]
    Certificate {
        /// The name of this node.
        node: String,
        /// The check that failed.
        error: io::Error,
    },
    /// The times that were set can't work together.
    #[error("{0}")]
    InvalidTimeouts(String),
    /// The system does not take it.
    #[error(transparent)]
    System(#[from] SpawnError),
    /// The system has too many names for another one.
    #[error(transparent)]
    Topic(#[from] TopicError),
}

/// Why there is no way to another node.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// Nobody answers there, or nobody who can be believed.
    #[error("no node can be reached at {address}: {error}")]
    Unreachable {
        /// The address.
        address: String,
        /// Why not.
        error: io::Error,
    },
    /// The address leads to a different node, typically because it was reused.
    #[error(
        "expected node {expected} at {address}, but found {found}: check the address and its DNS records"
    )]
    WrongNode {
        /// The address that was dialed.
        address: String,
        /// The node that was requested.
        expected: String,
        /// The node that answered.
        found: String,
    },
    /// The process at the address has the name of this node or of a connected peer.
    #[error(
        "duplicate node name {node}: processes at {known} and {found} both use it; give each process its own name"
    )]
    Duplicate {
        /// The name.
        node: String,
        /// The address of this node, or of the connected peer.
        known: String,
        /// The address of the process that answered.
        found: String,
    },
    /// One of the two does not want to talk to the other.
    #[error("the node {node} is not for this one: {reason}")]
    Refused {
        /// Its name.
        node: String,
        /// What does not fit.
        reason: String,
    },
    /// This node is connected to as many as it may be.
    #[error("there are {0} other nodes already, the most that there may be")]
    TooManyPeers(usize),
    /// This node has left.
    #[error("this node has left")]
    Left,
}

/// Why an actor was not started at another node.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RemoteSpawnError {
    /// That node lets only those start actors that it trusts.
    #[error("the node {node} does not let this one start actors: it has to `trust` it")]
    Untrusted {
        /// The node.
        node: String,
    },
    /// That node does not start actors from such values, or the types differ.
    #[error("the node {node} has not registered {spec:?}")]
    Unregistered {
        /// The node.
        node: String,
        /// What the type is called.
        spec: &'static str,
    },
    /// The value can't be written, as one with references in it.
    #[error("what the actor is made from can't be sent: {0}")]
    Encode(String),
    /// It did not start, and why.
    #[error("{0}")]
    Failed(String),
    /// The node did not answer: whether the actor was started is not known.
    #[error("the other node did not answer: {0}")]
    NoResponse(#[from] AskError),
}
