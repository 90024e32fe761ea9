//! [`Frame`]: what travels over a connection.

use std::fmt;
use std::sync::Arc;

use greenroom_machine::{NodeGeneration, NodeName};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// What travels over a connection, whatever its bytes are.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) enum Frame<P> {
    /// The first frame of either side.
    Hello(Hello),
    /// In place of an answer to a hello; the last frame.
    Refused(HandshakeRefusal),
    /// One of what the session is for. They are numbered from 1, in the order in which they travel.
    Packet(P),
    /// The number of the last parcel that was taken.
    Ack(u64),
    /// Nothing, so that the other side hears something.
    Heartbeat,
    /// The last frame of a node that leaves.
    Goodbye,
    /// It has nothing to say, and offers to close the connection until one of the two has.
    IdleClose,
}

/// What one node carries to another.
pub(in crate::remote) trait SessionPacket: Clone {
    /// Whether it is written again where a connection ended before it was taken. What is not is
    /// lost, and its sender knows that.
    fn is_reliable(&self) -> bool;

    /// The bytes that it takes until it was taken.
    fn buffered_size(&self) -> u64;

    /// What is remembered of it until it was taken: all of it where it is kept.
    fn retained_copy(&self) -> Self {
        self.clone()
    }
}

/// Who is there, and what it knows of the other one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Hello {
    pub(in crate::remote) identity: NodeIdentity,
    /// What this side calls the time in which neither has given up the other.
    pub(in crate::remote) association_id: u64,
    pub(in crate::remote) resume: Option<Resume>,
}

/// Who a node is.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct NodeIdentity {
    pub(in crate::remote) versions: ProtocolVersions,
    pub(in crate::remote) cluster: Arc<str>,
    pub(in crate::remote) name: NodeName,
    pub(in crate::remote) generation: NodeGeneration,
}

impl NodeIdentity {
    /// Why not to talk to another one.
    pub(in crate::remote) fn incompatibility_with(&self, other: &Self) -> Option<HandshakeRefusal> {
        if self.versions.negotiate(other.versions).is_none() {
            return Some(HandshakeRefusal::VersionMismatch(
                self.versions,
                other.versions,
            ));
        }
        if self.cluster != other.cluster {
            let clusters = [self, other].map(|identity| Arc::clone(&identity.cluster));
            return Some(HandshakeRefusal::ClusterMismatch(clusters));
        }
        (self.name == other.name).then(|| HandshakeRefusal::SameName(self.name.clone()))
    }
}

/// Where the other side is to go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Resume {
    /// What the other side called it.
    pub(in crate::remote) association_id: u64,
    /// The number of the last parcel that was taken.
    pub(in crate::remote) ack_seq: u64,
}

/// The versions of the protocol that a node speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::remote) struct ProtocolVersions {
    pub(in crate::remote) oldest: u16,
    pub(in crate::remote) newest: u16,
}

impl ProtocolVersions {
    /// The newest that both speak.
    pub(in crate::remote) fn negotiate(self, other: Self) -> Option<u16> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

/// Why one node does not talk to another.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) enum HandshakeRefusal {
    /// They have no version of the protocol in common.
    VersionMismatch(ProtocolVersions, ProtocolVersions),
    /// They belong to different clusters.
    ClusterMismatch([Arc<str>; 2]),
    /// Both have the same name.
    SameName(NodeName),
    /// Who says that name has not shown that it is the node's.
    CertificateMismatch(NodeName),
    /// It is connected to as many nodes as it may be.
    TooManyPeers,
    /// Another running process has the caller's name.
    DuplicateName(Box<DuplicateName>),
}

/// Two running processes with one node name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
#[error(
    "duplicate node name {name}: the process at {refused_address} was refused because the one at {holder_address} \
     is running; give each process its own name"
)]
pub(in crate::remote) struct DuplicateName {
    pub(in crate::remote) name: String,
    pub(in crate::remote) holder_address: String,
    pub(in crate::remote) refused_address: String,
    /// Whether the holder started later than the refused process.
    pub(in crate::remote) is_superseded: bool,
}

impl fmt::Display for HandshakeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::VersionMismatch(first, second) => write!(
                f,
                "one speaks protocol versions {} to {}, the other {} to {}: upgrade the older",
                first.oldest, first.newest, second.oldest, second.newest
            ),
            Self::ClusterMismatch([first, second]) => {
                write!(
                    f,
                    "one is of the cluster {first:?}, the other of {second:?}"
                )
            }
            Self::SameName(name) => {
                write!(f, "both are named {name}: each node needs its own name")
            }
            Self::CertificateMismatch(name) => {
                write!(f, "the certificate shown is not one of {name}")
            }
            Self::DuplicateName(duplicate) => write!(f, "{duplicate}"),
            Self::TooManyPeers => f.write_str("it is connected to as many nodes as it may be"),
        }
    }
}
