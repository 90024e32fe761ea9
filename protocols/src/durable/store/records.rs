//! The stored format: the keys and values that the runtime keeps in each shard.
//!
//! | Key | Value |
//! | --- | --- |
//! | none: the tail | [`TailEntry`]s |
//! | `HEAD` | [`StoredHead`] |
//! | `HEAD`, name of a projection | [`StoredCursor`] |
//! | `REPLIES`, number | the [`TailEntry`]s of replies that have left the tail |
//! | `REPLIES`, 0xff, [`Position`] | [`StoredRetry`] |
//! | `PARKED`, [`Position`] | [`StoredParked`] |
//! | `QUEUE`, [`Position`] | [`Queued`] |
//! | `ENTITIES`, entity, `TIMER`, name, [`Position`] | nothing |
//! | `ENTITIES`, entity, `MARKS` | [`Marks`] |
//! | `ENTITIES`, entity, `SNAPSHOT` | [`StoredSnapshot`] |
//! | `ENTITIES`, entity, `SKIP` | the key of the first event after the snapshot |
//! | `ENTITIES`, entity, `EVENT`, number from 1 | [`StoredEvent`] |
//! | `ENTITIES`, entity, `INBOX`, sender's type, sender | [`Inbox::Messages`] |
//! | `ENTITIES`, entity, `INBOX`, sender's type, sender, saga, step | [`Inbox::Step`] |
//! | `ENTITIES`, entity, `REQUEST`, request ID | [`StoredRequest`] |
//! | `ENTITIES`, entity, `PART`, revision, index | a part of a large snapshot |
//! | `ENTITIES`, partition, `UNFINISHED`, saga | nothing; the saga has not finished |
//! | `FEED`, offset after the last entry | the [`FeedEntry`]s of one tail |
//! | `KEYS`, entity | nothing; the entity has a state |
//! | `SAGAS`, ... | the records of [sagas](crate::saga) |
//! | `TASKS` or `FAILING`, ... | the records of [tasks](super::task_records) |
//! | `STARTS`, hash of a saga's name and ID, [`Position`] | nothing; the queue has its start |
//!
//! Numbers in keys are big-endian, and a text ends with the byte 0xff, which UTF-8 does not use.
//! Values other than events are postcard. The order of the tags lets one scan open a shard, and one
//! load an entity. `postgres/views.sql` decodes some of the records.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom::trace::TraceParent;
use serde::{Deserialize, Serialize};
use siphasher::sip128::SipHasher13;

use super::TAIL;
pub(crate) use super::encode;
use super::provenance::ImportedCursor;
use super::task_records::{Callback, StoredOutcome};
use crate::durable::schedule::Repeat;

/// The version of this format, and of the commands and snapshots of `EntityStoreState`. Rename the
/// SQL function `greenroom_read_v1` with it, so that a node refuses a newer database at its start.
pub(crate) const FORMAT: u32 = 1;

const HEAD: u8 = 0;
pub(super) const REPLIES: u8 = 1;
const PARKED: u8 = 2;
const QUEUE: u8 = 3;
pub(super) const ENTITIES: u8 = 4;
pub(super) const FEED: u8 = 5;
pub(super) const KEYS: u8 = 6;
pub(crate) const SAGAS: u8 = 7;
pub(super) const TASKS: u8 = 8;
pub(super) const FAILING: u8 = 9;
pub(super) const STARTS: u8 = 10;

/// The keys below this one are those that are read when a shard is opened.
pub(crate) const FIRST_LASTING_KEY: &[u8] = &[ENTITIES];

const TIMER: u8 = 0;
const MARKS: u8 = 1;
const SNAPSHOT: u8 = 2;
const SKIP: u8 = 3;
pub(super) const EVENT: u8 = 4;
const INBOX: u8 = 5;
const REQUEST: u8 = 6;
const PART: u8 = 7;
const UNFINISHED: u8 = 8;
const ENDED: u8 = 9;

pub(crate) const END: u8 = 0xff;

/// The generated ID of a call, which all its attempts share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub(crate) struct CallId {
    /// A random number that identifies the caller's process.
    pub(crate) session: u64,
    /// The time at which the caller gives up, in milliseconds of its own uptime.
    pub(crate) deadline: u64,
    pub(crate) number: u64,
}

/// The ID of a message or a timer. The IDs of one sender increase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct MessageId {
    /// A number that rises with each owner of the shard.
    pub(crate) generation: u64,
    /// Rises with each ID that this owner creates. See [`SHARD_BITS`](super::SHARD_BITS).
    pub(crate) counter: u64,
}

