//! The records of the queue of a shard: messages, timers, their failures, and pending deletions.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom::trace::TraceParent;
use greenroom_protocols::internal::take_from_bytes;
use serde::{Deserialize, Serialize};

use super::codec::{decode, digest};
use super::key_seed::KeySeed;
use super::position::Position;
use super::{END, STARTS, encode};
use crate::schedule::Repeat;
use crate::store::task_records::{Callback, StoredOutcome};
use crate::wall_time::WallTime;

/// An entry of the queue of a shard.
#[derive(Serialize, Deserialize)]
pub(crate) enum Queued {
    Message {
        sender: Arc<str>,
        to: Address,
        /// When the message was committed or the timer is due, in milliseconds since the epoch.
        since: WallTime,
        body: Arc<Body>,
    },
    /// The records with these keys are deleted when it is due.
    Expiry(Vec<Bytes>),
    Trim(Trim),
    /// Like `Expiry`. Each key has this prefix, and then a number in four bytes.
    ListExpiry(Bytes, Vec<u32>),
}

/// A pending deletion of events, and of the items of the feed before `offset`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Trim {
    pub(crate) entity: Arc<str>,
    pub(crate) events: Range<u64>,
    /// The offset in the feed that all projections must reach first.
    pub(crate) offset: u64,
    /// When the snapshot was taken or the entity deleted.
    pub(crate) time: WallTime,
    /// Whether `events` are those of a deleted entity, which do not wait for the retention.
    pub(crate) is_deletion: bool,
}

/// The kind and the name of the component that receives a message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Destination {
    Entities(Arc<str>),
    Sagas(Arc<str>),
    /// The cleanup of a [dedup record](crate::workers::dedup). The body is the key of
    /// the record. With the key of the snapshot, the entity takes one that it has deferred.
    Cleanup,
    /// Sagas, for a [`StoredSignal`]. It has a channel of its own, so that one which is early does
    /// not hold up the start.
    Signals(Arc<str>),
}

/// The recipient of a message: an entity by its key, or a saga by its ID.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) destination: Destination,
    pub(crate) key: Arc<str>,
}

impl Address {
    pub(crate) fn entity(entity_type: &Arc<str>, key: &Arc<str>) -> Self {
        Self {
            destination: Destination::Entities(Arc::clone(entity_type)),
            key: Arc::clone(key),
        }
    }

    /// Returns the key that marks the message at `position`, if that starts a saga.
    pub(crate) fn start_mark(&self, position: Position) -> Option<Vec<u8>> {
        match &self.destination {
            Destination::Sagas(name) if !position.is_timer() => {
                let marks = saga_starts(name, &self.key);
                Some(position.after(&marks.start))
            }
            _ => None,
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.destination {
            Destination::Entities(name) => write!(f, "{name}/{}", self.key),
            Destination::Sagas(name) => write!(f, "saga {name}/{}", self.key),
            Destination::Signals(name) => write!(f, "the signals of saga {name}/{}", self.key),
            Destination::Cleanup => write!(f, "the dedup of {}", self.key),
        }
    }
}

/// Returns the keys that mark the undelivered starts of a saga.
pub(crate) fn saga_starts(name: &str, id: &str) -> Range<Vec<u8>> {
    let hash = digest(&encode(&(name, id))).map(u64::to_be_bytes);

    let start = [&[STARTS], hash.as_flattened()].concat();
    let end = [&[STARTS], hash.as_flattened(), &[END]].concat();
    start..end
}

/// The content of a message or a timer. The short names keep it small on the wire.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Body {
    /// The encoded command, the input of a saga, or a [`StoredSignal`].
    #[serde(rename = "p")]
    pub(crate) payload: Bytes,
    #[serde(rename = "t")]
    pub(crate) timer: Option<Box<Timer>>,
    /// The span that has sent the message or set the timer.
    #[serde(rename = "c")]
    pub(crate) cause: Option<Box<TraceParent>>,
    /// The sender's handler for the outcome of this message.
    #[serde(rename = "r")]
    pub(crate) callback: Option<Box<Callback>>,
    /// Set if this is itself an outcome.
    #[serde(rename = "o")]
    pub(crate) outcome: Option<Box<StoredOutcome>>,
    /// `None` if its cause cannot happen again, so that its ID identifies it.
    #[serde(rename = "k")]
    pub(crate) seed: Option<KeySeed>,
}

impl Body {
    pub(crate) const fn message(payload: Bytes) -> Self {
        Self {
            payload,
            timer: None,
            cause: None,
            callback: None,
            outcome: None,
            seed: None,
        }
    }

    /// Returns the size of the user's values in it.
    pub(crate) fn size(&self) -> usize {
        let callback_size = self
            .callback
            .as_ref()
            .map_or(0, |callback| callback.command.len());

        let outcome = self.outcome.as_ref();
        let result = outcome.and_then(|outcome| outcome.result.as_ref().ok());
        let result_size = result.map_or(0, Bytes::len);

        self.payload.len() + callback_size + result_size
    }

    /// Returns whether this stands for a discarded message, which has no command.
    pub(crate) const fn is_discarded(&self) -> bool {
        self.payload.is_empty()
    }
}

/// The payload of a message that signals a saga, instead of starting it.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredSignal {
    pub(crate) name: String,
    pub(crate) value: Bytes,
}

impl StoredSignal {
    /// The first byte, which no input of a saga starts with.
    const TAG: u8 = 0;

    #[cfg(any(feature = "postgres", feature = "testkit"))]
    pub(crate) fn encode(&self) -> Bytes {
        encode(&(Self::TAG, self)).into()
    }

    /// Returns `None` if `payload` is the input of a saga.
    pub(crate) fn decode(payload: &[u8]) -> Option<Result<Self, CodecError>> {
        payload.strip_prefix(&[Self::TAG]).map(decode)
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Timer {
    pub(crate) name: String,
    /// The time that the schedule names. The position is later if that had already passed.
    pub(crate) scheduled: WallTime,
    pub(crate) repeat: Option<Repeat>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredParked {
    pub(crate) sender: Arc<str>,
    pub(crate) to: Address,
    pub(crate) timer: Option<String>,
    pub(crate) parked_at: WallTime,
    pub(crate) attempts: u32,
    pub(crate) error: String,
    /// It follows the other fields, unless it is the default. Format 2 has none.
    #[serde(skip)]
    pub(crate) cause: ParkCause,
}

/// Why a message is parked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ParkCause {
    /// It has used up its attempts.
    #[default]
    Failures,
    /// It starts a saga whose ID is in use.
    TakenId,
    /// It is an outcome for an entity that has been deleted.
    DeletedEntity,
}

impl StoredParked {
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self.cause {
            ParkCause::Failures => encode(self),
            cause => encode(&(self, cause)),
        }
    }

    pub(crate) fn decode(record: &[u8]) -> Result<Self, CodecError> {
        let (mut parked, rest) = take_from_bytes::<Self>(record)?;
        if !rest.is_empty() {
            parked.cause = decode(rest)?;
        }
        Ok(parked)
    }
}

/// The failures of a message or a timer that is not parked yet.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct StoredRetry {
    pub(crate) attempts: u32,
    /// The time of the next attempt.
    pub(crate) due: WallTime,
}
