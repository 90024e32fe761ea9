//! [`Parcel`]: what a session carries from node to node.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom_resilience::Criticality;
use serde::{Deserialize, Serialize};

use crate::dead_letters::Recipient;
use crate::mailbox::TraceParent;
use crate::remote::flow_control::{CreditGrant, CreditState};
use crate::remote::session;

/// What a session carries: a head that says what is to be done, and a body that only the actors at
/// both ends understand.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Packet {
    pub(in crate::remote) header: Header,
    pub(in crate::remote) body: Bytes,
    /// How long that is, and how many messages are in it: those that are lost give back their
    /// places by these.
    pub(in crate::remote) body_len: u32,
    pub(in crate::remote) message_count: u16,
    /// When the link has taken it, in microseconds of this node's clock.
    pub(in crate::remote) enqueued_at_micros: u64,
    /// What is in it, known to who has written it: nobody reads that from here.
    pub(in crate::remote) descriptors: Box<[Descriptor]>,
    /// The recipient of the messages, for dead letters. Not sent. The packet holds it because it
    /// can outlive the recipient's entry in the import table.
    pub(in crate::remote) recipient: Option<Arc<Recipient>>,
    /// Whether it is written again where a connection ended before it was taken: all but messages
    /// is, since who waits for it would do so for ever.
    pub(in crate::remote) is_reliable: bool,
}

/// Where a body goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Destination {
    Actor(ExportId),
    /// To who waits for the answer of that number.
    Reply(u64),
}

/// An actor that may be written to from outside its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct ExportId {
    /// Its number among them.
    pub(in crate::remote) number: u64,
    /// What nobody knows who was not given it.
    pub(in crate::remote) key: u64,
}

impl ExportId {
    /// That of no actor, and before all others.
    pub(in crate::remote) const NULL: Self = Self { number: 0, key: 0 };

    /// The actor of each node that others may ask before they were given anything.
    pub(in crate::remote) const DIRECTORY: Self = Self {
        number: u64::MAX,
        key: 0,
    };
}

/// What is in a message and means something only to the two nodes that it goes between.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Descriptor {
    /// A reply, by the number under which the answer comes back.
    Reply(u64),
    /// A reference to an actor of who writes.
    SenderHosted(ExportId),
    /// A reference to an actor of who reads.
    ReceiverHosted(ExportId),
    /// Before all others: in which span the message was sent.
    Trace(TraceParent),
}

/// What is to be done with a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Header {
    /// To hand it to an actor: a bundle of messages, of which one may have taken the last place.
    Messages {
        to: ExportId,
        credit_state: CreditState,
        /// For how many microseconds they have waited at their node, as for a connection: so much
        /// less is left of their deadlines.
        queued_micros: u64,
    },
    /// To hand it to who waits for this answer.
    Reply(u64),
    /// To know what may be written to this actor, and how much it has handled, both counted since
    /// the two nodes know each other.
    Credit(ExportId, CreditGrant),
    /// To know that this actor has ended; the body says why.
    Terminated(ExportId),
    /// To say when this actor has ended, also if it has already.
    Watch(ExportId),
    /// To know that there is no reference to this actor any more.
    Release(ExportId, ReleaseCounts),
    /// To put it before the next one that goes there, which is too long for one frame.
    Fragment(Destination),
    /// To end this actor.
    Stop(ExportId, StopMode),
    /// To undo what was written into a message that was not read to its end: the body says why, and
    /// what that was.
    DecodeFailed,
}

/// How an actor is ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum StopMode {
    /// After what is queued.
    Graceful,
    Kill,
}

/// How often references to an actor went over a line since it was met, as the side says that has
/// none any more. Others may still be under way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct ReleaseCounts {
    /// How often it has read one.
    pub(in crate::remote) received: u64,
    /// How often it has written one home. Less than zero where one was lost that was counted.
    pub(in crate::remote) sent_back: i64,
}

/// What travels beside a message that is more than told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct MessageMetadata {
    /// Of an ask: its reply, which is in the body under the same number.
    pub(in crate::remote) reply_id: Option<NonZeroU64>,
    /// For how long somebody waits for the answer, or within which time a handler has to begin, in
    /// microseconds.
    pub(in crate::remote) timeout_micros: Option<NonZeroU64>,
    pub(in crate::remote) criticality: WireCriticality,
}

/// How much it matters that a message is handled, as [`Criticality`] says it.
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

    /// It is written at this time, perhaps not for the first.
    pub(in crate::remote) const fn stamp_queue_time(&mut self, now: Duration) {
        if let Header::Messages {
            queued_micros: waited,
            ..
        } = &mut self.header
        {
            *waited = now.as_micros() as u64 - self.enqueued_at_micros;
        }
    }

    /// Where it goes, if that is an actor or an asker: in the order in which it was sent.
    pub(in crate::remote) const fn destination(&self) -> Option<Destination> {
        match self.header {
            Header::Messages { to, .. } | Header::Release(to, _) | Header::Stop(to, _) => {
                Some(Destination::Actor(to))
            }
            Header::Reply(reply_id) => Some(Destination::Reply(reply_id)),
            _ => None,
        }
    }
}

impl session::SessionPacket for Packet {
    fn is_reliable(&self) -> bool {
        self.is_reliable
    }

    /// With what is remembered of it.
    fn buffered_size(&self) -> u64 {
        u64::from(self.body_len) + size_of::<Self>() as u64
    }

    fn retained_copy(&self) -> Self {
        match self.is_reliable() {
            true => self.clone(),
            false => Self {
                header: self.header,
                body: Bytes::new(),
                descriptors: self.descriptors.clone(),
                recipient: self.recipient.clone(),
                ..*self
            },
        }
    }
}

/// Each goes through several queues. What is larger than this is copied by a call of its own, which
/// took a sixth of the sender's time.
const _: () = assert!(size_of::<session::Output<Packet>>() <= 128);