/// The place of a message or a timer in the queue of its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub(crate) struct Position {
    /// In milliseconds since the Unix epoch. It is 0 for a message, so that no clock affects the
    /// order of messages.
    pub(crate) due: u64,
    pub(crate) id: MessageId,
}

/// The kind and the name of the component that receives a message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Destination {
    Entities(Arc<str>),
    Sagas(Arc<str>),
    /// The cleanup of an entity's [inbox](crate::durable::workers::inbox). The body is the key of
    /// the record.
    Cleanup,
}

/// The recipient of a message: an entity by its key, or a saga by its ID.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) destination: Destination,
    pub(crate) key: Arc<str>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Queued {
    Message {
        sender: Arc<str>,
        to: Address,
        /// When the message was committed or the timer is due, in milliseconds since the epoch.
        since: u64,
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
    /// When the snapshot was taken or the entity deleted, in milliseconds since the Unix epoch.
    pub(crate) time: u64,
    /// Whether `events` are those of a deleted entity, which do not wait for the retention.
    pub(crate) is_deletion: bool,
}

/// The record after the tail, in each shard that has been written.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct StoredHead {
    pub(crate) format: u32,
    /// The offset of the oldest item that the feed still has.
    pub(crate) feed_start: u64,
    /// The end of the rows of the feed. Its later entries are in the tail.
    pub(crate) rows_end: u64,
    /// The generation of the last owner that has written. See [`MessageId`].
    pub(crate) generation: u64,
    /// The latest [`Inbox::since`] of the records that have been removed.
    pub(crate) forgotten_until: Option<u64>,
    /// 0 until the number of shards changes. See [`feed_id`](super::provenance::feed_id).
    pub(crate) layout: u32,
}

/// The progress of a projection in one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredCursor {
    /// Increases with each rebuild.
    pub(crate) generation: u64,
    /// The number of the feed's items that have been handled.
    pub(crate) offset: u64,
    pub(crate) is_paused: bool,
    /// Why the last attempt failed.
    pub(crate) error: Option<String>,
    /// Set if the progress began with another number of shards. A rebuild clears it.
    pub(crate) imported: Option<Arc<ImportedCursor>>,
}

/// Consecutive items of one entity in the feed. The events themselves are stored with the entity.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct FeedEntry<'a> {
    pub(crate) entity: &'a str,
    /// The number of the first item.
    pub(crate) first: u64,
    pub(crate) events: u64,
    /// Whether the deletion of the entity follows the events, as one more item.
    pub(crate) is_deletion: bool,
    /// In milliseconds since the Unix epoch.
    pub(crate) time: u64,
    /// The encoded [`Provenance`](super::provenance::Provenance) of the first item, or nothing.
    #[serde(with = "serde_bytes")]
    pub(crate) provenance: &'a [u8],
}

impl FeedEntry<'_> {
    pub(crate) fn len(&self) -> u64 {
        self.events + u64::from(self.is_deletion)
    }
}

/// How much of an entity's history is gone. It outlives the entity, so that numbers never repeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// The revision at which the entity was last deleted.
    pub(crate) deleted: u64,
    /// The last event for which there has been a [`Trim`].
    pub(crate) trimmed: u64,
}

/// The content of a message or a timer. The short names keep it small on the wire.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Body {
    /// The encoded command, or the input of a saga.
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
}

impl Body {
    pub(crate) const fn message(payload: Bytes) -> Self {
        Self {
            payload,
            timer: None,
            cause: None,
            callback: None,
            outcome: None,
        }
    }

    /// Returns the size of the user's values in it.
    pub(crate) fn size(&self) -> usize {
        let callback = self.callback.as_ref().map(|it| &it.command);
        let result = self.outcome.as_ref().and_then(|it| it.result.as_ref().ok());
        self.payload.len() + callback.map_or(0, Bytes::len) + result.map_or(0, Bytes::len)
    }

