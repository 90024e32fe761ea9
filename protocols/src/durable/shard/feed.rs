//! [`Feed`]: the order of the events of one shard, and the deletion of old ones.
//!
//! # Design
//!
//! A shard has one fenced writer, which numbers its events as it commits them. So an *offset* is
//! just a count, without gaps, and depends on no transaction ID or clock of the store. Each commit
//! has an entry that points to its events, which are stored only once, with their entities. The
//! latest entries are in the shard's [tail](super::tail), and the others in rows.
//!
//! A deletion of events is an entry in the shard's queue, like a timer. If it is due while a
//! projection still needs the events, it is postponed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::try_join_all;

use super::commit::Commit;
use super::state::{AwaitedWrite, Ownership};
use super::tail::feed_entries;
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::schedule::{MAX_MILLIS, millis};
use crate::durable::store::UNKNOWN_FORMAT;
use crate::durable::store::provenance::Provenance;
use crate::durable::store::records::{
    EntityKeys, FORMAT, FeedEntry, Marks, Position, Queued, StoredEvent, StoredHead, Trim, decode,
    decode_feed_row, encode, feed_from, feed_row, last_number, successor,
};
use crate::durable::wire::Refusal;

/// About the number of items in a full row.
const ROW_LEN: u64 = 64;

/// The most events or items that one write deletes, because a deletion blocks the store.
const TRIM_STEP: u64 = 10_000;

/// The shortest and the longest time by which a trim is postponed, in milliseconds.
const POSTPONEMENTS: [u64; 2] = [1_000, 60 * 60 * 1_000];

/// The size of the events at which a page of the feed ends.
pub(crate) const MAX_PAGE_SIZE: usize = 1 << 20;

/// The most ranges of events that are read at once, each of which can fill a response.
const MAX_RANGES: usize = 64;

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
    pub(super) rows_sequence: u64,
    /// `start` and `rows_end` when the head was last stored.
    stored: Option<(u64, u64)>,
    /// The generation of the shard's owner, which is also in the head.
    generation: u64,
    /// See [`StoredHead::forgotten_until`].
    forgotten_until: Option<u64>,
    /// See [`StoredHead::layout`].
    pub(crate) layout: u32,
}

/// An event or a deletion.
#[derive(Debug, Clone)]
pub(crate) struct Item {
    pub(crate) entity: Arc<str>,
    pub(crate) number: u64,
    /// In milliseconds since the Unix epoch.
    pub(crate) time: u64,
    pub(crate) content: Content,
    pub(crate) provenance: Option<Box<Provenance>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Content {
    Event(Arc<[u8]>),
    Deletion,
    /// An event that has not been read or was deleted with its entity, or an item to skip.
    Absent,
}

impl Item {
    pub(crate) fn size(&self) -> usize {
        match &self.content {
            Content::Event(event) => event.len(),
            Content::Deletion | Content::Absent => 0,
        }
    }

