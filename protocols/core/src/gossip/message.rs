//! Gossip messages and their wire encoding.

use std::cmp::Reverse;
use std::ops::Deref;
use std::sync::Arc;

use greenroom_machine::{NodeGeneration, NodeName};
use postcard::{from_bytes, take_from_bytes, to_vec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::member::{Member, MemberId};

/// A gossip protocol message.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Message<A> {
    /// The sender's protocol version.
    pub version: u8,
    /// The sender's cluster name.
    pub cluster: Arc<str>,
    /// The sender's identity.
    pub from: MemberId,
    /// The kind of gossip message, such as a ping or an ack, with its fields.
    pub body: Body<A>,
    /// The membership updates piggybacked on the message.
    pub updates: Vec<Update<A>>,
}

/// The type-specific part of a [`Message`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Body<A> {
    /// A message that only carries piggybacked updates.
    Gossip,
    /// A probe, to be answered with [`Ack`](Self::Ack).
    Ping {
        /// The sequence number of the probe, which the `Ack` echoes.
        seq: u32,
        /// The generation of the intended target, since another node may have taken over its
        /// address.
        generation: NodeGeneration,
    },
    /// The response to a successful direct or indirect probe.
    Ack {
        /// The sequence number of the `Ping` or `PingReq` being answered.
        seq: u32,
        /// The digest of the sender's member table, for anti-entropy.
        digest: u64,
    },
    /// A request to probe a member on behalf of the sender, whose direct probe timed out.
    PingReq {
        /// The sequence number of the sender's probe.
        seq: u32,
        /// The address of the member to probe.
        address: A,
        /// The generation of the member to probe, since another node may have taken its address.
        generation: NodeGeneration,
    },
    /// The response to the [`PingReq`](Self::PingReq) with this sequence number when the target did
    /// not ack. It shows that the relaying member is reachable.
    Nack(u32),
    /// An anti-entropy exchange. The ranges are in name order and together cover all names.
    Sync(Vec<SyncRange<A>>),
    /// A notification that the sender considers the recipient down.
    DeclaredDown {
        /// The recipient's generation (one run of that node) that the sender considers down.
        generation: NodeGeneration,
        /// The members that the sender reaches.
        side: Side,
    },
    /// A notification that the sender refuses the recipient's messages.
    Refused(RejectReason),
    /// Consecutive user broadcasts, to be answered with [`BroadcastAck`](Self::BroadcastAck).
    Broadcasts {
        /// Whose they are, and for whom. Any other recipient relays them.
        route: Route,
        /// The sequence number of the first one. The receiver needs no earlier one.
        first_seq: u64,
        /// The application data.
        payloads: Vec<BroadcastPayload>,
    },
    /// The response to [`Broadcasts`](Self::Broadcasts), which returns the way that they came.
    BroadcastAck {
        /// The route of the broadcasts.
        route: Route,
        /// The first sequence number that the receiver has not taken.
        next_seq: u64,
    },
}

/// One side of a network partition, as one of its members sees it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Side {
    /// The number of members that are not suspected, including the observer.
    pub member_count: u32,
    /// The first of their names.
    pub first_member: NodeName,
}

impl Side {
    /// Returns a key that is greater for the side that keeps its generations. It orders sides as
    /// `SplitBrainStrategy::keep_majority` does. The `observer` decides between views that overlap.
    pub(super) fn rank<'a>(&'a self, observer: &'a NodeName) -> impl Ord + use<'a> {
        let names = (&self.first_member, observer);
        (self.member_count, Reverse(names))
    }
}

/// The two ends of the user broadcasts from one member to another.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Route {
    /// The member that has made the broadcasts.
    pub origin: MemberId,
    /// The member that takes them.
    pub receiver: MemberId,
    /// A random number, which changes whenever the origin's sequence numbers start again.
    pub stream: u64,
}

/// A membership update, disseminated by gossip.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Update<A> {
    /// The member is alive at this incarnation. The incarnation increases with each refutation and
    /// metadata change.
    Alive(u32, Arc<Member<A>>),
    /// The member is suspected at this incarnation. The names are the nodes whose own probes of it
    /// failed.
    Suspect(u32, MemberId, Vec<NodeName>),
    /// The member did not refute a suspicion at this incarnation in time.
    Down(u32, MemberId),
    /// The member left gracefully.
    Left(MemberId),
}

/// The bytes of a user broadcast. They share a connection with the probes, so their size is
/// limited to [`MAX_SIZE`](Self::MAX_SIZE).
///
/// ```
/// use greenroom_protocols_core::gossip::BroadcastPayload;
///
/// assert_eq!(&*BroadcastPayload::new(*b"prices changed")?, b"prices changed");
/// let error = BroadcastPayload::new([0; 2_000]).unwrap_err();
/// assert_eq!(
///     error.to_string(),
///     "broadcast payload of 2000 bytes exceeds the limit of 1024 bytes"
/// );
/// # Ok::<(), greenroom_protocols_core::gossip::BroadcastTooLarge>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<u8>")]
pub struct BroadcastPayload(Arc<[u8]>);