    /// Returns whether this stands for a discarded message, which has no command.
    pub(crate) const fn is_discarded(&self) -> bool {
        self.payload.is_empty()
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Timer {
    pub(crate) name: String,
    /// The time that the schedule names. The position is later if that had already passed.
    pub(crate) scheduled: u64,
    pub(crate) repeat: Option<Repeat>,
}

/// A small part of a commit that gets no record of its own. See
/// [`Tail`](crate::durable::shard::tail::Tail).
#[derive(Serialize, Deserialize)]
pub(crate) enum TailEntry<'a> {
    Feed(#[serde(borrow)] FeedEntry<'a>),
    Reply {
        id: CallId,
        /// For how long the call could still be resent when it arrived, in milliseconds.
        remaining: u64,
        #[serde(with = "serde_bytes")]
        reply: &'a [u8],
    },
    /// The record `key` is deleted at the wall time `due`, or somewhat later.
    Expiry {
        due: u64,
        #[serde(with = "serde_bytes")]
        key: &'a [u8],
    },
}

impl<'a> TailEntry<'a> {
    /// Decodes consecutive entries. It ends after an error.
    pub(crate) fn decode_all(
        mut bytes: &'a [u8],
    ) -> impl Iterator<Item = Result<Self, CodecError>> {
        std::iter::from_fn(move || {
            let next = Some(std::mem::take(&mut bytes)).filter(|it| !it.is_empty())?;
            Some(match postcard::take_from_bytes(next) {
                Ok((entry, rest)) => {
                    bytes = rest;
                    Ok(entry)
                }
                Err(error) => Err(CodecError::new(format!(
                    "the tail of a shard is corrupt: {error}"
                ))),
            })
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredRequest<'a> {
    /// A hash would not do, because the next release may encode the same command differently. It
    /// is empty if the ID was generated.
    #[serde(with = "serde_bytes")]
    pub(crate) command: &'a [u8],
    #[serde(with = "serde_bytes")]
    pub(crate) reply: &'a [u8],
}

/// What an entity has handled of one sender. Times are those of the sender's wall clock, in
/// milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Inbox {
    /// The messages up to `last`, of which the latest was committed at `since`.
    Messages { last: MessageId, since: u64 },
    /// A step of the saga with this number, which started at `since`.
    Step {
        saga: u64,
        since: u64,
        outcome: StepOutcome,
    },
}

/// What has become of a saga step on an entity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StepOutcome {
    /// The handler's changes were committed, and this was its reply.
    Done(Bytes),
    /// The handler returned an `Err` with this text.
    Refused(String),
    /// The step was compensated, or given up before it had arrived.
    Cancelled,
}

/// The result of a step on an entity, as its saga stores it.
#[derive(Serialize, Deserialize)]
pub(crate) struct StepReply {
    /// The type and the command are needed to migrate the reply in a later release.
    pub(crate) entity_type: String,
    pub(crate) command: Bytes,
    pub(crate) reply: Bytes,
}

impl StepReply {
    /// The first byte, which no record of the codec starts with.
    const TAG: u8 = 0;

    pub(crate) fn encode(&self) -> Bytes {
        encode(&(Self::TAG, self)).into()
    }

    /// Returns `None` if `result` is that of another kind of step.
    pub(crate) fn decode(result: &[u8]) -> Result<Option<Self>, CodecError> {
        result.strip_prefix(&[Self::TAG]).map(decode).transpose()
    }
}

impl Inbox {
    pub(crate) const fn since(&self) -> u64 {
        match *self {
            Self::Messages { since, .. } | Self::Step { since, .. } => since,
        }
    }

    /// Returns the key of the record that `sender` has for as long as it can repeat this.
    pub(crate) fn sender_record(&self, sender: &str) -> Vec<u8> {
        match *self {
            Self::Messages { last, .. } => ShardKey::Queue(Position { due: 0, id: last }).encode(),
            Self::Step { saga, .. } => EntityKeys(sender).unfinished_saga(saga),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredSnapshot<'a> {
    /// The number of events or changes that the state includes.
    pub(crate) revision: u64,
    /// The number of records that hold the state instead of `state`.
    pub(crate) parts: u32,
    #[serde(with = "serde_bytes")]
    pub(crate) state: &'a [u8],
}

/// An encoded event, and then its time in eight bytes. In this order, the event is not copied.
pub(crate) struct StoredEvent<'a> {
    pub(crate) event: &'a [u8],
    /// In milliseconds since the Unix epoch.
    pub(crate) time: u64,
}

impl<'a> StoredEvent<'a> {
    pub(crate) fn encode(mut event: Vec<u8>, time: u64) -> Vec<u8> {
        event.reserve_exact(size_of::<u64>());
        event.extend_from_slice(&time.to_be_bytes());
        event
    }

    pub(crate) fn decode(value: &'a [u8]) -> Result<Self, CodecError> {
        let parts = value.split_last_chunk();
        let (event, time) = parts.ok_or_else(|| CodecError::new("a stored event is corrupt"))?;
        let time = u64::from_be_bytes(*time);
        Ok(Self { event, time })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredParked {
    pub(crate) sender: Arc<str>,
    pub(crate) to: Address,
    pub(crate) timer: Option<String>,
    pub(crate) parked_at: u64,
    pub(crate) attempts: u32,
    pub(crate) error: String,
}

/// The failures of a message or a timer that is not parked yet.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct StoredRetry {
    pub(crate) attempts: u32,
    /// The time of the next attempt, in milliseconds since the Unix epoch.
    pub(crate) due: u64,
}

/// Returns the keys that mark the undelivered starts of a saga.
pub(crate) fn saga_starts(name: &str, id: &str) -> Range<Vec<u8>> {
    let hash = digest(&encode(&(name, id))).map(u64::to_be_bytes);
    [&[STARTS], hash.as_flattened()].concat()..[&[STARTS], hash.as_flattened(), &[END]].concat()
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
                Some(position.after(&saga_starts(name, &self.key).start))
            }
            _ => None,
        }
    }
}

/// Like [`encode`], at the end of `bytes`.
pub(crate) fn encode_into(value: &impl Serialize, bytes: &mut Vec<u8>) {
    let encoded = postcard::to_extend(value, std::mem::take(bytes));
    *bytes = encoded.expect("the built-in types are serializable");
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(value: &'a [u8]) -> Result<T, CodecError> {
    postcard::from_bytes(value).map_err(|error| {
        let name = std::any::type_name::<T>();
        CodecError::new(format!("a stored `{name}` is corrupt: {error}"))
    })
}

/// Returns a hash of `bytes` that is the same in every release.
pub(crate) fn digest(bytes: &[u8]) -> [u64; 2] {
    let hash = SipHasher13::new().hash(bytes);
    [hash.h1, hash.h2]
}

/// Returns the lowest key that is greater than `key`.
pub(crate) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

pub(super) fn corrupt(key: &[u8]) -> CodecError {
    CodecError::new(format!("the stored key {key:?} is corrupt"))
}

pub(super) fn decode_text<'a>(key: &[u8], text: &'a [u8]) -> Result<&'a str, CodecError> {
    str::from_utf8(text).map_err(|_| corrupt(key))
}

/// Returns the number at the end of the key of an event or a row of the feed.
pub(crate) fn last_number(key: &[u8]) -> Result<u64, CodecError> {
    let number = key.last_chunk().ok_or_else(|| corrupt(key))?;
    Ok(u64::from_be_bytes(*number))
}

/// Returns the key of the row of the feed that ends at `offset`.
pub(crate) fn feed_row(offset: u64) -> Vec<u8> {
    [&[FEED][..], &offset.to_be_bytes()].concat()
}

/// Returns the keys of the rows with the items from `offset` on.
pub(crate) fn feed_from(offset: u64) -> Range<Vec<u8>> {
    successor(&feed_row(offset))..vec![KEYS]
}

/// Returns the entries of a row of the feed, each with the offset of its first item.
pub(crate) fn decode_feed_row<'a>(
    key: &[u8],
    mut value: &'a [u8],
) -> Result<Vec<(u64, FeedEntry<'a>)>, CodecError> {
    let mut entries = Vec::new();
    while !value.is_empty() {
        let (entry, rest) = postcard::take_from_bytes(value)
            .map_err(|error| CodecError::new(format!("a row of the feed is corrupt: {error}")))?;
        entries.push((0, entry));
        value = rest;
    }
    let mut end = last_number(key)?;
    for (offset, entry) in entries.iter_mut().rev() {
        end = end
            .checked_sub(FeedEntry::len(entry))
            .ok_or_else(|| corrupt(key))?;
        *offset = end;
    }
    Ok(entries)
}

