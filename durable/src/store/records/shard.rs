//! The keys that are read when a shard is opened, and its head, cursors and tail.

use std::ops::Range;
use std::sync::Arc;

use greenroom::codec::CodecError;
use greenroom_protocols::internal::take_from_bytes;
use serde::{Deserialize, Serialize};

use super::codec::{corrupt, decode, decode_text, encode_into, last_number};
use super::feed::FeedEntry;
use super::position::Position;
use super::{END, ENTITIES, HEAD, PARKED, QUEUE, REPLIES, encode};
use crate::store::TAIL;
use crate::store::provenance::ImportedCursor;
use crate::wall_time::WallTime;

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

/// The record after the tail, in each shard that has been written.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct StoredHead {
    pub(crate) format: u32,
    /// The offset of the oldest item that the feed still has.
    pub(crate) feed_start: u64,
    /// The end of the rows of the feed. Its later entries are in the tail.
    pub(crate) rows_end: u64,
    /// The generation of the last owner that has written. See [`MessageId`](super::MessageId).
    pub(crate) generation: u64,
    /// The latest [`DedupRecord::since`](super::DedupRecord::since) of the records that have been
    /// removed.
    pub(crate) forgotten_until: Option<WallTime>,
    /// 0 until the number of shards changes. See
    /// [`feed_id`](crate::store::provenance::feed_id).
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
    /// Set while a projection of states goes through the stored entities. It is the last key that
    /// has been handled, which is empty at first.
    #[serde(skip)]
    pub(crate) scanned: Option<Arc<str>>,
    /// The number of handled deletions of entities with events, which a rebuild would lack.
    #[serde(skip)]
    pub(crate) deletions: u64,
    /// The ID of the last cluster that has checked whether the read model may be ahead of it.
    #[serde(skip)]
    pub(crate) cluster_id: Option<u8>,
}

/// The end of the record of a [`StoredCursor`], after the key of its scan.
#[derive(Serialize, Deserialize)]
struct CursorTrailer {
    is_scanning: bool,
    deletions: u64,
    cluster_id: Option<u8>,
}

impl StoredCursor {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let key = self.scanned.as_deref().unwrap_or_default();
        let trailer = CursorTrailer {
            is_scanning: self.scanned.is_some(),
            deletions: self.deletions,
            cluster_id: self.cluster_id,
        };

        let mut record = encode(self);
        encode_into(&(key, trailer), &mut record);
        record
    }

    pub(crate) fn decode(record: &[u8]) -> Result<Self, CodecError> {
        let invalid = |error| CodecError::new(format!("a stored cursor is corrupt: {error}"));
        let (mut cursor, rest): (Self, _) = take_from_bytes(record).map_err(invalid)?;
        if rest.is_empty() {
            return Ok(cursor);
        }

        let (key, rest): (&str, _) = take_from_bytes(rest).map_err(invalid)?;
        if rest.is_empty() {
            // Without a trailer, the scan went in another order and left out the deleted keys.
            cursor.scanned = Some(Arc::default());
            return Ok(cursor);
        }

        let trailer: CursorTrailer = decode(rest)?;
        cursor.scanned = trailer.is_scanning.then(|| key.into());
        cursor.deletions = trailer.deletions;
        cursor.cluster_id = trailer.cluster_id;
        Ok(cursor)
    }
}

/// A small part of a commit that gets no record of its own. See
/// [`Tail`](crate::shard::tail::Tail).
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
        due: WallTime,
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
            if bytes.is_empty() {
                return None;
            }

            // After an error, `bytes` stays empty.
            let unread = std::mem::take(&mut bytes);
            match take_from_bytes(unread) {
                Ok((entry, rest)) => {
                    bytes = rest;
                    Some(Ok(entry))
                }
                Err(error) => {
                    let message = format!("the tail of a shard is corrupt: {error}");
                    Some(Err(CodecError::new(message)))
                }
            }
        })
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: &[u8] = b"\x02\xac\x02\x01\x01\x01e\x00";

    fn cursor(scanned: Option<&str>) -> StoredCursor {
        StoredCursor {
            generation: 2,
            offset: 300,
            is_paused: true,
            error: Some("e".to_owned()),
            scanned: scanned.map(Arc::from),
            ..StoredCursor::default()
        }
    }

    #[test]
    fn cursor_keeps_its_bytes_at_each_stage_of_a_scan() {
        let stages: [(_, &[u8]); 3] = [
            (Some(""), b"\x00\x01\x05\x01\x07"),
            (Some("k"), b"\x01k\x01\x05\x01\x07"),
            (None, b"\x00\x00\x05\x01\x07"),
        ];

        for (scanned, rest) in stages {
            let record = [FIELDS, rest].concat();
            let cursor = StoredCursor {
                deletions: 5,
                cluster_id: Some(7),
                ..cursor(scanned)
            };

            assert_eq!(cursor.encode(), record);
            assert_eq!(StoredCursor::decode(&record).unwrap(), cursor);
        }
    }

    #[test]
    fn cursor_without_a_trailer_starts_an_unfinished_scan_again() {
        let stages: [(&[u8], _); 3] = [(b"\x00", Some("")), (b"\x01k", Some("")), (b"", None)];

        for (rest, scanned) in stages {
            let record = [FIELDS, rest].concat();
            assert_eq!(StoredCursor::decode(&record).unwrap(), cursor(scanned));
        }
    }
}