    /// Returns a hash by which a projection recognizes the last item that it has handled.
    #[cfg(feature = "postgres")]
    pub(crate) fn checksum(&self) -> u64 {
        let identity = encode(&(&self.entity, self.number, self.time));
        crate::durable::store::records::digest(&identity)[0]
    }
}

impl Feed {
    /// Creates the feed of a shard that has been written, given the values of two of its records.
    pub(crate) fn load(head: &[u8], tail: &[u8]) -> Result<Self, Refusal> {
        if decode(head) != Ok(FORMAT) {
            return Err(Refusal::failed(UNKNOWN_FORMAT));
        }
        let head: StoredHead = decode(head)?;
        let end = head.rows_end + feed_entries(tail, 0).map(|(_, it)| it.len()).sum::<u64>();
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
    pub(crate) fn begin_generation(&mut self, now: u64) -> u64 {
        self.generation = now.max(self.generation + 1);
        self.stored = None;
        self.generation
    }

    pub(crate) const fn forgotten_until(&self) -> Option<u64> {
        self.forgotten_until
    }

    /// Notes that a record of an inbox with the time `since` is about to be removed.
    pub(crate) fn forget(&mut self, since: u64) {
        if Some(since) > self.forgotten_until {
            self.forgotten_until = Some(since);
            self.stored = None;
        }
    }

    /// Returns the head, if it must be stored.
    pub(crate) fn take_head(&mut self) -> Option<StoredHead> {
        let current = (self.start, self.rows_end);
        if self.stored.replace(current) == Some(current) {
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
fn items_at<'a>(
    offsets: &Range<u64>,
    entries: impl Iterator<Item = (u64, FeedEntry<'a>)>,
) -> Vec<Item> {
    let mut items = Vec::new();
    for (offset, entry) in entries.skip_while(|(offset, it)| offset + it.len() <= offsets.start) {
        let next = offsets.start + items.len() as u64;
        if offset > next || next == offsets.end {
            break;
        }
        let entity = Arc::<str>::from(entry.entity);
        let provenance = Some(entry.provenance).filter(|it| !it.is_empty());
        let Ok(provenance) = provenance.map(decode::<Provenance>).transpose() else {
            break;
        };
        let item = |index| Item {
            provenance: provenance.as_ref().map(|it| Box::new(it.after(index))),
            entity: Arc::clone(&entity),
            number: entry.first + index,
            time: entry.time,
            content: match index < entry.events {
                true => Content::Absent,
                false => Content::Deletion,
            },
        };
        items.extend((next - offset..entry.len().min(offsets.end - offset)).map(item));
    }
    items
}

impl HostedType {
    /// Returns the first of the items at `offsets`, without their events. They must be durable.
    pub(crate) async fn read_feed(
        &self,
        ownership: Ownership,
        offsets: Range<u64>,
    ) -> Result<Vec<Item>, Refusal> {
        let (mut items, rows_sequence) = {
            let state = self.state.lock();
            let shard = state.shards.owned(ownership)?;
            let entries = feed_entries(shard.tail.bytes(), shard.feed.rows_end);
            (items_at(&offsets, entries), shard.feed.rows_sequence)
        };
        if items.is_empty() {
            self.flush(ownership, AwaitedWrite::Sequence(rows_sequence))
                .await?;
            // The key of a row is its end, so that of the last one is not known.
            let (keys, len) = (feed_from(offsets.start), offsets.end - offsets.start);
            let near = keys.start.clone()..feed_row(offsets.end + ROW_LEN);
            let mut rows = self.scan(ownership, near, len as usize).await?.records;
            if rows.is_empty() {
                rows = self.scan(ownership, keys, 1).await?.records;
            }
            let rows = rows.iter().map(|(key, value)| decode_feed_row(key, value));
            let rows = rows.collect::<Result<Vec<_>, _>>()?;
            items = items_at(&offsets, rows.into_iter().flatten());
        }
        match items.is_empty() {
            true => Err(Refusal::failed(format_args!(
                "item {} of the feed is missing from the store",
                offsets.start
            ))),
            false => Ok(items),
        }
    }

    /// Reads the events of `items`. If they are large, removes items from the end, but not all.
    pub(crate) async fn read_contents(
        &self,
        ownership: Ownership,
        items: &mut Vec<Item>,
    ) -> Result<(), Refusal> {
        // The positions of each entity's consecutive events, in the order of their first ones.
        let mut runs = Vec::<Vec<usize>>::new();
        let mut open = BTreeMap::new();
        for (position, item) in items.iter().enumerate() {
            if item.content == Content::Deletion {
                open.remove(&item.entity);
                continue;
            }
            let run = *open.entry(&item.entity).or_insert(runs.len());
            runs.extend((run == runs.len()).then(Vec::new));
            runs[run].push(position);
        }
        let mut len = items.len();
        let mut size = 0;
        for runs in runs.chunks(MAX_RANGES) {
            if size >= MAX_PAGE_SIZE || runs[0][0] >= len {
                len = len.min(runs[0][0]);
                break;
            }
            let read = |run: &Vec<usize>| self.read_run(ownership, &items[run[0]], run.len());
            let reads: Vec<_> = runs.iter().map(read).collect();
            for (run, contents) in runs.iter().zip(try_join_all(reads).await?) {
                len = len.min(run.get(contents.len()).copied().unwrap_or(len));
                for (position, content) in run.iter().zip(contents) {
                    items[*position].content = content;
                    size += items[*position].size();
                }
            }
        }
        items.truncate(len);
        Ok(())
    }

    /// Returns the contents of `first` and of up to `len - 1` further events of its entity.
    async fn read_run(
        &self,
        ownership: Ownership,
        first: &Item,
        len: usize,
    ) -> Result<Vec<Content>, Refusal> {
        let keys = EntityKeys(&first.entity);
        let numbers = first.number..first.number + len as u64;
        // With this end, a store can tell if the range is a single key.
        let range = keys.event(numbers.start)..successor(&keys.event(numbers.end - 1));
        let page = self.scan(ownership, range, len).await?;
        let mut contents = Vec::new();
        for (number, (key, value)) in numbers.clone().zip(&page.records) {
            if last_number(key)? != number {
                break;
            }
            contents.push(Content::Event(StoredEvent::decode(value)?.event.into()));
        }
        if !contents.is_empty() {
            return Ok(contents);
        }
        let marks = self.get(ownership, keys.marks()).await?;
        let marks: Marks = marks
            .as_deref()
            .map(decode)
            .transpose()?
            .unwrap_or_default();
        match marks.deleted >= numbers.end {
            true => Ok(numbers.map(|_| Content::Absent).collect()),
            false => Err(Refusal::failed(format_args!(
                "event {} of {}/{} is missing from the store",
                first.number, self.name, first.entity
            ))),
        }
    }

    /// Returns when `trim` is due, or `None` if events are now kept forever.
    pub(crate) fn trim_due(&self, trim: &Trim) -> Option<u64> {
        match trim.is_deletion {
            true => Some(trim.time),
            false => Some(
                trim.time
                    .saturating_add(millis(self.config.event_retention?)),
            ),
        }
    }

    pub(crate) fn enqueue_trim(
        &self,
        commit: &mut Commit,
        ownership: Ownership,
        due: u64,
        trim: Trim,
    ) {
        let due = due.clamp(1, MAX_MILLIS);
        let id = self.next_id(ownership);
        commit.enqueue(Position { due, id }, encode(&Queued::Trim(trim)));
    }

    /// Adds the next step of `trim` to `commit`, and enqueues the rest. `slowest` is the lowest
    /// offset that a projection has in `feed`.
    pub(crate) fn trim(
        &self,
        ownership: Ownership,
        feed: &mut Feed,
        slowest: Option<u64>,
        mut trim: Trim,
        commit: &mut Commit,
    ) {
        let (Some(due), now) = (self.trim_due(&trim), self.wall_time()) else {
            return;
        };
        let next = if due > now {
            due
        } else if slowest.is_some_and(|offset| offset < trim.offset) {
            now + (now - due).clamp(POSTPONEMENTS[0], POSTPONEMENTS[1])
        } else {
            // The feed goes first, so that it never points to an event that the retention has
            // deleted.
            if !trim.is_deletion && feed.start < trim.offset {
                let start = trim.offset.min(feed.start + TRIM_STEP);
                commit.delete_range(feed_row(feed.start)..feed_row(start + 1));
                feed.start = start;
            }
            if !trim.events.is_empty() && (trim.is_deletion || feed.start >= trim.offset) {
                let step = trim.events.start..trim.events.end.min(trim.events.start + TRIM_STEP);
                trim.events.start = step.end;
                // Earlier events are left if their trim was due under another retention.
                let first = if trim.events.is_empty() {
                    0
                } else {
                    step.start
                };
                commit.delete_range(EntityKeys(&trim.entity).events(first..step.end));
            }
            now
        };
        if !trim.events.is_empty() {
            return self.enqueue_trim(commit, ownership, next, trim);
        }
        // The items of a deleted entity stay in the feed for the retention, like any others.
        trim.is_deletion = false;
        if let Some(due) = self.trim_due(&trim).filter(|_| feed.start < trim.offset) {
            self.enqueue_trim(commit, ownership, next.max(due), trim);
        }
    }
}