/// Returns the keys that list the entities after `entity`. No entity has the empty key.
pub(crate) fn listed_after(entity: &str) -> Range<Vec<u8>> {
    successor(&EntityKeys(entity).listing())..vec![KEYS + 1]
}

/// Returns the entity that a key in the range of [`listed_after`] lists.
pub(crate) fn decode_listing(key: &[u8]) -> Result<&str, CodecError> {
    decode_text(key, key.get(1..).unwrap_or_default())
}

/// A key that is read when a shard is opened.
pub(crate) enum ShardKey<'a> {
    Tail,
    Head,
    Cursor(&'a str),
    Replies(u64),
    Retry(Position),
    Parked(Position),
    Queue(Position),
}

impl<'a> ShardKey<'a> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        match *self {
            Self::Tail => TAIL.to_vec(),
            Self::Head => vec![HEAD],
            Self::Cursor(name) => [&[HEAD], name.as_bytes()].concat(),
            Self::Replies(number) => [&[REPLIES][..], &number.to_be_bytes()].concat(),
            Self::Retry(position) => position.after(&[REPLIES, END]),
            Self::Parked(position) => position.after(&[PARKED]),
            Self::Queue(position) => position.after(&[QUEUE]),
        }
    }

    pub(crate) fn decode(key: &'a [u8]) -> Result<Self, CodecError> {
        match (key, Position::split_off(key)) {
            (TAIL, _) => Ok(Self::Tail),
            ([HEAD], _) => Ok(Self::Head),
            ([HEAD, name @ ..], _) => decode_text(key, name).map(Self::Cursor),
            (_, Some(([REPLIES, END], position))) => Ok(Self::Retry(position)),
            ([REPLIES, number @ ..], _) => last_number(number).map(Self::Replies),
            (_, Some(([PARKED], position))) => Ok(Self::Parked(position)),
            (_, Some(([QUEUE], position))) => Ok(Self::Queue(position)),
            _ => Err(corrupt(key)),
        }
    }

    pub(crate) fn all() -> Range<Vec<u8>> {
        TAIL.to_vec()..vec![ENTITIES]
    }

    /// Returns the keys of the tail, the head and the cursors.
    pub(crate) fn progress() -> Range<Vec<u8>> {
        TAIL.to_vec()..vec![REPLIES]
    }

    pub(crate) fn parked() -> Range<Vec<u8>> {
        vec![PARKED]..vec![QUEUE]
    }

    pub(crate) fn queue_from(position: Position) -> Range<Vec<u8>> {
        Self::Queue(position).encode()..vec![ENTITIES]
    }
}

