//! [`Parcel`]: what a session carries from node to node.

use std::num::NonZeroU64;
use std::time::Duration;

use bytes::Bytes;
use greenroom_resilience::Criticality;
use serde::{Deserialize, Serialize};

use crate::mailbox::Trace;
use crate::remote::link::flow::{Grant, Place};
use crate::remote::session;

/// What a session carries: a head that says what is to be done, and a body that only the actors at
/// both ends understand.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Parcel {
    pub(in crate::remote) head: Head,
    pub(in crate::remote) body: Bytes,
    /// How long that is, and how many messages are in it: those that are lost give back their
    /// places by these.
    pub(in crate::remote) size: u32,
    pub(in crate::remote) messages: u16,
    /// When the link has taken it, in microseconds of this node's clock.
    pub(in crate::remote) taken: u64,
    /// What is in it, known to who has written it: nobody reads that from here.
    pub(in crate::remote) held: Box<[Held]>,
    /// To whom messages go, as this node numbers actors: not written either.
    pub(in crate::remote) actor: u64,
    /// Whether it is written again where a connection ended before it was taken: all but messages
    /// is, since who waits for it would do so for ever.
    pub(in crate::remote) is_kept: bool,
}

/// Where a body goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum To {
    Actor(Handle),
    /// To who waits for the answer of that number.
    Answer(u64),
}

/// An actor that may be written to from outside its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct Handle {
    /// Its number among them.
    pub(in crate::remote) number: u64,
    /// What nobody knows who was not given it.
    pub(in crate::remote) key: u64,
}

impl Handle {
    /// That of no actor, and before all others.
    pub(in crate::remote) const NOBODY: Self = Self { number: 0, key: 0 };

    /// The actor of each node that others may ask before they were given anything.
    pub(in crate::remote) const DIRECTORY: Self = Self {
        number: u64::MAX,
        key: 0,
    };
}

/// What is in a message and means something only to the two nodes that it goes between.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Held {
    /// A reply, by the number under which the answer comes back.
    Reply(u64),
    /// A reference to an actor of who writes.
    Mine(Handle),
    /// A reference to an actor of who reads.
    Yours(Handle),
    /// Before all others: in which span the message was sent.
    Trace(Trace),
}

/// What is to be done with a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Head {
    /// To hand it to an actor: a bundle of messages, of which one may have taken the last place.
    Messages {
        to: Handle,
        place: Place,
        /// For how many microseconds they have waited at their node, as for a connection: so much
        /// less is left of their deadlines.
        waited: u64,
    },
    /// To hand it to who waits for this answer.
    Answer(u64),
    /// To know what may be written to this actor, and how much it has handled, both counted since
    /// the two nodes know each other.
    Granted(Handle, Grant),
    /// To know that this actor has ended; the body says why.
    Ended(Handle),
    /// To say when this actor has ended, also if it has already.
    Watch(Handle),
    /// To know that there is no reference to this actor any more.
    Returned(Handle, Returned),
    /// To put it before the next one that goes there, which is too long for one frame.
    Part(To),
    /// To end this actor.
    Stop(Handle, Stop),
    /// To undo what was written into a message that was not read to its end: the body says why, and
    /// what that was.
    Unread,
}

/// How an actor is ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Stop {
    /// After what is queued.
    Orderly,
    Kill,
}

/// How often references to an actor went over a line since it was met, as the side says that has
/// none any more. Others may still be under way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct Returned {
    /// How often it has read one.
    pub(in crate::remote) read: u64,
    /// How often it has written one home. Less than zero where one was lost that was counted.
    pub(in crate::remote) written: i64,
}

/// What travels beside a message that is more than told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct Beside {
    /// Of an ask: its reply, which is in the body under the same number.
    pub(in crate::remote) reply: Option<NonZeroU64>,
    /// For how long somebody waits for the answer, or within which time a handler has to begin, in
    /// microseconds.
    pub(in crate::remote) within: Option<NonZeroU64>,
    pub(in crate::remote) class: Class,
}

/// How much it matters that a message is handled, as [`Criticality`] says it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Class {
    Sheddable,
    SheddablePlus,
    Critical,
    CriticalPlus,
}

impl From<Criticality> for Class {
    fn from(criticality: Criticality) -> Self {
        match criticality {
            Criticality::Sheddable => Self::Sheddable,
            Criticality::SheddablePlus => Self::SheddablePlus,
            Criticality::Critical => Self::Critical,
            Criticality::CriticalPlus => Self::CriticalPlus,
        }
    }
}

impl From<Class> for Criticality {
    fn from(class: Class) -> Self {
        Self::ALL[class as usize]
    }
}

impl Parcel {
    pub(in crate::remote) fn new(head: Head, body: Bytes) -> Self {
        Self {
            head,
            size: u32::try_from(body.len()).unwrap_or(u32::MAX),
            messages: 0,
            taken: 0,
            body,
            held: Box::default(),
            actor: 0,
            is_kept: !matches!(head, Head::Messages { .. }),
        }
    }

    /// It is written at this time, perhaps not for the first.
    pub(in crate::remote) const fn stamp(&mut self, now: Duration) {
        if let Head::Messages { waited, .. } = &mut self.head {
            *waited = now.as_micros() as u64 - self.taken;
        }
    }

    /// Where it goes, if that is an actor or an asker: in the order in which it was sent.
    pub(in crate::remote) const fn to(&self) -> Option<To> {
        match self.head {
            Head::Messages { to, .. } | Head::Returned(to, _) | Head::Stop(to, _) => {
                Some(To::Actor(to))
            }
            Head::Answer(number) => Some(To::Answer(number)),
            _ => None,
        }
    }
}

impl session::Parcel for Parcel {
    fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// With what is remembered of it.
    fn weight(&self) -> u64 {
        u64::from(self.size) + size_of::<Self>() as u64
    }

    fn memo(&self) -> Self {
        match self.is_kept() {
            true => self.clone(),
            false => Self {
                head: self.head,
                body: Bytes::new(),
                held: self.held.clone(),
                ..*self
            },
        }
    }
}

/// Each goes through several queues. What is larger than this is copied by a call of its own, which
/// took a sixth of the sender's time.
const _: () = assert!(size_of::<session::Output<Parcel>>() <= 128);
