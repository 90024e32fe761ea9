//! [`Message`]: what one node says to another.

use std::ops::Deref;
use std::sync::Arc;

use greenroom_machine::{NodeGeneration, NodeName};
use postcard::{from_bytes, take_from_bytes, to_allocvec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::member::{Member, MemberId};

/// What one node says to another.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Message<A> {
    /// The version of the protocol that it speaks.
    pub version: u8,
    /// Its cluster.
    pub cluster: Arc<str>,
    /// Who says it.
    pub from: MemberId,
    /// What it is for.
    pub body: Body<A>,
    /// What it has heard lately.
    pub updates: Vec<Update<A>>,
}

/// What a message is for.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Body<A> {
    /// To tell what is new.
    Gossip,
    /// Are you there?
    Ping {
        /// The number of the question.
        seq: u32,
        /// The life that is meant: somebody else may have got its address.
        generation: NodeGeneration,
    },
    /// I am, and all that I know sums up to this.
    Ack {
        /// The number of the question.
        seq: u32,
        /// The sum.
        digest: u64,
    },
    /// Ask that one for me, which does not answer me.
    PingReq {
        /// The number of the question.
        seq: u32,
        /// Whom to ask.
        address: A,
        /// In which life.
        generation: NodeGeneration,
    },
    /// I am there, and the one that you want to know of does not answer me either.
    Nack(u32),
    /// Do we know the same? All names are divided among these ranges, in their order.
    Sync(Vec<SyncRange<A>>),
    /// To me you are down.
    DeclaredDown {
        /// In this life.
        generation: NodeGeneration,
        /// How many are not, with the one who says so.
        member_count: u32,
        /// What they sum up to: where two parts are as large, all of one say the same.
        digest: u64,
    },
    /// I don't talk to you.
    Refused(RejectReason),
}

/// Something that is told on.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Update<A> {
    /// A node is there, and describes itself. The number rises each time that it does, or
    /// contradicts.
    Alive(u32, Arc<Member<A>>),
    /// These have found by themselves that it did not answer, since it has last said this number.
    Suspect(u32, MemberId, Vec<NodeName>),
    /// It did not contradict that in time.
    Down(u32, MemberId),
    /// It has taken its leave.
    Left(MemberId),
    /// What a node wants all to hear.
    Broadcast(Broadcast),
}

/// What a node wants all others to hear once.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Broadcast {
    /// Whose it is.
    pub from: MemberId,
    /// Counts those of this node, from 1.
    pub seq: u32,
    /// What is to be heard.
    pub payload: BroadcastPayload,
}

/// Some bytes that all members are to hear. They go along with other news, so there are few of
/// them.
///
/// ```
/// use greenroom_protocols_core::gossip::BroadcastPayload;
///
/// assert_eq!(&*BroadcastPayload::new(*b"prices changed")?, b"prices changed");
/// let error = BroadcastPayload::new([0; 2_000]).unwrap_err();
/// assert_eq!(error.to_string(), "2000 bytes can't be told to all: 1024 at most");
/// # Ok::<(), greenroom_protocols_core::gossip::BroadcastTooLarge>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<u8>")]
pub struct BroadcastPayload(Arc<[u8]>);

/// More bytes than go along with news.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0} bytes can't be told to all: {limit} at most", limit = BroadcastPayload::MAX_SIZE)]
pub struct BroadcastTooLarge(usize);

impl BroadcastPayload {
    /// The most bytes: several of them then fit a message.
    pub const MAX_SIZE: usize = 1_024;

    /// These bytes, for all to hear.
    ///
    /// # Errors
    ///
    /// [`BroadcastTooLarge`] past the [limit](Self::LIMIT).
    pub fn new(bytes: impl AsRef<[u8]>) -> Result<Self, BroadcastTooLarge> {
        match bytes.as_ref() {
            oversized if oversized.len() > Self::MAX_SIZE => {
                Err(BroadcastTooLarge(oversized.len()))
            }
            bytes => Ok(Self(bytes.into())),
        }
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

/// Some of the names, from where the range before ends.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SyncRange<A> {
    /// The first name that is not in it; `None` if it holds all that are left.
    pub end: Option<NodeName>,
    /// What is known of those in it.
    pub summary: RangeSummary<A>,
}

/// What is known of the members in a range of names.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RangeSummary<A> {
    /// The same as you know.
    InSync,
    /// All of it sums up to this.
    Digest(u64),
    /// All of them.
    Full(Vec<Update<A>>),
}

/// Why a node does not talk to another one.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
pub enum RejectReason {
    /// It is of another cluster.
    #[error("this is the cluster {0:?}, not yours")]
    ClusterMismatch(String),
    /// It speaks another version of the protocol.
    #[error("version {0} of the gossip protocol is spoken here, not yours")]
    VersionMismatch(u8),
    /// It has no place for another member.
    #[error("this cluster has {0} members already: that is its limit")]
    ClusterFull(u32),
}

/// Bytes that are no message.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
#[error("{length} bytes are no gossip message: {reason}")]
pub struct DecodeError {
    length: usize,
    reason: String,
}

/// The version of the protocol.
pub(super) const PROTOCOL_VERSION: u8 = 1;

impl<A: Serialize + DeserializeOwned> Message<A> {
    /// The message as bytes.
    ///
    /// # Panics
    ///
    /// When the address can't be written.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        to_allocvec(self).expect("all but the address can be written")
    }

    /// Reads a message. All versions begin alike, and refuse alike: of a later one that says
    /// something unknown here, it is known who has said it, and that is enough to refuse it.
    ///
    /// # Errors
    ///
    /// [`Malformed`], with the reason.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let decode_error = |error: postcard::Error| DecodeError {
            length: bytes.len(),
            reason: error.to_string(),
        };
        from_bytes(bytes).or_else(|error| match take_from_bytes(bytes) {
            Ok(((version, cluster, from), _)) if version != PROTOCOL_VERSION => Ok(Self {
                version,
                cluster,
                from,
                body: Body::Gossip,
                updates: Vec::new(),
            }),
            _ => Err(decode_error(error)),
        })
    }
}

impl<A> Update<A> {
    /// Whom it is about, unless it is for all.
    pub(super) fn subject(&self) -> Option<&MemberId> {
        match self {
            Self::Alive(_, member) => Some(&member.id),
            Self::Suspect(_, id, _) | Self::Down(_, id) | Self::Left(id) => Some(id),
            Self::Broadcast(_) => None,
        }
    }

    /// About how many bytes it takes in a message.
    pub(super) fn size(&self) -> usize {
        /// Of an epoch, an address and some numbers.
        const OVERHEAD: usize = 40;
        let name_size = self.subject().map_or(0, |id| id.name.as_str().len());
        let payload_size = match self {
            Self::Alive(_, member) => member.metadata.size(),
            Self::Suspect(_, _, accusers) => accusers.iter().map(|name| name.as_str().len()).sum(),
            Self::Broadcast(broadcast) => broadcast.payload.len(),
            Self::Down(..) | Self::Left(_) => 0,
        };
        OVERHEAD + name_size + payload_size
    }
}
