//! [`Packet`]: the payload that a session carries between nodes.

use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom_resilience::Criticality;
use serde::{Deserialize, Serialize};

use crate::dead_letters::Recipient;
use crate::remote::flow_control::{CreditGrant, CreditState};
use crate::remote::session;
use crate::trace::TraceParent;

/// A header that identifies the operation, and a body that is opaque to the session. The other
/// fields are local bookkeeping and are not transmitted.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Packet {
    pub(in crate::remote) header: Header,
    pub(in crate::remote) body: Bytes,
    /// The original body length in bytes. With `message_count`, it is the flow control credit to
    /// refund if the packet is lost.
    pub(in crate::remote) body_len: u32,
    pub(in crate::remote) message_count: u16,
    /// The time at which the link received the packet, in microseconds of local uptime.
    pub(in crate::remote) enqueued_at_micros: u64,
    /// The actor references and replies in the body. If the packet is lost, the sender stops
    /// counting them as sent.
    pub(in crate::remote) descriptors: Box<[Descriptor]>,
    /// The recipient of the messages, for dead letters. Not sent. The packet holds it because it
    /// can outlive the recipient's entry in the import table.
    pub(in crate::remote) recipient: Option<Arc<Recipient>>,
    /// Whether the packet is retransmitted after a reconnect. Packets other than message batches
    /// always are, because the peer would otherwise wait for them forever.
    pub(in crate::remote) is_reliable: bool,
}

/// The recipient of a packet's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Destination {
    Actor(ExportId),
    /// The pending ask with this reply ID.
    Reply(u64),
}

impl Destination {
    /// Returns the same value for all exports of one actor, whose packets are kept in order.
    pub(in crate::remote) const fn lane(self) -> Self {
        match self {
            Self::Actor(ExportId { number, .. }) => Self::Actor(ExportId { number, key: 0 }),
            Self::Reply(_) => self,
        }
    }
}

/// The ID under which a node exports an actor to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct ExportId {
    /// The actor's number on the exporting node.
    pub(in crate::remote) number: u64,
    /// A random number that keeps a peer from guessing the ID of an actor that it was never sent.
    pub(in crate::remote) key: u64,
}

impl ExportId {
    /// An ID that refers to no actor and sorts before all others.
    pub(in crate::remote) const NULL: Self = Self { number: 0, key: 0 };

    /// The well-known ID of a node's directory, which peers can use without receiving a reference.
    pub(in crate::remote) const DIRECTORY: Self = Self {
        number: u64::MAX,
        key: 0,
    };

    /// Returns the IDs of all exports of the actor `number`.
    pub(in crate::remote) const fn all_with(number: u64) -> RangeInclusive<Self> {
        let last = Self {
            number,
            key: u64::MAX,
        };
        Self { number, key: 0 }..=last
    }
}

/// An entry in the list that precedes an encoded message: one of its replies or actor references,
/// its trace context or its deadline. It is meaningful only within one association.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Descriptor {
    /// A reply, identified by the ID under which its result is sent back.
    Reply(u64),
    /// A reference to an actor on the sending node.
    SenderHosted(ExportId),
    /// A reference to an actor on the receiving node.
    ReceiverHosted(ExportId),
    /// The trace context in which the message was sent. If present, it is the first entry of the
    /// list that precedes the message.
    Trace(TraceParent),
    /// The microseconds left until the deadline that the handler of an ask inherits. If present, it
    /// precedes all replies and references.
    Deadline(u64),
    /// The hosts and grants of the references follow the list. If present, it is the last entry.
    Introductions,
}

/// The operation that a packet requests from its receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Header {
    /// Delivers the body, a batch of messages, to the actor `to`.
    Messages {
        to: ExportId,
        credit_state: CreditState,
        /// How long the batch waited on the sending node, for example for a reconnect. The receiver
        /// subtracts this from the messages' timeouts.
        queued_micros: u64,
    },
    /// Completes the ask with this reply ID. The body is the result.
    Reply(u64),
    /// Grants credit for this actor and reports how many messages it has handled. Both values count
    /// from the start of the association.
    Credit(ExportId, CreditGrant),
    /// Reports that this actor has terminated. The body is the stop reason.
    Terminated(ExportId),
    /// Requests a `Terminated` packet for this actor, even if it has already terminated.
    Watch(ExportId),
    /// Reports that the sender has dropped its last reference to this actor.
    Release(ExportId, ReleaseCounts),
    /// Carries a leading part of the body of the next packet for this destination.
    Fragment(Destination),
    /// Requests that this actor be stopped, killed or restarted.
    Stop(ExportId, StopMode),
    /// Tells the peer that a message it sent was not fully decoded. The body holds the error and
    /// the affected reply IDs and actor references, so that the peer can fail those asks and undo
    /// its reference counting.
    DecodeFailed,
    /// Requests an export with this ID, for an actor whose grant is in the body.
    Claim(ExportId),
    /// Confirms a claim. A refusal is a `Terminated` packet.
    Claimed(ExportId),
    /// Requests a reply with this ID once the earlier messages for this export are in the actor's
    /// mailbox.
    Flush(ExportId, u64),
    /// Lets the messages for this claimed export into the mailbox.
    Open(ExportId),
}

