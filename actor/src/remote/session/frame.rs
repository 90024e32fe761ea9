//! [`Frame`]: the messages of the session protocol.

use std::fmt;
use std::sync::Arc;

use greenroom_machine::{NodeGeneration, NodeName};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A message of the session protocol, independent of its encoding.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) enum Frame<P> {
    /// The first frame that each side sends.
    Hello(Hello),
    /// A refusal of the handshake. It is the sender's last frame.
    Refused(HandshakeRefusal),
    /// A payload. Packets are implicitly numbered from 1, in the order in which they are sent.
    Packet(P),
    /// A cumulative acknowledgment: the sequence number of the last packet received.
    Ack(u64),
    /// A keepalive, sent when there is no other traffic. The receiver acknowledges at once.
    Heartbeat,
    /// The last frame of a node that is leaving.
    Goodbye,
    /// An offer or agreement to close an idle connection until either side has a packet to send.
    IdleClose,
}

/// A payload that a session carries.
pub(in crate::remote) trait SessionPacket: Clone {
    /// Returns `true` if the packet is retransmitted when a connection closes before the peer has
    /// received it. Other packets are reported to the sender as undelivered.
    fn is_reliable(&self) -> bool;

    /// Returns the number of bytes that the packet counts for until it is acknowledged.
    fn buffered_size(&self) -> u64;

    /// Returns `true` if the packets that have been received must be acknowledged before this one.
    fn follows_ack(&self) -> bool {
        false
    }

    /// Returns the copy of this packet to keep until the peer acknowledges it. It must be complete
    /// if the packet is reliable, that is, retransmitted after a reconnect.
    fn retained_copy(&self) -> Self {
        self.clone()
    }
}

/// The handshake frame: the sender's identity and its state for resuming the session.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Hello {
    pub(in crate::remote) identity: NodeIdentity,
    /// The sender's ID for the association, which lasts until either node considers the other lost.
    pub(in crate::remote) association_id: u64,
    pub(in crate::remote) resume: Option<Resume>,
}

/// The identity that a node presents in the handshake.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct NodeIdentity {
    pub(in crate::remote) versions: ProtocolVersions,
    pub(in crate::remote) cluster: Arc<str>,
    /// The name of the node's system, if the cluster has only its default name. That name does not
    /// tell two services apart.
    pub(in crate::remote) system: Option<Arc<str>>,
    pub(in crate::remote) name: NodeName,
    pub(in crate::remote) generation: NodeGeneration,
}

impl NodeIdentity {
    /// Returns the reason to refuse a handshake with `other`, if there is one.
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

        if let (Some(own), Some(others)) = (&self.system, &other.system)
            && own != others
        {
            let systems = [own, others].map(Arc::clone);
            return Some(HandshakeRefusal::SystemMismatch(systems));
        }

        if self.name == other.name {
            return Some(HandshakeRefusal::SameName(self.name.clone()));
        }

        None
    }
}

/// The point from which the receiver of a `Hello` should resume sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Resume {
    /// The receiver's association ID, as last seen by the sender.
    pub(in crate::remote) association_id: u64,
    /// The sequence number of the last packet that the sender received.
    pub(in crate::remote) ack_seq: u64,
}

/// The inclusive range of protocol versions that a node supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::remote) struct ProtocolVersions {
    pub(in crate::remote) oldest: u16,
    pub(in crate::remote) newest: u16,
}

impl ProtocolVersions {
    /// Returns the newest version that both ranges contain.
    pub(in crate::remote) fn negotiate(self, other: Self) -> Option<u16> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

/// The start of the text of [`HandshakeRefusal::VersionMismatch`].
pub(in crate::remote) const VERSION_MISMATCH: &str = "incompatible protocol versions";

/// The reason why a node refuses a handshake.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) enum HandshakeRefusal {
    /// The nodes have no protocol version in common.
    VersionMismatch(ProtocolVersions, ProtocolVersions),
    /// The nodes have different cluster names.
    ClusterMismatch([Arc<str>; 2]),
    /// Both nodes have the same name.
    SameName(NodeName),
    /// The certificate is not valid for the claimed node name.
    CertificateMismatch(NodeName),
    /// The refusing node has reached its peer limit.
    TooManyPeers,
    /// Another running process has the caller's name.
    DuplicateName(Box<DuplicateName>),
    /// Neither node was given a cluster name, and their systems have different names.
    SystemMismatch([Arc<str>; 2]),
}

/// The error for two running processes that use the same node name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
#[error(
    "duplicate node name {name}: the process at {refused_address} was refused because the one at \
     {holder_address} is running; give each process its own name"
)]
pub(in crate::remote) struct DuplicateName {
    pub(in crate::remote) name: String,
    pub(in crate::remote) holder_address: String,
    pub(in crate::remote) refused_address: String,
    /// Whether the process that holds the name started later than the refused process.
    pub(in crate::remote) is_superseded: bool,
}

impl fmt::Display for HandshakeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::VersionMismatch(first, second) => write!(
                f,
                "{VERSION_MISMATCH} ({} to {} and {} to {}): upgrade the older node",
                first.oldest, first.newest, second.oldest, second.newest
            ),
            Self::ClusterMismatch([first, second]) => {
                write!(f, "cluster names differ ({first:?} and {second:?})")
            }
            Self::SystemMismatch([first, second]) => write!(
                f,
                "the systems {first:?} and {second:?} both leave `cluster.name` unset: to form one \
                 cluster, set `cluster.name = \"greenroom\"` on its nodes, or for a new, empty \
                 cluster, choose another name and another `node.data_dir`"
            ),
            Self::SameName(name) => {
                write!(f, "both nodes are named {name}: give each its own name")
            }
            Self::CertificateMismatch(name) => {
                write!(f, "the certificate is not valid for the node name {name}")
            }
            Self::DuplicateName(duplicate) => write!(f, "{duplicate}"),
            Self::TooManyPeers => f.write_str("the accepting node has reached its peer limit"),
        }
    }
}
