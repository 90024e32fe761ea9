//! The stored format: the keys and values that the runtime keeps in each shard.
//!
//! | Key | Value |
//! | --- | --- |
//! | `CALLS`, [`CallId`] | [`StoredCall`] |
//! | `PARKED`, [`Position`] | [`StoredParked`] |
//! | `QUEUE`, [`Position`] | [`Queued`] |
//! | `ENTITIES`, entity, `TIMER`, name | the timer's [`Position`] |
//! | `ENTITIES`, entity, `SNAPSHOT` | [`StoredSnapshot`] |
//! | `ENTITIES`, entity, `EVENT`, number from 1 | [`StoredEvent`] |
//! | `ENTITIES`, entity, `INBOX`, sender's type, sender | the [`MessageId`] handled last |
//! | `ENTITIES`, entity, `REQUEST`, request ID | [`StoredRequest`] |
//!
//! Numbers in keys are big-endian, and a text ends with the byte 0xff, which UTF-8 does not use.
//! Values are postcard. The order of the tags lets one scan open a shard, and one load an entity.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::CodecError;
use serde::{Deserialize, Serialize};

use super::schedule::Repeat;
pub(super) use crate::disk_map::encode;

const CALLS: u8 = 0;
const PARKED: u8 = 1;
const QUEUE: u8 = 2;
const ENTITIES: u8 = 3;

/// The keys below this one are those of calls, parked messages and undelivered messages.
pub(super) const FIRST_LASTING_KEY: &[u8] = &[QUEUE, 0, 0, 0, 0, 0, 0, 0, 1];

const TIMER: u8 = 0;
const SNAPSHOT: u8 = 1;
const EVENT: u8 = 2;
const INBOX: u8 = 3;
const REQUEST: u8 = 4;

const END: u8 = 0xff;

/// The generated ID of a call, which all its attempts share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub(super) struct CallId {
    /// A random number that identifies the caller's process.
    pub(super) session: u64,
    /// The time at which the caller gives up, in milliseconds of its own uptime.
    pub(super) deadline: u64,
    pub(super) number: u64,
}

/// The ID of a message or a timer: the sequence number that its shard had when the owner claimed
/// it, and a counter of that owner. The IDs of one sender increase.
pub(super) type MessageId = (u64, u64);

/// The place of a message or a timer in the queue of its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub(super) struct Position {
    /// In milliseconds since the Unix epoch. It is 0 for a message, so that no clock affects the
    /// order of messages.
    pub(super) due: u64,
    pub(super) id: MessageId,
}

/// The kind and the name of the component that receives a message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Destination {
    Entities(Arc<str>),
    Sagas(Arc<str>),
}

/// The recipient of a message: an entity by its key, or a saga by its ID.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Address(pub(super) Destination, pub(super) Arc<str>);

#[derive(Serialize, Deserialize)]
pub(super) enum Queued {
    Message {
        sender: Arc<str>,
        to: Address,
        /// When the message was committed or the timer is due, in milliseconds since the epoch.
        since: u64,
        body: Arc<Body>,
    },
    /// The record with this key is deleted when it is due.
    Expiry(Bytes),
}

/// The encoded command of a message or a timer, or the input of a saga.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Body(pub(super) Bytes, pub(super) Option<Box<Timer>>);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Timer {
    pub(super) name: String,
    /// The time that the schedule names. The position is later if that had already passed.
    pub(super) scheduled: u64,
    pub(super) repeat: Option<Repeat>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredCall<'a> {
    /// For how long the call could still be resent when it arrived, in milliseconds.
    pub(super) remaining: u64,
    #[serde(with = "serde_bytes")]
    pub(super) reply: &'a [u8],
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredRequest<'a> {
    /// A hash of the command.
    pub(super) digest: [u64; 2],
    #[serde(with = "serde_bytes")]
    pub(super) reply: &'a [u8],
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredSnapshot<'a> {
    /// The number of events or changes that the state includes.
    pub(super) revision: u64,
    #[serde(with = "serde_bytes")]
    pub(super) state: &'a [u8],
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredEvent<'a> {
    /// In milliseconds since the Unix epoch.
    pub(super) time: u64,
    #[serde(with = "serde_bytes")]
    pub(super) event: &'a [u8],
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredParked {
    pub(super) sender: Arc<str>,
    pub(super) to: Address,
    pub(super) timer: Option<String>,
    pub(super) parked_at: u64,
    pub(super) attempts: u32,
    pub(super) error: String,
}

pub(super) fn decode<'a, T: Deserialize<'a>>(value: &'a [u8]) -> Result<T, CodecError> {
    postcard::from_bytes(value).map_err(|error| {
        let name = std::any::type_name::<T>();
        CodecError::new(format!("a stored `{name}` is corrupt: {error}"))
    })
}

/// Returns the lowest key that is greater than `key`.
pub(super) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

fn numbers_key(tag: u8, numbers: [u64; 3]) -> Vec<u8> {
    [&[tag], numbers.map(u64::to_be_bytes).as_flattened()].concat()
}