/// Builds the keys of one entity.
#[derive(Clone, Copy)]
pub(crate) struct EntityKeys<'a>(pub(crate) &'a str);

/// A record that is read when an entity is loaded.
#[derive(Clone, Copy)]
pub(crate) enum StateKey<'a> {
    Timer(&'a str, Position),
    Task(&'a str, Position),
    Marks,
    Snapshot,
    Skip,
    Event(u64),
}

impl EntityKeys<'_> {
    fn key(self, tag: u8, suffix: &[u8]) -> Vec<u8> {
        [&[ENTITIES], self.0.as_bytes(), &[END, tag], suffix].concat()
    }

    /// With the position in the key, no tick has to pass the dead rows of the earlier ones.
    pub(crate) fn timer(self, name: &str, position: Position) -> Vec<u8> {
        self.key(TIMER, &position.after(name.as_bytes()))
    }

    pub(crate) fn task(self, name: &str, position: Position) -> Vec<u8> {
        let (entity, name) = (self.0.as_bytes(), name.as_bytes());
        [
            &[ENTITIES],
            entity,
            &[END, TIMER, END],
            name,
            position.to_bytes().as_flattened(),
        ]
        .concat()
    }

    pub(crate) fn ended_task(self, end: Position) -> Vec<u8> {
        let inverted = Position::from(<[u64; 3]>::from(end).map(|it| !it));
        self.key(ENDED, inverted.to_bytes().as_flattened())
    }

    /// Returns the keys of the pending tasks, and of those that have ended.
    pub(crate) fn task_ranges(self) -> [Range<Vec<u8>>; 2] {
        [
            self.key(TIMER, &[END])..self.marks(),
            self.key(ENDED, &[])..self.key(ENDED + 1, &[]),
        ]
    }

    pub(crate) fn skip(self) -> Vec<u8> {
        self.key(SKIP, &[])
    }

    pub(crate) fn listing(self) -> Vec<u8> {
        [&[KEYS], self.0.as_bytes()].concat()
    }

    pub(crate) fn marks(self) -> Vec<u8> {
        self.key(MARKS, &[])
    }

    pub(crate) fn part(self, revision: u64, index: u32) -> Vec<u8> {
        self.key(
            PART,
            &[&revision.to_be_bytes()[..], &index.to_be_bytes()].concat(),
        )
    }

    pub(crate) fn events(self, numbers: Range<u64>) -> Range<Vec<u8>> {
        self.event(numbers.start)..self.event(numbers.end)
    }

    pub(crate) fn snapshot(self) -> Vec<u8> {
        self.key(SNAPSHOT, &[])
    }

    pub(crate) fn event(self, number: u64) -> Vec<u8> {
        self.key(EVENT, &number.to_be_bytes())
    }

    pub(crate) fn inbox(self, sender_type: &str, sender: &str) -> Vec<u8> {
        let suffix = [sender_type.as_bytes(), &[END], sender.as_bytes()];
        self.key(INBOX, &suffix.concat())
    }

    pub(crate) fn step(self, sender_type: &str, sender: &str, saga: u64, step: u32) -> Vec<u8> {
        let inbox = self.inbox(sender_type, sender);
        [&inbox[..], &[END], &saga.to_be_bytes(), &step.to_be_bytes()].concat()
    }

    /// Returns the sender's type and the sender in a key of the inbox.
    pub(crate) fn decode_sender(self, key: &[u8]) -> Result<[&str; 2], CodecError> {
        let suffix = key.strip_prefix(&self.key(INBOX, &[])[..]);
        let mut texts = suffix.unwrap_or_default().split(|byte| *byte == END);
        let mut next = || decode_text(key, texts.next().ok_or_else(|| corrupt(key))?);
        Ok([next()?, next()?])
    }

    pub(crate) fn unfinished_saga(self, saga: u64) -> Vec<u8> {
        self.key(UNFINISHED, &saga.to_be_bytes())
    }

    pub(crate) fn request(self, id: &[u8]) -> Vec<u8> {
        self.key(REQUEST, id)
    }

    pub(crate) fn requests(self) -> Range<Vec<u8>> {
        self.key(REQUEST, &[])..self.key(PART, &[])
    }

    /// Returns the keys of the timers, the marks, the snapshot and the events.
    pub(crate) fn state(self) -> Range<Vec<u8>> {
        self.key(TIMER, &[])..self.key(INBOX, &[])
    }

    /// Decodes a key in the range of [`state`](Self::state).
    pub(crate) fn decode(self, key: &[u8]) -> Result<StateKey<'_>, CodecError> {
        let decoded = match key.get(self.0.len() + 2..) {
            Some([TIMER, rest @ ..]) => Position::split_off(rest).and_then(|(name, position)| {
                Some(match name {
                    [END, name @ ..] => StateKey::Task(str::from_utf8(name).ok()?, position),
                    name => StateKey::Timer(str::from_utf8(name).ok()?, position),
                })
            }),
            Some([SKIP]) => Some(StateKey::Skip),
            Some([MARKS]) => Some(StateKey::Marks),
            Some([SNAPSHOT]) => Some(StateKey::Snapshot),
            Some([EVENT, number @ ..]) => {
                (number.try_into().ok()).map(|it| StateKey::Event(u64::from_be_bytes(it)))
            }
            _ => None,
        };
        decoded.ok_or_else(|| corrupt(key))
    }
}