/// The way in which a remote actor is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum StopMode {
    /// Stop after handling the queued messages.
    Graceful,
    Kill,
    /// Replace the instance, and keep the actor.
    Restart,
}

impl StopMode {
    /// The first version of the protocol that has [`Restart`](Self::Restart).
    pub(in crate::remote) const RESTART_SINCE: u16 = 2;
}

/// The counts that a node reports to a remote actor's node when it drops its last reference to that
/// actor. They let the actor's node detect references that are still in flight.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct ReleaseCounts {
    /// The number of references to a remote actor that the reporting node has received.
    pub(in crate::remote) received: u64,
    /// The number of references to a remote actor that the reporting node has sent to the actor's
    /// own node. Negative if one that was already reported was then lost in transit.
    pub(in crate::remote) sent_back: i64,
}

/// The reply ID, timeout and criticality of a message. A plain tell has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct MessageMetadata {
    /// For an ask, the ID of its reply, which also appears in the body.
    pub(in crate::remote) reply_id: Option<NonZeroU64>,
    /// The time left in microseconds: for an ask, until the caller stops waiting; for a tell, until
    /// the handler must have started.
    pub(in crate::remote) timeout_micros: Option<NonZeroU64>,
    pub(in crate::remote) criticality: WireCriticality,
}

/// The wire form of [`Criticality`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum WireCriticality {
    Sheddable,
    SheddablePlus,
    Critical,
    CriticalPlus,
}

impl From<Criticality> for WireCriticality {
    fn from(criticality: Criticality) -> Self {
        match criticality {
            Criticality::Sheddable => Self::Sheddable,
            Criticality::SheddablePlus => Self::SheddablePlus,
            Criticality::Critical => Self::Critical,
            Criticality::CriticalPlus => Self::CriticalPlus,
        }
    }
}

impl From<WireCriticality> for Criticality {
    fn from(criticality: WireCriticality) -> Self {
        Self::ALL[criticality as usize]
    }
}

impl Packet {
    pub(in crate::remote) fn new(header: Header, body: Bytes) -> Self {
        Self {
            header,
            body_len: u32::try_from(body.len()).unwrap_or(u32::MAX),
            message_count: 0,
            enqueued_at_micros: 0,
            body,
            descriptors: Box::default(),
            recipient: None,
            is_reliable: !matches!(header, Header::Messages { .. }),
        }
    }

    /// Records in the header how long a batch has waited. Called for each transmission.
    pub(in crate::remote) const fn stamp_queue_time(&mut self, now: Duration) {
        if let Header::Messages { queued_micros, .. } = &mut self.header {
            *queued_micros = now.as_micros() as u64 - self.enqueued_at_micros;
        }
    }

    /// Returns the packet's destination, if any. Packets to one destination are kept in order.
    pub(in crate::remote) const fn destination(&self) -> Option<Destination> {
        match self.header {
            Header::Messages { to, .. }
            | Header::Release(to, _)
            | Header::Stop(to, _)
            | Header::Claim(to)
            | Header::Flush(to, _)
            | Header::Open(to) => Some(Destination::Actor(to)),
            Header::Reply(reply_id) => Some(Destination::Reply(reply_id)),
            _ => None,
        }
    }
}

impl session::SessionPacket for Packet {
    fn is_reliable(&self) -> bool {
        self.is_reliable
    }

    /// Returns the body length plus the size of the retained `Packet` itself.
    fn buffered_size(&self) -> u64 {
        u64::from(self.body_len) + size_of::<Self>() as u64
    }

    /// If this node is lost, the peer reports all unacknowledged messages as dead letters. Without
    /// this, they would include all that were handled within the delay of an acknowledgment.
    fn follows_ack(&self) -> bool {
        matches!(self.header, Header::Credit(..))
    }

    fn retained_copy(&self) -> Self {
        if self.is_reliable() {
            return self.clone();
        }

        // The packet is never sent again, so its body is not needed.
        Self {
            header: self.header,
            body: Bytes::new(),
            descriptors: self.descriptors.clone(),
            recipient: self.recipient.clone(),
            ..*self
        }
    }
}

/// Limits the size of a packet value, which moves through several queues. Above 128 bytes each move
/// needs a separate copy call, which took a sixth of the sender's time.
const _: () = assert!(size_of::<session::Output<Packet>>() <= 128);