/// A key that does not belong to an entity.
pub(super) enum ShardKey {
    Call(CallId),
    Parked(Position),
    Queue(Position),
}

impl ShardKey {
    pub(super) fn encode(&self) -> Vec<u8> {
        match *self {
            Self::Call(id) => numbers_key(CALLS, id.into()),
            Self::Parked(position) => numbers_key(PARKED, position.into()),
            Self::Queue(position) => numbers_key(QUEUE, position.into()),
        }
    }

    pub(super) fn decode(key: &[u8]) -> Result<Self, CodecError> {
        let parts = key
            .split_first()
            .map(|(tag, rest)| (*tag, rest.as_chunks()));
        let Some((tag @ CALLS..=QUEUE, (&[a, b, c], []))) = parts else {
            return Err(CodecError::new(format!(
                "the stored key {key:?} is corrupt"
            )));
        };
        let numbers = [a, b, c].map(u64::from_be_bytes);
        Ok(match tag {
            CALLS => Self::Call(numbers.into()),
            PARKED => Self::Parked(numbers.into()),
            _ => Self::Queue(numbers.into()),
        })
    }

    pub(super) fn all() -> Range<Vec<u8>> {
        vec![CALLS]..vec![ENTITIES]
    }

    pub(super) fn parked() -> Range<Vec<u8>> {
        vec![PARKED]..vec![QUEUE]
    }

    pub(super) fn queue_from(position: Position) -> Range<Vec<u8>> {
        Self::Queue(position).encode()..vec![ENTITIES]
    }

    /// Returns the keys of the calls of the same session, up to and including `last`.
    pub(super) fn calls_until(last: CallId) -> Range<Vec<u8>> {
        numbers_key(CALLS, [last.session, 0, 0])..successor(&Self::Call(last).encode())
    }
}

/// Builds the keys of one entity.
#[derive(Clone, Copy)]
pub(super) struct EntityKeys<'a>(pub(super) &'a str);

/// A record that is read when an entity is loaded.
#[derive(Clone, Copy)]
pub(super) enum StateKey<'a> {
    Timer(&'a str),
    Snapshot,
    Event(u64),
}

impl EntityKeys<'_> {
    fn key(self, tag: u8, suffix: &[u8]) -> Vec<u8> {
        [&[ENTITIES], self.0.as_bytes(), &[END, tag], suffix].concat()
    }

    pub(super) fn timer(self, name: &str) -> Vec<u8> {
        self.key(TIMER, name.as_bytes())
    }

    pub(super) fn snapshot(self) -> Vec<u8> {
        self.key(SNAPSHOT, &[])
    }

    pub(super) fn event(self, number: u64) -> Vec<u8> {
        self.key(EVENT, &number.to_be_bytes())
    }

    pub(super) fn inbox(self, sender_type: &str, sender: &str) -> Vec<u8> {
        let suffix = [sender_type.as_bytes(), &[END], sender.as_bytes()];
        self.key(INBOX, &suffix.concat())
    }

    pub(super) fn request(self, id: &[u8]) -> Vec<u8> {
        self.key(REQUEST, id)
    }

    /// Returns the keys of the timers, the snapshot and the events.
    pub(super) fn state(self) -> Range<Vec<u8>> {
        self.key(TIMER, &[])..self.key(INBOX, &[])
    }

    /// Decodes a key in the range of [`state`](Self::state).
    pub(super) fn decode(self, key: &[u8]) -> Result<StateKey<'_>, CodecError> {
        let decoded = match key.get(self.0.len() + 2..) {
            Some([TIMER, name @ ..]) => str::from_utf8(name).ok().map(StateKey::Timer),
            Some([SNAPSHOT]) => Some(StateKey::Snapshot),
            Some([EVENT, number @ ..]) => {
                (number.try_into().ok()).map(|it| StateKey::Event(u64::from_be_bytes(it)))
            }
            _ => None,
        };
        decoded.ok_or_else(|| CodecError::new(format!("the stored key {key:?} is corrupt")))
    }
}

impl Position {
    pub(super) const fn first_at(due: u64) -> Self {
        Self { due, id: (0, 0) }
    }

    pub(super) const fn is_timer(self) -> bool {
        self.due > 0
    }
}

impl From<[u64; 3]> for Position {
    fn from([due, sequence, counter]: [u64; 3]) -> Self {
        let id = (sequence, counter);
        Self { due, id }
    }
}

impl From<Position> for [u64; 3] {
    fn from(position: Position) -> Self {
        [position.due, position.id.0, position.id.1]
    }
}

impl From<[u64; 3]> for CallId {
    fn from([session, deadline, number]: [u64; 3]) -> Self {
        Self {
            session,
            deadline,
            number,
        }
    }
}

impl From<CallId> for [u64; 3] {
    fn from(id: CallId) -> Self {
        [id.session, id.deadline, id.number]
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            Destination::Entities(name) => write!(f, "{name}/{}", self.1),
            Destination::Sagas(name) => write!(f, "saga {name}/{}", self.1),
        }
    }
}