/// The error returned when a payload exceeds [`BroadcastPayload::MAX_SIZE`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "broadcast payload of {0} bytes exceeds the limit of {limit} bytes",
    limit = BroadcastPayload::MAX_SIZE
)]
pub struct BroadcastTooLarge(usize);

impl BroadcastPayload {
    /// The maximum payload size in bytes, chosen so that several payloads fit in one message.
    pub const MAX_SIZE: usize = 1_024;

    /// Creates a payload from a copy of `bytes`.
    ///
    /// # Errors
    ///
    /// Returns [`BroadcastTooLarge`] if `bytes` is longer than [`MAX_SIZE`](Self::MAX_SIZE).
    pub fn new(bytes: impl AsRef<[u8]>) -> Result<Self, BroadcastTooLarge> {
        let bytes = bytes.as_ref();
        if bytes.len() > Self::MAX_SIZE {
            return Err(BroadcastTooLarge(bytes.len()));
        }

        Ok(Self(bytes.into()))
    }
}

impl Deref for BroadcastPayload {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<Vec<u8>> for BroadcastPayload {
    type Error = BroadcastTooLarge;

    fn try_from(bytes: Vec<u8>) -> Result<Self, BroadcastTooLarge> {
        Self::new(bytes)
    }
}

/// A range of member names in an anti-entropy exchange. It starts where the previous range ends.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SyncRange<A> {
    /// The member name at which the range ends (exclusive), or `None` for all remaining names.
    pub end: Option<NodeName>,
    /// The sender's view of the members in this name range, for comparison with the recipient's.
    pub summary: RangeSummary<A>,
}

/// A node's view of the members in one [`SyncRange`] of names, which a peer compares with its own
/// during anti-entropy.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RangeSummary<A> {
    /// Anti-entropy need not compare this range of member names any further.
    InSync,
    /// A hash of the alive and suspected members in the name range, used to detect differences.
    Digest(u64),
    /// The full contents of the name range: one update for each member that the sender knows.
    Full(Vec<Update<A>>),
}

/// The reason why a node refuses a peer's messages.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
pub enum RejectReason {
    /// The cluster names differ. Contains the refusing node's cluster name.
    #[error("cluster name mismatch: the refusing node belongs to cluster {0:?}")]
    ClusterMismatch(String),
    /// The protocol versions differ. Contains the refusing node's version.
    #[error("gossip protocol version mismatch: the refusing node uses version {0}")]
    VersionMismatch(u8),
    /// The cluster has reached `max_members`. Contains that limit.
    #[error("cluster is full: the `max_members` limit of {0} is reached")]
    ClusterFull(u32),
}

/// The error returned when bytes cannot be decoded as a [`Message`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
#[error("failed to decode gossip message of {length} bytes: {reason}")]
pub struct DecodeError {
    length: usize,
    reason: String,
}

/// The version of the wire protocol.
pub(super) const PROTOCOL_VERSION: u8 = 2;

impl<A: Serialize + DeserializeOwned> Message<A> {
    /// Encodes the message.
    ///
    /// # Panics
    ///
    /// Panics if an address fails to serialize.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        to_vec(self).expect("gossip addresses must be serializable")
    }

    /// Decodes a message.
    ///
    /// All protocol versions share the same header and refusal format. A message of another version
    /// whose body cannot be decoded is returned with only its header, which is enough to refuse it.
    ///
    /// # Errors
    ///
    /// Returns a [`DecodeError`] if `bytes` is not a valid message.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        from_bytes(bytes).or_else(|error| match take_from_bytes(bytes) {
            Ok(((version, cluster, from), _)) if version != PROTOCOL_VERSION => Ok(Self {
                version,
                cluster,
                from,
                body: Body::Gossip,
                updates: Vec::new(),
            }),
            _ => Err(DecodeError {
                length: bytes.len(),
                reason: format!("{error:?}"),
            }),
        })
    }
}

impl<A> Update<A> {
    /// Returns the member that the update describes.
    pub(super) fn subject(&self) -> &MemberId {
        match self {
            Self::Alive(_, member) => &member.id,
            Self::Suspect(_, id, _) | Self::Down(_, id) | Self::Left(id) => id,
        }
    }

    /// Returns the approximate encoded size in bytes.
    pub(super) fn size(&self) -> usize {
        /// The approximate encoded size, in bytes, of an update's node generation, address and
        /// integer fields.
        const OVERHEAD: usize = 40;

        let name_size = self.subject().name.as_str().len();
        let payload_size = match self {
            Self::Alive(_, member) => member.metadata.size(),
            Self::Suspect(_, _, accusers) => accusers.iter().map(|name| name.as_str().len()).sum(),
            Self::Down(..) | Self::Left(_) => 0,
        };

        OVERHEAD + name_size + payload_size
    }
}
