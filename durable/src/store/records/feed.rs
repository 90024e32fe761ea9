//! The rows of the feed of a shard, and their keys.

use std::ops::Range;

use greenroom::codec::CodecError;
use greenroom_protocols::internal::take_from_bytes;
use serde::{Deserialize, Serialize};

use super::codec::{corrupt, last_number, successor};
use super::{FEED, KEYS};
use crate::wall_time::WallTime;

/// Consecutive items of one entity in the feed. The events themselves are stored with the entity.
///
/// Without events and without a deletion, it is one item which says that a state has changed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct FeedEntry<'a> {
    pub(crate) entity: &'a str,
    /// The number of the first item.
    pub(crate) first: u64,
    pub(crate) events: u64,
    /// Whether the deletion of the entity follows the events, as one more item.
    pub(crate) is_deletion: bool,
    pub(crate) time: WallTime,
    /// The encoded [`Provenance`](crate::store::provenance::Provenance) of the first
    /// item, or nothing.
    #[serde(with = "serde_bytes")]
    pub(crate) provenance: &'a [u8],
}

impl<'a> FeedEntry<'a> {
    /// Returns the entry for a new `revision` of an entity without events, even for its deletion.
    pub(crate) const fn of_state(entity: &'a str, revision: u64, time: WallTime) -> Self {
        Self {
            entity,
            first: revision,
            events: 0,
            is_deletion: false,
            time,
            provenance: &[],
        }
    }

    pub(crate) const fn is_of_state(&self) -> bool {
        self.events == 0 && !self.is_deletion
    }

    pub(crate) fn len(&self) -> u64 {
        self.events + u64::from(self.is_deletion || self.is_of_state())
    }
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
        let (entry, rest) = take_from_bytes(value)
            .map_err(|error| CodecError::new(format!("a row of the feed is corrupt: {error}")))?;
        entries.push((0, entry));
        value = rest;
    }

    // The key has only the end of the row, so the offsets are counted back from there.
    let mut end = last_number(key)?;
    for (offset, entry) in entries.iter_mut().rev() {
        end = end
            .checked_sub(FeedEntry::len(entry))
            .ok_or_else(|| corrupt(key))?;
        *offset = end;
    }

    Ok(entries)
}
