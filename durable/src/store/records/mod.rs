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
//! | `ENTITIES`, entity, `MARKS`, cluster ID | the revision before a [jump](revision) |
//! | `ENTITIES`, entity, `SNAPSHOT` | [`StoredSnapshot`] |
//! | `ENTITIES`, entity, `SKIP` | the key of the first event after the snapshot |
//! | `ENTITIES`, entity, `EVENT`, number from 1 | [`StoredEvent`] |
//! | `ENTITIES`, entity, `DEDUP`, sender's type, sender | [`DedupRecord::Messages`] |
//! | `ENTITIES`, entity, `DEDUP`, sender's type, sender, saga, step | [`DedupRecord::Step`] |
//! | `ENTITIES`, entity, `REQUEST`, request ID | [`StoredRequest`] |
//! | `ENTITIES`, entity, `REQUEST`, 0xfe, hash, expiry | the number of a [trace](TraceKeys) |
//! | `ENTITIES`, entity, `PART`, revision, index | a part of a large snapshot |
//! | `ENTITIES`, bucket, `UNFINISHED`, saga | nothing; the saga has not finished |
//! | `ENTITIES`, the sender of the inbox, `TAKEN_ROWS`, ... | see `relay/batch_log.rs` |
//! | `FEED`, offset after the last entry | the [`FeedEntry`]s of one tail |
//! | `KEYS`, entity | nothing; the entity has a state |
//! | `SAGAS`, ... | the records of [sagas](crate::saga) |
//! | `TASKS`, `FAILING` or `ATTEMPTS`, ... | the records of [tasks](super::task_records) |
//! | `STARTS`, hash of a saga's name and ID, [`Position`] | nothing; the queue has its start |
//! | `PROJECTED`, name of a projection, entity | the last revision that it has sent messages for |
//!
//! Numbers in keys are big-endian, and a text ends with the byte 0xff, which UTF-8 does not use.
//! Values other than events are postcard. The order of the tags lets one scan open a shard, and one
//! load an entity. `postgres/views.sql` decodes some of the records.

mod codec;
mod dedup;
mod entity;
mod entity_keys;
mod feed;
mod key_seed;
mod position;
mod projection;
mod queue;
mod request_trace;
pub(crate) mod revision;
mod shard;

pub(super) use codec::{corrupt, decode_text};
pub(crate) use codec::{decode, digest, encode_into, last_number, successor};
pub(crate) use dedup::{DedupRecord, StepOutcome, StepReply};
pub(crate) use entity::{Marks, StoredEvent, StoredRequest, StoredSnapshot};
pub(crate) use entity_keys::{EntityKeys, StateKey, decode_listing, listed_after};
pub(crate) use feed::{FeedEntry, decode_feed_row, feed_from, feed_row};
pub(crate) use key_seed::KeySeed;
pub(crate) use position::{MessageId, Position};
pub(crate) use projection::{ProjectedKeys, entities_after};
pub(crate) use queue::{
    Address, Body, Destination, ParkCause, Queued, StoredParked, StoredRetry, StoredSignal, Timer,
    Trim, saga_starts,
};
pub(crate) use request_trace::TraceKeys;
pub(crate) use shard::{CallId, ShardKey, StoredCursor, StoredHead, TailEntry};

pub(crate) use super::encode;

/// The version of this format, and of the commands and snapshots of `EntityStoreState`. A new one
/// needs a step in [`migration`](crate::migration).
pub(crate) const FORMAT: u32 = 3;

// The first byte of a key.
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
pub(super) const ATTEMPTS: u8 = 11;
pub(super) const PROJECTED: u8 = 17;

/// The keys below this one are those that are read when a shard is opened.
pub(crate) const FIRST_LASTING_KEY: &[u8] = &[ENTITIES];

// The byte after the entity in a key that starts with `ENTITIES`.
const TIMER: u8 = 0;
const MARKS: u8 = 1;
const SNAPSHOT: u8 = 2;
const SKIP: u8 = 3;
pub(super) const EVENT: u8 = 4;
const DEDUP: u8 = 5;
const REQUEST: u8 = 6;
const PART: u8 = 7;
const UNFINISHED: u8 = 8;
const ENDED: u8 = 9;
#[cfg(any(feature = "postgres", feature = "testkit"))]
const TAKEN_ROWS: u8 = 10;

/// The byte that ends a text in a key.
pub(crate) const END: u8 = 0xff;
