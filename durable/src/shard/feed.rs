//! [`Feed`]: the order of the events of one shard.
//!
//! # Design
//!
//! A shard has one fenced writer, which numbers its events as it commits them. So an *offset* is
//! just a count, without gaps, and depends on no transaction ID or clock of the store. Each commit
//! has an entry that points to its events, which are stored only once, with their entities. The
//! latest entries are in the shard's [tail](super::tail), and the others in rows.
//!
//! For entities without events, an entry only says that a state has changed. A shard writes those
//! while it has a cursor, and deletes their rows as soon as all cursors have passed them.

use std::ops::Range;
use std::sync::Arc;

use super::tail::feed_entries;
use crate::store::UNKNOWN_FORMAT;
use crate::store::provenance::Provenance;
use crate::store::records::{FORMAT, FeedEntry, StoredHead, decode};
use crate::wall_time::WallTime;
use crate::wire::Refusal;

/// The size of the events at which a page of the feed ends.
pub(crate) const MAX_PAGE_SIZE: usize = 1 << 20;

/// What the projections of an entity type get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FeedKind {
    Events,
    States,
}

/// The offsets of a shard's feed.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    /// The offset of the oldest item that the retention has left.
    pub(crate) start: u64,
    /// The end of the items that are durable.
    pub(crate) durable: u64,
    pub(crate) end: u64,
    /// The end of the rows, and the start of the entries in the tail.
    pub(crate) rows_end: u64,
    /// The sequence number of the write with the last row.
    pub(crate) rows_sequence: u64,
    /// `start` and `rows_end` when the head was last stored.
    stored: Option<(u64, u64)>,
    /// The generation of the shard's owner, which is also in the head.
    generation: u64,
    /// See [`StoredHead::forgotten_until`].
    forgotten_until: Option<WallTime>,
    /// See [`StoredHead::layout`].
    pub(crate) layout: u32,
}

/// An event, a change of a state, or a deletion.
#[derive(Debug, Clone)]
pub(crate) struct Item {
    pub(crate) entity: Arc<str>,
    pub(crate) number: u64,
    pub(crate) time: WallTime,
    pub(crate) content: Content,
    pub(crate) provenance: Option<Box<Provenance>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Content {
    Event(Arc<[u8]>),
    Deletion,
    /// The latest state of an entity without events, which is `None` if it has been deleted. Its
    /// `revision` can be above the number of the item.
    State {
        revision: u64,
        state: Option<Arc<[u8]>>,
    },
    /// A state that has not been read.
    UnreadState,
    /// An event that has not been read or was deleted with its entity, or an item to skip.
    Absent,
}

impl Item {
    pub(crate) fn size(&self) -> usize {
        match &self.content {
            Content::Event(event) => event.len(),
            Content::State { state, .. } => state.as_ref().map_or(0, |state| state.len()),
            Content::Deletion | Content::UnreadState | Content::Absent => 0,
        }
    }

    /// Returns a hash by which a projection recognizes the last item that it has handled.
    #[cfg(feature = "postgres")]
    pub(crate) fn checksum(&self) -> u64 {
        use crate::store::records::{digest, encode};

        let identity = encode(&(&self.entity, self.number, self.time));
        digest(&identity)[0]
    }
}

impl Feed {
    /// Creates the feed of a shard that has been written, given the values of two of its records.
    pub(crate) fn load(head: &[u8], tail: &[u8]) -> Result<Self, Refusal> {
        if decode(head) != Ok(FORMAT) {
            return Err(Refusal::failed(UNKNOWN_FORMAT));
        }

        let head: StoredHead = decode(head)?;
        let in_tail: u64 = feed_entries(tail, 0).map(|(_, entry)| entry.len()).sum();
        let end = head.rows_end + in_tail;

        Ok(Self {
            start: head.feed_start,
            durable: end,
            end,
            rows_end: head.rows_end,
            generation: head.generation,
            forgotten_until: head.forgotten_until,
            layout: head.layout,
            ..Self::default()
        })
    }

    /// Returns the generation of a new owner, which its first write stores.
    ///
    /// The stored one keeps it rising if a clock is behind. The clock, `now` in milliseconds, does
    /// so if the shard was restored from a backup but the recipients of its messages were not.
    pub(crate) fn begin_generation(&mut self, now: WallTime) -> u64 {
        self.generation = now.as_millis().max(self.generation + 1);
        self.stored = None;
        self.generation
    }

    pub(crate) const fn forgotten_until(&self) -> Option<WallTime> {
        self.forgotten_until
    }

    /// Notes that a dedup record with the time `since` is about to be removed.
    pub(crate) fn forget(&mut self, since: WallTime) {
        if Some(since) > self.forgotten_until {
            self.forgotten_until = Some(since);
            self.stored = None;
        }
    }

    /// Returns the head, if it must be stored.
    pub(crate) fn take_head(&mut self) -> Option<StoredHead> {
        let current = (self.start, self.rows_end);
        let previous = self.stored.replace(current);
        if previous == Some(current) {
            return None;
        }

        Some(StoredHead {
            format: FORMAT,
            feed_start: self.start,
            rows_end: self.rows_end,
            generation: self.generation,
            forgotten_until: self.forgotten_until,
            layout: self.layout,
        })
    }
}

/// Returns the items at `offsets` that `entries` have, up to the first that they lack.
pub(crate) fn items_at<'a>(
    offsets: &Range<u64>,
    entries: impl Iterator<Item = (u64, FeedEntry<'a>)>,
) -> Vec<Item> {
    let entries = entries.skip_while(|(offset, entry)| offset + entry.len() <= offsets.start);

    let mut items = Vec::new();
    for (offset, entry) in entries {
        let next = offsets.start + items.len() as u64;
        if offset > next || next == offsets.end {
            break;
        }

        let entity = Arc::<str>::from(entry.entity);
        let provenance = Some(entry.provenance).filter(|bytes| !bytes.is_empty());
        let Ok(provenance) = provenance.map(decode::<Provenance>).transpose() else {
            break;
        };

        // The first and the last entry can reach beyond `offsets`.
        let indexes = next - offset..entry.len().min(offsets.end - offset);
        let item = |index| Item {
            provenance: provenance
                .as_ref()
                .map(|first| Box::new(first.after(index))),
            entity: Arc::clone(&entity),
            number: entry.first + index,
            time: entry.time,
            content: if entry.is_of_state() {
                Content::UnreadState
            } else if index < entry.events {
                Content::Absent
            } else {
                Content::Deletion
            },
        };
        items.extend(indexes.map(item));
    }

    items
}