impl Position {
    /// Returns the key that has this position after `prefix`.
    pub(super) fn after(self, prefix: &[u8]) -> Vec<u8> {
        [prefix, self.to_bytes().as_flattened()].concat()
    }

    pub(super) fn to_bytes(self) -> [[u8; 8]; 3] {
        <[u64; 3]>::from(self).map(u64::to_be_bytes)
    }

    /// Returns the prefix and the position of such a key.
    pub(crate) fn split_off(key: &[u8]) -> Option<(&[u8], Self)> {
        let (prefix, numbers) = key.split_last_chunk::<24>()?;
        let numbers: [[u8; 8]; 3] = numbers.as_chunks().0.try_into().ok()?;
        Some((prefix, numbers.map(u64::from_be_bytes).into()))
    }

    pub(crate) const fn first_at(due: u64) -> Self {
        let id = MessageId {
            generation: 0,
            counter: 0,
        };
        Self { due, id }
    }

    pub(crate) const fn successor(mut self) -> Self {
        self.id.counter += 1;
        self
    }

    pub(crate) const fn is_timer(self) -> bool {
        self.due > 0
    }
}

impl From<[u64; 3]> for Position {
    fn from([due, generation, counter]: [u64; 3]) -> Self {
        let id = MessageId {
            generation,
            counter,
        };
        Self { due, id }
    }
}

impl From<Position> for [u64; 3] {
    fn from(position: Position) -> Self {
        [position.due, position.id.generation, position.id.counter]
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
        match &self.destination {
            Destination::Entities(name) => write!(f, "{name}/{}", self.key),
            Destination::Sagas(name) => write!(f, "saga {name}/{}", self.key),
            Destination::Cleanup => write!(f, "the inbox of {}", self.key),
        }
    }
}
